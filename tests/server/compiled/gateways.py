"""Nodes in lockstep whose compiled loops serve HTTP and Redis clients, optionally with a secret and TLS."""

import math
import socket
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from unittest.mock import patch

import attrs

from dynacache import Client
from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.namespaces.names import qualify
from dynacache.common.tls.authority import Authority
from dynacache.common.tls.contexts import client_context
from dynacache.common.tls.session import TlsSession
from dynacache.common.wire.credentials import format_token, verifier_of
from dynacache.config import TlsConfig
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.server.data_loop import EVENT_LIMIT
from dynacache.server.poller import READABLE, UNREAD
from dynacache.types import Instant
from tests.builds import compiled
from tests.server import lockstep
from tests.server.gateway.exchanges import request
from tests.server.gateway.services import serve_all_protocols

ReadLoop = compiled("dynacache.server.compiled.loop").ReadLoop
SECRET = "a secret that is long enough"
NAMESPACES = {"app": {}, "pair": {"replication_factor": 2}, "careful": {"default_read_level": "quorum"}}


class Gateways:
    """Clients connect to ``server``, the first node. The nodes in ``paused`` do not run."""

    def __init__(self, cluster, cache, context):
        self.cluster = cluster
        self.cache = cache
        self.context = context
        self.server = cluster.servers[0]
        self.paused = []
        self.turns = 0
        self.streams = ExitStack()
        clocks = (lambda: cluster.now.monotonic_s), (lambda: cluster.now.wall_ms * 10**6)
        self.loops = {each: ReadLoop(each.loop, READABLE, UNREAD, *clocks) for each in cluster.servers}
        self.server.services[0].date(math.inf)  # it never changes again

    def step(self, server):
        loop = server.loop
        events = self.loops[server].poll(EVENT_LIMIT)
        is_due = loop.due_s <= self.cluster.now.monotonic_s or any(each.due_s == 0 for each in loop.dialects)
        if events or is_due or loop.transport.inputs:
            self.turns += 1
            loop.turn(events)

    def poll_with_later_input(self, caller, data):
        """Run the first node's loop once. A client sends more as soon as its first input has been received."""
        unsent, now, loop = [data], self.cluster.now, self.server.loop

        def wall_ns():
            if unsent:
                caller.send(unsent.pop())
            return now.wall_ms * 10**6

        loop.turn(ReadLoop(loop, READABLE, UNREAD, lambda: now.monotonic_s, wall_ns).poll(EVENT_LIMIT, 0.01))

    def settle(self):
        quiet_rounds = 0
        for _ in range(200):
            before = self.turns
            for server in self.cluster.servers:
                if server not in self.paused:
                    self.step(server)
            quiet_rounds = quiet_rounds + 1 if self.turns == before else 0
            if quiet_rounds == 3:
                return

    def wait(self, seconds):
        """Let time pass in steps that no node takes for a pause."""
        for _ in range(round(seconds / 0.02)):
            now = self.cluster.now
            self.cluster.now = Instant(now.monotonic_s + 0.02, now.wall_ms + 20)
            self.settle()

    def route(self, key, namespace=""):
        partition = self.server.services[1].partition_of(qualify(namespace, key.encode()))
        return self.server.node.cluster.routes.route(partition)

    def key_where(self, is_wanted, prefix="k", namespace=""):
        """Return a key whose route from the first node is wanted."""
        return next(key for number in range(999) if is_wanted(self.route(key := f"{prefix}{number}", namespace)))

    def set(self, key, value, namespace="", **options):
        (self.cache.namespace(namespace) if namespace else self.cache).set(key, value, **options)
        self.settle()

    def counted(self, ask, data):
        """Return what a request adds to the metrics of all nodes."""
        before = self._counts()
        ask(data)
        return self._counts() - before

    def _counts(self):
        counts = Counter()
        for at, server in enumerate(self.cluster.servers):
            gateway = server.services[0].gateway
            figures = attrs.asdict(server.node.counters) | server.loop.meter.requests() | gateway.responses
            server.node.sampling.settle()
            figures |= attrs.asdict(gateway.traffic) | server.loop.meter.activity.outcomes
            figures["store hits"] = server.node.engine.hits
            sessions = (each.plain_session for each in server.loop.transport.by_number.values())
            figures["commands"] = sum(each.commands for each in sessions if each)
            counts.update({(at, name): count for name, count in figures.items() if type(count) is int})
        return counts

    def grant(self, prefix):
        """Return a token that reads keys with this prefix, and revoke the previous one."""
        token = format_token(prefix.ljust(32))
        grant = Grant("reader", TokenRole.READ, verifier_of(token), prefixes=(prefix,))
        self.server.node.token_admin.tokens.set_file([grant])
        return token


class Caller:
    """A connection to the first node."""

    def __init__(self, nodes, protocol="http", credential=SECRET):
        self.nodes = nodes
        self.is_redis = protocol == "redis"
        address = nodes.server.services[self.is_redis].address
        self.stream = nodes.streams.enter_context(socket.create_connection(address, 30))
        self.stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self.stream.setblocking(False)
        self.tls = nodes.context and TlsSession(nodes.context, "127.0.0.1")
        self.headers = [f"authorization: Bearer {credential}"] if self.tls else []
        self.ask(b"")
        self.ask(b"")
        connections = nodes.server.loop.transport.by_number.values()
        *_, self.connection = (each for each in connections if each.address == self.stream.getsockname())
        if self.is_redis:
            self.ask(encode_command(b"AUTH", credential.encode()) if self.tls else encode_command(b"PING"))
        else:
            self.ask(self.get("k"))

    def get(self, key, *headers):
        if self.is_redis:
            return encode_command(b"GET", key.encode())
        return request(f"GET /api/v1/cache/{key}", None, *self.headers, *headers)

    def set(self, key, text):
        if self.is_redis:
            return encode_command(b"SET", key.encode(), text)
        return request(f"PUT /cache/{key}", text, "content-type: text/plain", *self.headers)

    def send(self, data):
        self.stream.sendall(self.tls.encrypt(data) if self.tls else data)

    def receive(self):
        self.nodes.settle()
        data = b""
        with suppress(BlockingIOError):
            while piece := self.stream.recv(1 << 16):
                data += piece
                self.nodes.settle()
        return self.tls.decrypt(data) if self.tls else data

    def ask(self, data):
        """Return the output, and note whether it ``needed_turn`` on any node."""
        before = self.nodes.turns
        self.send(data)
        output = self.receive()
        self.needed_turn = self.nodes.turns > before
        return output

    def ask_python(self, data):
        """Return the output without the compiled loops."""
        pollers = {each: each.loop.transport.poller for each in self.nodes.loops}
        with patch.object(self.nodes, "loops", pollers):
            return self.ask(data)

    def ask_general_path(self, data):
        with patch.object(self.connection.dialect, "_takes_shortcuts", False):
            return self.ask_python(data)


@contextmanager
def gateways(node_count, folder=None, zones=""):
    """With a folder for the certificates, the nodes require TLS and a credential.

    With a letter for each node that names its zone, they have local reads.
    """
    tls, secret, context = TlsConfig(), "", None
    if folder is not None:
        authority = Authority.create()
        ca, _ = authority.save(folder, "ca")
        files = authority.issue("node", ["127.0.0.1"], 90).save(folder, "node")
        tls, secret, context = TlsConfig(*map(str, (*files, ca))), SECRET, client_context(ca)

    async def serve(config, log, task_status):
        config = attrs.evolve(config, tls=tls, network=attrs.evolve(config.network, secret=secret))
        if zones:
            network = attrs.evolve(config.network, zone=zones[int(config.network.name[1:])])
            config = attrs.evolve(config, network=network, cluster=attrs.evolve(config.cluster, local_reads=True))
        await serve_all_protocols(config, log, task_status)

    client = partial(Client, secret=secret, tls=context) if secret else Client
    with patch.multiple(lockstep, serve=serve, Client=client), lockstep.lockstep(node_count) as (cluster, cache):
        for name, options in NAMESPACES.items():
            cache.command("namespace_set", {"name": name, "options": options})
        nodes = Gateways(cluster, cache, context)
        nodes.settle()
        lockstep.prepare(cluster)
        with nodes.streams:
            yield nodes
