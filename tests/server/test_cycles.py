"""Connections, requests, scripts and subscriptions are freed without the garbage collector.

A node runs a full collection only every few minutes, and evicts keys to make up for the garbage until then.
"""

import gc
import socket
import ssl
from collections import Counter, deque
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from random import Random
from types import FrameType, FunctionType, MethodType, ModuleType

import pytest

import dynacache
from dynacache.cli import main
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.credentials import format_token, verifier_of
from dynacache.common.wire.requests import build
from dynacache.config.security import TlsConfig
from dynacache.errors import DynacacheError
from dynacache.types import Level
from tests.core.redis.random_commands import SETUP, Commands
from tests.processes.nodes import HOST, until
from tests.server.gateway.exchanges import CLOSING, KEEPING, converse, request
from tests.server.gateway.resp.link import Link
from tests.server.threaded import threaded
from tests.server.workload import CASES, DONE, LARGE, STRONG, UNCERTAIN, WIRES, Native, connect, fresh_keys

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("cycles")]

SECRET = "a secret of this test"
TOKEN = format_token(bytes(32))


def garbage():
    """Return the number of unreachable objects by type or name. Those that merely hang on a cycle are left out."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        left = {id(each): each for each in gc.garbage}
        while leaves := [
            number for number, each in left.items() if left.keys().isdisjoint(map(id, gc.get_referents(each)))
        ]:
            for number in leaves:
                del left[number]
        return Counter(map(name_of, left.values()))
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


def name_of(each):
    if isinstance(each, FrameType):
        return f"frame of {each.f_code.co_qualname}"
    return each.__qualname__ if isinstance(each, FunctionType | MethodType | type) else type(each).__qualname__


@contextmanager
def collector_off():
    gc.freeze()  # so that a collection looks only at what is new
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        gc.unfreeze()


def clients(cluster):
    """The open connections, other than those of peers and of the gateways' own clients."""
    connections = [each for server in cluster.servers for each in server.loop.transport.by_number.values()]
    return [each for each in connections if each.dialect or not each.open or (each.grant and not each.grant.is_root)]


def assert_no_cycles(cluster, work):
    """The first run may import modules, fill caches and open the nodes' own connections."""

    def run():
        work()
        until(lambda: not (cluster.call(clients, cluster) or cluster.leftovers()), 30, "the connections have closed")

    run()
    with collector_off():
        run()
        found = cluster.call(garbage)
    assert not found, f"in cycles: {dict(found)}"


@pytest.fixture(scope="module")
def cluster():
    with threaded() as cluster:
        with dynacache.Client(f"{HOST}:{cluster.port('native')}", timeout=30) as cache:
            cache.namespace(STRONG).configure({"mode": "strong"}, level="all")
            cache.namespace(STRONG).set("first", 1)
        yield cluster
        assert cluster.bugs() == 0


@pytest.fixture(scope="module", params=["plain", "secret", "tls"])
def single(request, tmp_path_factory):
    """One node, a function that opens a socket to it, and the credentials to try."""
    network, sections, context = {"client_limit": 20}, {}, None
    if request.param != "plain":
        network["secret"] = SECRET
    if request.param == "tls":
        folder = tmp_path_factory.mktemp("tls")
        assert main(["tls", "init", HOST, "--directory", str(folder)]) == 0
        sections["tls"] = TlsConfig(f"{folder}/{HOST}.pem", f"{folder}/{HOST}-key.pem", f"{folder}/ca.pem")
        context = ssl.create_default_context(cafile=folder / "ca.pem")
    with threaded(1, network, **sections) as cluster:

        def open_socket(protocol, is_encrypted=True):
            opened = socket.create_connection((HOST, cluster.port(protocol)), 30)
            return context.wrap_socket(opened, server_hostname=HOST) if context and is_encrypted else opened

        if "secret" in network:
            with dynacache.Client(f"{HOST}:{cluster.port('native')}", secret=SECRET, tls=context) as cache:
                cache.command("token_create", {"name": "reader", "role": "read", "hash": verifier_of(TOKEN).hex()})
        yield cluster, open_socket, [SECRET, TOKEN, "wrong"] if "secret" in network else [None]
        assert cluster.bugs() == 0


def greeted(protocol, opened, credential):
    """Return a wire, and a read and a write for it."""
    if protocol == "native":
        write = build(kinds.SET, key=b"key", payload_flags=kinds.PAYLOAD_RAW, payload=LARGE)
        return Native(opened, credential), [[kinds.GET, 0, b"key"]], [write]
    if protocol == "redis":
        login = [["AUTH", credential]] if credential else []
        return WIRES[protocol](opened), [*login, "GET key"], [*login, ["SET", "key", LARGE]]
    login = [f"authorization: Bearer {credential}"] if credential else []
    return WIRES[protocol](opened), request("GET /cache/key", None, *login), request("PUT /cache/key", LARGE, *login)


ENDINGS = {
    "closed": lambda wire, read, write: (wire.ask(write), wire.ask(read)),
    "reset": lambda wire, read, write: (wire.ask(read), wire.reset()),
    "unanswered": lambda wire, read, write: (wire.ask(read), wire.send(write), wire.send(read), wire.reset()),
    "incomplete": lambda wire, read, write: (wire.ask(read), wire.socket.sendall(wire.encode(write)[:-30])),
    "malformed": lambda wire, read, write: (wire.socket.sendall(b"*\xff\xff\xff\r\n" * 3), wire.outcome(30)),
}


@pytest.mark.parametrize("protocol", WIRES)
def test_connections_leave_no_cycles_however_they_end(single, protocol):
    cluster, open_socket, credentials = single

    def work():
        for credential, ending in product(credentials, ENDINGS.values()):
            with open_socket(protocol) as opened, suppress(OSError, EOFError, DynacacheError):
                ending(*greeted(protocol, opened, credential))
        for first in (b"", b"\x16\x03\x01\x00\x01?", b"plain text\r\n\r\n"):
            with open_socket(protocol, is_encrypted=False) as opened:
                opened.sendall(first)
        with ExitStack() as stack:  # more than the limit
            for _ in range(25):
                with suppress(OSError, EOFError, DynacacheError):
                    wire, read, _ = greeted(protocol, stack.enter_context(open_socket(protocol)), credentials[0])
                    wire.ask(read)

    assert_no_cycles(cluster, work)


@pytest.mark.parametrize("name", CASES)
def test_requests_leave_no_cycles(cluster, name):
    case = CASES[name]

    def work():
        for node in (0, 1):
            key = next(fresh_keys(cluster, node))
            with Link(cluster.port("redis", node)) as link, connect(cluster, case.protocol) as wire:
                case.prepare(link, key)
                assert wire.ask(case.request(key)) == DONE
                link.pipeline([f"DEL {key}", f"HSET {key} of another type 1"])
                if not wire.is_over:
                    wire.ask(case.request(key))
                    wire.send(case.request(key))

    assert_no_cycles(cluster, work)


SCRIPTS = [
    "return {1, 'a', redis.call('SET', KEYS[1], 1), cjson.decode('[1]')}",
    "error('failed')",
    "return redis.call('LPUSH', KEYS[1], 1)",
    "return redis.pcall('NOSUCH')",
    "return cjson.decode('{')",
    "return redis.call('GET', 'undeclared')",
    "while true do redis.call('INCR', KEYS[1]) end",
    "return string.rep('x', 2 ^ 30)",
    "not Lua",
]


def test_redis_commands_and_scripts_leave_no_cycles(cluster):
    def work():
        commands = Commands(Random(1))
        with Link(cluster.port("redis")) as link:
            link.pipeline(["FLUSHDB", *SETUP, *(["EVAL", script, 1, "scripted"] for script in SCRIPTS)])
            link.pipeline([commands.draw().words for _ in range(1_000)])
            link.pipeline([each.words for _ in range(50) for each in commands.transaction()])
            link.pipeline([f"SELECT {STRONG}", *(["EVAL", script, 1, "scripted"] for script in SCRIPTS[:6])])
            link.pipeline([commands.draw().words for _ in range(200)])

    assert_no_cycles(cluster, work)


def test_http_requests_leave_no_cycles(cluster):
    long = "x" * 100_000
    values = [2**70, [2**70, long], [float("inf"), long], "\ud800"]
    unusual = [request("POST /cache", {"key": "k", "value": value}) for value in values]
    unusual += [request("POST /cache/set/size", {"key": "k", "namespace": STRONG})]

    def work():
        for sent in [b"".join([*KEEPING, *unusual]), *CLOSING]:
            converse(cluster.port("http"), [sent])

    assert_no_cycles(cluster, work)


def test_blocked_clients_and_subscribers_leave_no_cycles(cluster):
    shared = cluster.servers[0].services[0]._shared

    def work():
        with ExitStack() as stack:
            served, gone, listener, other = [stack.enter_context(Link(cluster.port("redis"))) for _ in range(4)]
            stream = stack.enter_context(connect(cluster, "http"))
            served.send("BLMOVE jobs taken LEFT LEFT 0")
            gone.send("BLPOP nothing 0")
            until(lambda: len(shared.blocked) == 2, 30, "both are blocked")
            listener.pipeline(["SUBSCRIBE news", "PSUBSCRIBE n*"])
            assert stream.ask(request("GET /api/v1/listen?channel=news")) == DONE
            other.pipeline(["RPUSH jobs a", "PUBLISH news hello"])
            assert (served.read(), listener.read()[-1]) == (b"a", b"hello")
            assert b"event: message" in stream.socket.recv(1_000)
        until(lambda: not any(each.node.push.channels.subscriptions for each in cluster.servers), 30, "nobody listens")

    assert_no_cycles(cluster, work)


def test_timeouts_and_lost_links_leave_no_cycles(cluster, monkeypatch):
    transport = cluster.servers[0].loop.transport

    def work():
        keys = [next(fresh_keys(cluster, node)).encode() for node in (0, 1)]
        messages = [
            build(kind, key=key, level=Level.ALL, timeout_ms=20, **fields)
            for key in keys
            for kind, fields in [(kinds.GET, {}), (kinds.DELETE, {}), (kinds.INCREMENT, {"delta": 1})]
        ]
        with monkeypatch.context() as patch, connect(cluster, "native") as wire:
            for server in cluster.servers[1:]:
                for kind in (kinds.READ, kinds.WRITE, kinds.FORWARD):
                    patch.setitem(server.node.peer_messages.handlers, kind, lambda *_: None)
            # Just after the links have returned, the node can refuse all of them without sending a write.
            until(lambda: wire.ask(messages) == UNCERTAIN, 30, "a write times out", 0.2)
            wire.send(messages)
            cluster.call(lambda: [transport.lose(each) for each in list(transport.by_number.values()) if each.node_id])
        until(lambda: cluster.call(cluster.is_connected), 30, "the links are back")

    assert_no_cycles(cluster, work)


def container_sizes(root):
    """Return every container that an object refers to, with its length, by id."""
    sizes, seen, left = {}, {id(root)}, [root]
    while left:
        each = left.pop()
        if isinstance(each, dict | list | set | deque):
            sizes[id(each)] = each, len(each)
        for other in gc.get_referents(each):
            is_code = isinstance(other, type | ModuleType | FunctionType | FrameType)
            if not is_code and id(other) not in seen and (gc.is_tracked(other) or type(other) is dict):
                seen.add(id(other))
                left.append(other)
    return sizes


def test_no_table_grows_with_closed_connections():
    count = 60
    requests = [
        ("native", [[kinds.GET, 0, b"key"]]),
        ("redis", ["GET key", "WATCH key", "BLPOP list 0"]),
        ("http", request("GET /cache/key")),
    ]

    def grown():
        after = cluster.call(container_sizes, cluster.servers[0])
        sizes = [(each, size - before.get(number, (None, 0))[1]) for number, (each, size) in after.items()]
        return [repr(each)[:200] for each, growth in sizes if id(each) in before and growth >= count // 2]

    with threaded(1) as cluster:
        with Link(cluster.port("redis")) as link:
            link.pipeline(["SET key 1", ["RPUSH", "list", *range(3 * count)]])
        before = cluster.call(container_sizes, cluster.servers[0])
        for (protocol, sent), _ in product(requests, range(count)):
            with connect(cluster, protocol) as wire:
                assert wire.ask(sent) == DONE
                wire.send(sent)
        with suppress(AssertionError):
            until(lambda: not grown(), 20, "the timers have expired", 0.2)
        assert grown() == []
