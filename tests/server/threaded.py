"""Nodes with all three protocols in a thread of the test's process, so that a test can look inside them."""

import io
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial

import attrs
import trio

from dynacache.cli.harness.processes import free_ports
from dynacache.config import ClusterConfig, Config, HttpConfig, NetworkConfig
from dynacache.config.observability import ObservabilityConfig
from dynacache.config.resp import RespConfig
from dynacache.server.gateway.http.service import HttpService
from dynacache.server.gateway.resp.service import RespService
from dynacache.server.logs import LogWriter
from dynacache.server.server import Server, serve
from tests.processes.nodes import HOST, until


@attrs.define(eq=False)
class Threaded:
    servers: list[Server] = attrs.field(factory=list)
    log: io.StringIO = attrs.field(factory=io.StringIO)
    token: trio.lowlevel.TrioToken | None = None
    failure: BaseException | None = None
    """What has ended the nodes."""

    def call(self, work, *arguments):
        """Call a function in the nodes' thread, between two turns."""
        if self.failure is not None:
            raise self.failure
        return trio.from_thread.run_sync(work, *arguments, trio_token=self.token)

    def logged(self, event):
        lines = map(json.loads, self.log.getvalue().split("\n")[:-1])
        return [line for line in lines if line["event"] == event]

    def port(self, protocol, node=0):
        server = self.servers[node]
        return {"native": server, "redis": server.services[0], "http": server.services[1]}[protocol].address[1]

    def bugs(self):
        return sum(server.loop.transport.bugs.count for server in self.servers)

    def is_connected(self):
        nodes = [server.node for server in self.servers]
        return all(
            node is not None and sum(link.usable() for link in node.links.by_node.values()) == len(nodes) - 1
            for node in nodes
        )

    def is_settled(self):
        nodes = [server.node for server in self.servers]
        return self.is_connected() and not any(
            node.cluster.version < 3 or node.cluster.is_lagging or node.engine.warming for node in nodes
        )

    def leftovers(self):
        """Return whatever the nodes hold for requests, by name."""
        return self.call(lambda: {name: held for each in self.servers for name, held in _held(each).items() if held})


def _held(server):
    node, admission = server.node, server.loop.admission
    shared, gateway = server.services[0]._shared, server.services[1].gateway
    pools = admission._reads, admission._large_reads, admission._writes, admission._input
    return {
        "lanes": [key for lanes in node.key_order.lanes.values() for key in lanes],
        "queued bytes": node.key_order.queued_bytes,
        "held keys": node.local.key_locks.is_active,
        "proposed keys": list(node.local.proposed),
        "ballots": len(node.updater.context.ballots.unclosed),
        "unsent writes": len(node.writer.groups),
        "memory reservations": sum(map(len, node.workspace.queue.values())),
        "proposals": len(node.strong.service.proposer._queues),
        "reservations": sum(pool.used_bytes + len(pool.waiting) for pool in pools),
        "blocked clients": len(shared.blocked),
        "HTTP streams": len(gateway.streams),
    }


def _config(ports, number, network, sections):
    seeds = tuple(f"{HOST}:{port}" for port in ports if port != ports[number])
    return Config(
        network=NetworkConfig(host=HOST, port=ports[number], name=f"n{number}", **network),
        cluster=ClusterConfig(founders=len(ports), seeds=seeds),
        http=HttpConfig(port=0),
        resp=RespConfig(port=0),
        observability=ObservabilityConfig(key_events=True),
        **sections,
    )


@contextmanager
def threaded(count=3, network=None, **sections) -> Iterator[Threaded]:
    cluster, ports, scope = Threaded(), free_ports(count), trio.CancelScope()

    async def run(log):
        cluster.token = trio.lowlevel.current_trio_token()
        with scope:
            async with trio.open_nursery() as nursery:
                for number in range(count):
                    config = _config(ports, number, network or {}, sections)
                    start = partial(serve, config, log, services=[RespService, HttpService])
                    cluster.servers.append(await nursery.start(start))

    def main(log):
        try:
            trio.run(run, log)
        except BaseException as error:
            cluster.failure = error

    with closing(LogWriter(cluster.log)) as log:
        thread = threading.Thread(target=main, args=(log,))
        thread.start()
        try:
            until(lambda: len(cluster.servers) == count or cluster.failure, 60, "the nodes listen")
            until(lambda: cluster.call(cluster.is_settled), 60, "the nodes form a cluster")
            yield cluster
        finally:
            cluster.call(scope.cancel)
            thread.join()
