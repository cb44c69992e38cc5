"""A few nodes and a synchronous client on real sockets, run by one thread with the nodes' clocks under its control.

The nodes take their turns whenever the client waits, so every run executes the same code and its work can be counted.
Their clocks stop at an instant when no timer is due. A node that found one overdue would begin to recover from a pause,
and could never finish.
"""

import io
import math
import select
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

import attrs
import trio

from dynacache import Client
from dynacache.cli.harness.processes import free_ports
from dynacache.client.io.monitor import Monitor
from dynacache.common.entropy import instant_now
from dynacache.common.extensions.loading import is_compiled
from dynacache.config import ClusterConfig, Config, NetworkConfig
from dynacache.server import data_loop
from dynacache.server.logs import LogWriter
from dynacache.server.poller import READABLE, UNREAD
from dynacache.server.server import Server, serve
from dynacache.types import Instant

_real_poll = select.poll


@attrs.define(eq=False)
class Lockstep:
    servers: list[Server]
    now: Instant
    on_nodes: Callable[[bool], None] = lambda _: None
    """Called with True before a node's turn and with False after it."""
    compiled_loops: list = attrs.field(factory=list)
    """One for each server, after `use_compiled_loops`."""
    stall_s: float = 0.0
    """The next reading of the clock by a compiled loop is so much earlier, as if it stalled right afterwards."""
    _thread: int = attrs.field(factory=threading.get_ident)

    def use_compiled_loops(self) -> None:
        """From now on, serve the sockets through the compiled loop if this build has it, as a running node does."""
        if is_compiled("dynacache.server.compiled.loop"):
            from dynacache.server.compiled.loop import ReadLoop

            clocks = (self._monotonic_s, lambda: self.now.wall_ms * 10**6)
            self.compiled_loops = [ReadLoop(server.loop, READABLE, UNREAD, *clocks) for server in self.servers]

    def _monotonic_s(self) -> float:
        stall_s, self.stall_s = self.stall_s, 0.0
        return self.now.monotonic_s - stall_s

    def pump(self) -> None:
        if self.compiled_loops:
            self._pump_compiled()
            return
        for server in self.servers:
            events = server.loop.transport.poller.poll(data_loop.EVENT_LIMIT)
            if events or _has_ready_session(server):
                self.on_nodes(True)
                server.loop.turn(events)
                self.on_nodes(False)

    def _pump_compiled(self) -> None:
        for server, compiled in zip(self.servers, self.compiled_loops, strict=True):
            if server.loop.transport.poller.poll(data_loop.EVENT_LIMIT) or self._is_due(server):
                self.on_nodes(True)
                events = compiled.poll(data_loop.EVENT_LIMIT)
                if events or self._is_due(server):
                    server.loop.turn(events)
                self.on_nodes(False)

    def _is_due(self, server: Server) -> bool:
        has_input = bool(server.loop.transport.inputs) or _has_ready_session(server)
        return has_input or self.now.monotonic_s >= server.loop.due_s

    def settle(self) -> None:
        """Deliver what is still under way after the client has its reply."""
        for _ in range(3):
            self.pump()

    def instant(self) -> Instant:
        return self.now

    def poller(self):
        """Other threads of the process, such as those that earlier tests have left, must not take turns."""
        return _Poller(self, _real_poll()) if threading.get_ident() == self._thread else _real_poll()


def _has_ready_session(server: Server) -> bool:
    return any(dialect.due_s == 0 for dialect in server.loop.dialects)


class _Poller:
    def __init__(self, cluster, real):
        self.cluster, self.real = cluster, real
        self.register, self.modify, self.unregister = real.register, real.modify, real.unregister

    def poll(self, timeout_ms):
        for _ in range(100_000 if timeout_ms else 0):
            if self.real.poll(0):
                break
            self.cluster.pump()
        return self.real.poll(0)


def prepare(cluster: Lockstep) -> None:
    """Compute every route, and stop the sampling of requests: it is limited per second, so it is no cost per call."""
    for server in cluster.servers:
        server.loop.meter.countdown = sys.maxsize
        for partition in range(server.node.members.table.partition_count):
            server.node.cluster.routes.route(partition)


def _is_settled(server: Server, node_count: int, now: Instant) -> bool:
    node = server.node
    if node is None or node.cluster.version < 2 or node.cluster.is_lagging or node.engine.warming:
        return False
    if now.monotonic_s >= server.loop.due_s or server.loop.transport.inputs:
        return False
    if node.handover.is_changing or node.cluster.routes.standby:
        return False
    peer_count = sum(link.usable() for link in node.links.by_node.values())
    return peer_count == node_count - 1 and not any(node.members.states().values())


@contextmanager
def lockstep(node_count: int = 3) -> Iterator[tuple[Lockstep, Client]]:
    ports, servers = free_ports(node_count), []
    addresses = [f"127.0.0.1:{port}" for port in ports]
    started, done = threading.Event(), threading.Event()
    cluster = Lockstep(servers, instant_now())

    async def run(log):
        async with trio.open_nursery() as nursery:
            for number, port in enumerate(ports):
                network = NetworkConfig(host="127.0.0.1", port=port, name=f"n{number}")
                seeds = tuple(addresses[:number] + addresses[number + 1 :])
                config = Config(network=network, cluster=ClusterConfig(founders=node_count, seeds=seeds))
                servers.append(await nursery.start(serve, config, log))
                servers[-1].loop.transport.raises_bugs = True
            while not done.is_set():
                cluster.now = instant_now()
                if all(_is_settled(each, node_count, cluster.now) for each in servers):
                    break
                await trio.sleep(0.02)
            started.set()
            done.wait()  # blocks the event loop: the caller takes the turns from here on
            nursery.cancel_scope.cancel()

    with ExitStack() as stack:
        log = LogWriter(io.StringIO())
        stack.callback(log.close)
        thread = threading.Thread(target=trio.run, args=(run, log))
        thread.start()
        stack.callback(thread.join)
        stack.callback(done.set)
        assert started.wait(60), "the nodes did not form a cluster"
        stack.enter_context(patch.object(data_loop, "instant_now", cluster.instant))
        stack.enter_context(patch.object(data_loop, "GOSSIP_AGE_S", math.inf))
        for server in servers:
            server.loop.gossip_due_s = math.inf  # real time passes between the turns, but is no stall
        stack.enter_context(patch.object(select, "poll", cluster.poller))
        stack.enter_context(patch.object(Monitor, "suspect"))  # its thread would take turns too
        yield cluster, stack.enter_context(Client(addresses, timeout=60))
