"""The slot map, and which commands a connection on the cluster port redirects."""

import pytest

from dynacache.common.placement.partitions import SLOT_COUNT, slot_of
from dynacache.common.wire.messages import ERROR
from dynacache.common.wire.requests import RID_AT
from dynacache.core.redis.cluster_session import HOLD_S, INTERVAL_S, LETTUCE_BACKOFF_MS, ClusterSession, RedirectLimit
from dynacache.core.redis.slot_map import Primary, assign_slots
from dynacache.errors import NotEnoughReplicas, Overloaded
from tests.core.redis.local import Local

ADDRESSES = {"a": ("10.0.0.1", 7001), "b": ("10.0.0.2", 7002)}
A, B = (Primary.of(name, address) for name, address in ADDRESSES.items())
HERE, THERE = "bar", "foo"
MOVED = b"-MOVED %d 10.0.0.2:7002\r\n" % slot_of(b"foo")
NIL = b"$-1\r\n"


class TwoNodes(Local):
    """Node a, whose map gives the upper half of the slots to node b."""

    def __init__(self):
        super().__init__()
        self.owners = ["a", "b"]
        self.limit = RedirectLimit()
        self.changed_ms = self.wall_ms()

    def slot_map(self):
        slot_map = assign_slots(A, range(2), lambda partition: [self.owners[partition]], ADDRESSES, {})
        return slot_map.after(None, self.changed_ms)

    def connect(self, host="10.0.1.1"):
        client = self.open().client
        client.address = f"{host}:{client.number}"
        client.is_cluster = True
        client.select("cluster")
        session = self.sessions[client.number] = ClusterSession(client, b"%d:" % client.number, limit=self.limit)
        self.turn()
        return session


@pytest.fixture
def node():
    return TwoNodes()


def test_slots_go_to_the_first_coordinator_with_a_cluster_port_or_else_to_any_such_node():
    coordinators = [["a", "b"], ["c", "a"], ["b", "a"], ["c"]]
    slot_map = assign_slots(A, range(8, 12), lambda partition: coordinators[partition - 8], ADDRESSES, {})
    assert slot_map.primaries[:3] == (A, A, B)
    assert slot_map.primaries[3] in (A, B)
    assert slot_map.own_partitions[:2] == (8, 9)
    assert slot_map.ranges[0] == (0, SLOT_COUNT // 2 - 1, A)
    assert [slot for first, last, _ in slot_map.ranges for slot in range(first, last + 1)] == list(range(SLOT_COUNT))
    assert assign_slots(A, range(4), lambda _: ["c"], {}, {}).ranges == [(0, SLOT_COUNT - 1, A)]


@pytest.mark.parametrize("read", [f"GET {THERE}", f"HGETALL {THERE}", f"ZUNION 1 {THERE}"])
def test_a_lone_read_at_the_wrong_node_is_redirected(node, read):
    session = node.connect()
    assert node.ask(session, f"GET {HERE}") == NIL
    assert node.ask(session, read) == MOVED


def test_redirections_are_limited_for_each_client_host(node):
    first, second, other_host = node.connect(), node.connect(), node.connect("10.0.1.2")
    assert [node.ask(each, f"GET {THERE}") for each in (first, second, other_host)] == [MOVED, NIL, MOVED]
    node.turn(INTERVAL_S)
    assert node.ask(second, f"GET {THERE}") == MOVED


@pytest.mark.parametrize(
    "inputs",
    [
        [[f"SET {THERE} 1"]],
        [[f"GETDEL {THERE}"]],
        [[f"GET {THERE}", f"GET {THERE}"]],
        [["MULTI"], [f"GET {THERE}"], ["EXEC"]],
        [[f"WATCH {THERE}"], [f"GET {THERE}"]],
    ],
)
def test_writes_pipelines_and_transactions_are_served(node, inputs):
    session = node.connect()
    for commands in inputs:
        assert not node.ask(session, *commands).startswith(b"-")


def test_a_read_behind_an_unanswered_write_is_served(node):
    session = node.connect()
    node.send(session, f"SET {THERE} 1")
    assert node.ask(session, f"GET {THERE}") == b"+OK\r\n$1\r\n1\r\n"


def test_a_pipeline_that_arrives_in_pieces_is_served_in_order(node):
    session = node.connect()
    node.send(session, f"GET {THERE}")
    node.turn(HOLD_S * 0.9)
    assert not session.is_idle
    assert node.ask(session, f"SET {THERE} 1", f"GET {THERE}") == NIL + b"+OK\r\n$1\r\n1\r\n"
    node.turn(HOLD_S)
    assert session.take_output() == b""


def test_a_connection_that_has_split_a_pipeline_is_not_redirected_until_the_map_changes(node):
    session = node.connect()
    node.send(session, f"GET {THERE}")
    node.ask(session, f"DEL {THERE}")
    node.turn(INTERVAL_S)
    assert node.ask(session, f"GET {THERE}") == NIL
    session.map_changed()
    assert node.ask(session, f"GET {THERE}") == MOVED


@pytest.mark.parametrize(("error", "prefix"), [(Overloaded, b"-TRYAGAIN "), (NotEnoughReplicas, b"-CLUSTERDOWN ")])
@pytest.mark.parametrize(
    ("commands", "may_repeat"),
    [
        (["SET bar 1"], True),
        (["GET bar", "GET bar"], True),
        (["SET bar 1", "SET bar 2"], False),
        (["SET bar 1", "GET bar"], False),
        (["GET bar", "HSET bar a 1"], False),
        (["GET bar", "RENAME bar {bar}2"], False),
        (["RENAME bar {bar}2", "SET bar 2"], False),
    ],
)
def test_a_client_is_not_asked_to_repeat_a_command_out_of_order(node, error, prefix, commands, may_repeat):
    session = node.connect()
    node.send(session, *commands)
    refused = session.requests.pop(0)
    session.answer([(ERROR, refused[RID_AT], error.code, "for a reason")])
    assert node.settle(session).startswith((prefix if may_repeat else b"-ERR not applied: ") + b"for a reason\r\n")


def test_a_read_is_served_if_its_slot_arrives_while_it_waits(node):
    session = node.connect()
    node.send(session, f"GET {THERE}")
    node.owners = ["a", "a"]
    assert node.settle(session) == NIL


@pytest.mark.parametrize(
    ("library", "reply"), [("go-redis(,go1.24)", b"-MOVED %d 10.0.0.1:7001\r\n" % slot_of(b"bar")), ("Redisson", NIL)]
)
def test_only_go_redis_is_redirected_to_the_same_node_once_after_a_change(node, library, reply):
    session = node.connect()
    node.ask(session, f"CLIENT SETINFO LIB-NAME {library}")
    session.map_changed()
    assert node.ask(session, f"GET {HERE}") == reply
    node.turn(INTERVAL_S)
    assert node.ask(session, f"GET {HERE}") == NIL


@pytest.mark.parametrize(
    ("owners", "age_ms", "reply"), [("ab", 0, NIL), ("ab", LETTUCE_BACKOFF_MS, MOVED), ("bb", 0, MOVED)]
)
def test_lettuce_has_time_to_reconnect_unless_this_node_leaves(node, owners, age_ms, reply):
    node.owners = owners
    node.changed_ms -= age_ms
    session = node.connect()
    node.ask(session, "CLIENT SETINFO LIB-NAME Lettuce")
    assert node.ask(session, f"GET {THERE}") == reply


def test_only_database_0_can_be_named(node):
    session = node.connect()
    select = "redis.call('SELECT', ARGV[1]) return redis.call('GET', KEYS[1])"
    for command in ["SELECT 1", "SELECT default", "MOVE a 1", "COPY a b DB 1", ["EVAL", select, 1, "a", 1]]:
        assert b"only database 0" in node.ask(session, command)
    assert node.ask(session, "SET a 1", "SELECT 0", ["EVAL", select, 1, "a", 0]) == b"+OK\r\n+OK\r\n$1\r\n1\r\n"
    node.ask(session, "RESET")
    assert session.client.namespace == "cluster"


@pytest.mark.parametrize("commands", [[["EVAL", "return 1", 2, "a", "b"]], ["WATCH a", "MULTI", "SET b 1", "EXEC"]])
def test_the_advice_for_keys_in_several_slots_names_only_hash_tags(node, commands):
    reply = node.ask(node.connect(), *commands)
    assert b"the same hash tag" in reply
    assert b"colocated" not in reply
