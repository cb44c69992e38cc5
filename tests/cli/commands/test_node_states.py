"""Every state of a node, as its health checks and its requests show it."""

from random import Random
from types import SimpleNamespace

import attrs
import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import ERROR, GET, PAYLOAD_RAW, SET, VALUE
from dynacache.core.node.redis_host import NodeHost
from dynacache.core.redis.client import Client, Shared
from dynacache.core.redis.replies import translated
from dynacache.core.redis.session import Session
from dynacache.core.runtime.node_state import NodeState
from dynacache.errors import ClockUnsafe, NotReady, Overloaded
from dynacache.server.gateway.http.health import ENDPOINTS
from dynacache.server.gateway.http.messages import Request
from tests.fake_cluster import CLIENT

KEY = qualify("shop", b"key")
"""The default namespace would be served without the settings."""
STATES = [  # an input and its value, why health checks fail, and the error that refuses a read
    ("disk_failed", False, None, None),
    ("disk_failed", True, None, None),
    ("disk_is_slow", True, None, None),
    ("is_finishing_writes", True, None, None),
    ("is_starting", True, "the node is taking over its keys from its peers", None),
    ("knows_namespaces", False, "the node has not received the namespace settings yet", NotReady),
    ("why_behind", "shown only while the settings are missing", None, None),
    ("clock_safe", False, "the node's clock is in doubt", ClockUnsafe),
    ("is_drained", True, "the node is drained", NotReady),
    ("why_replaced", "restart it", "restart it", NotReady),
    ("is_ending", True, "the node is stopping", NotReady),
]


def readyz(node):
    """Return why the route fails, or None."""
    (endpoint,) = [each for each in ENDPOINTS if each.path == "/readyz"]
    try:
        endpoint.handler(SimpleNamespace(node=node), Request(b"GET", b"/readyz", "1.1", b"", -1, True))
    except NotReady as error:
        return str(error)
    return None


def redis(node, line, refusal=None):
    """Return the reply to a command, all of whose requests get ``refusal``."""
    host = NodeHost(lambda: node, lambda: 0)
    session = Session(Client(Shared(host, Random(1), 65_536, 65_536), 1, "test", is_authenticated=True), b"1:")
    session.receive(encode_command(*line.encode().split()), 0.0)
    session.answer([(ERROR, rid, refusal.code, str(refusal)) for _, rid, *_ in session.requests])
    session.advance(0.0)
    return session.take_output().decode().rstrip()


def test_the_table_has_every_input():
    assert {name for name, *_ in STATES} == {field.name for field in attrs.fields(NodeState) if field.init}


@pytest.mark.parametrize(("name", "value", "reason", "refusal"), STATES)
def test_health_checks_and_requests_agree(command, cores, monkeypatch, name, value, reason, refusal):
    cluster = cores.cluster
    node = cluster.nodes["n1"]
    cluster.ask("n1", [SET, KEY, PAYLOAD_RAW, b"value"])
    now = cluster.instant("n1")

    def ask(_cluster, _name, message, _wait_s=0.0):
        """Let no time pass, in which the node would correct its state."""
        kind, *fields = message
        return node.handle(now, [(CLIENT, [[kind, 1, *fields]])]).sends[CLIENT][-1]

    monkeypatch.setattr(type(cluster), "ask", ask)
    node.handle(now, [])
    setattr(node.state, name, value)
    if not node.state.knows_namespaces:
        node.catalogue_sync.set_namespaces_known(False)
        node.namespaces._by_prefix.clear()  # as after a restart

    assert readyz(node) == reason
    ran = command("ready")
    assert (ran.code, ran.err) == ((4, f"not ready: {reason}\n") if reason else (0, ""))
    assert redis(node, "PING") == (f"-LOADING {reason}" if reason else "+PONG")
    dispatched = cluster.ask("n1", [GET, KEY])
    direct = node.direct.read(now, CLIENT, [GET, 1, KEY])
    if refusal:
        assert (dispatched[:3], direct) == ((ERROR, 1, refusal.code), None)
    else:
        assert dispatched == direct == (VALUE, 1, PAYLOAD_RAW, b"value")


def test_a_starting_node_never_answers_tryagain(cores):
    node = cores.cluster.nodes["n1"]

    def replies(node):
        lines = ("GET key", "SET key 1", "INCR key", "HGET key field", "LPOP key")
        return {redis(node, line, error("why")).split()[0] for line in lines for error in (NotReady, Overloaded)}

    assert replies(node) == {"-TRYAGAIN"}
    assert replies(None) == {"-LOADING"}
    node.state.is_starting = True
    assert replies(node) == {"-LOADING"}
    assert translated(NotReady("this node has not received the cluster's tokens yet")).text.startswith("LOADING ")
