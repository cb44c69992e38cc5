"""Database 0 as the colocated namespace 0, and the refusals that ask for it."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.namespaces.notifications import subject_of
from dynacache.common.wire.limits import Limit
from dynacache.common.wire.messages import COMMAND, DELETE, GET, MISS, PAYLOAD_RAW, SET, VALUE
from dynacache.core.events import Note
from dynacache.core.node.admin import refusals
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.core.security.rules import authorize
from dynacache.errors import PermissionDenied
from tests.core.redis.local import Local

POINTED = {"colocated": True, "database_zero": True}
TWO_KEYS = ["EVAL", "return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])", 2, "a", "b"]


def configure(local, options, name="0"):
    node = local.node
    node.catalogue.merge(*node.namespaces.change(name, options, None, node.turn.timestamp()))


def holders(local, key):
    found = {name: local.native([GET, 1, qualify(name, key)])[0] for name in ("", "0", "1")}
    assert set(found.values()) <= {VALUE, MISS}
    return [name for name, kind in found.items() if kind == VALUE]


@pytest.fixture
def local():
    return Local()


@pytest.mark.parametrize(
    ("changes", "policy"),
    [
        ([POINTED], "noeviction"),
        ([POINTED | {"eviction": "lru"}], "lru"),
        ([{"eviction": "lru"}, POINTED], "lru"),
        ([POINTED | {"eviction": ""}, POINTED], ""),
    ],
)
def test_colocating_stops_eviction_unless_a_policy_was_chosen(local, changes, policy):
    for options in changes:
        configure(local, options)
    assert local.node.namespaces.named("0").eviction == policy
    assert local.node.engine.store.groups.policy_of(local.node.namespaces.head("0")).evicts == (policy != "noeviction")


def test_a_colocated_namespace_0_of_an_earlier_release_is_not_database_0(local):
    configure(local, {"colocated": True})
    local.ask(local.open(), "SET k 1")
    assert holders(local, b"k") == [""]


@pytest.mark.parametrize(
    "commands",
    [
        ["SET k 1"],
        ["SELECT 1", "SELECT 0", "SET k 1"],
        ["SELECT 1", "RESET", "SET k 1"],
        ["SELECT 1", "SET k 1", "MOVE k 0"],
        ["SELECT 1", "MULTI", "SELECT 0", "SET k 1", "EXEC"],
        [["EVAL", "redis.call('SELECT', 0) return redis.call('SET', 'k', 1)", 0]],
    ],
)
@pytest.mark.parametrize("is_older", [False, True])
def test_every_way_to_database_0_leads_to_the_namespace(local, commands, is_older):
    if is_older:
        session = local.open()
        local.ask(session, "GET k")
    configure(local, POINTED)
    if not is_older:
        session = local.open()
    assert b"-" not in local.ask(session, *commands)
    assert holders(local, b"k") == ["0"]


def test_connections_return_to_the_default_namespace_after_a_drop(local):
    configure(local, POINTED)
    session = local.open()
    local.node.catalogue.merge(*local.node.namespaces.drop("0", None, local.node.turn.timestamp()))
    local.ask(session, "SET k 1")
    assert holders(local, b"k") == [""]


@pytest.mark.parametrize(
    ("commands", "is_closed"),
    [
        (["BLPOP jobs 0"], True),
        (["WATCH k"], True),
        (["CLIENT TRACKING ON"], True),
        (["SELECT 1", "BLPOP jobs 0"], False),
        (["MULTI", "SET k 1"], False),
    ],
)
def test_a_connection_that_depends_on_the_old_keys_is_closed(local, commands, is_closed):
    session = local.open()
    local.ask(session, "HELLO 3", *commands)
    configure(local, POINTED)
    assert session.client.is_closing == is_closed


def test_a_starting_node_does_not_guess_the_namespace(local):
    local.node.namespaces.is_known = False
    session = local.open()
    assert local.ask(session, "SELECT 0", "SET k 1").startswith(b"+OK\r\n-LOADING ")
    configure(local, POINTED)
    local.node.namespaces.is_known = True
    assert local.ask(session, "SET j 1") == b"+OK\r\n"
    assert (holders(local, b"k"), holders(local, b"j")) == ([], ["0"])


def test_flushall_spares_the_default_namespace(local):
    configure(local, POINTED)
    local.native([SET, 1, b"k", PAYLOAD_RAW, b"native"])
    local.ask(local.open(), "SET k 1", "SELECT 1", "FLUSHALL")
    assert holders(local, b"k") == [""]


def test_notifications_are_about_the_keys_that_redis_clients_see(local):
    configure(local, POINTED)
    session = local.open()
    assert local.ask(session, "CONFIG SET notify-keyspace-events Eg") == b"+OK\r\n"
    local.channels().amend(1, session.client.number, "", [b"__keyevent@0__:del"], [], True)
    local.ask(session, "SET k 1", "DEL k")
    local.native([SET, 1, b"native", PAYLOAD_RAW, b"1"])
    local.native([DELETE, 1, b"native"])
    assert local.channels().subscriptions[1].batch().fields[3::4] == [b"k"]
    assert subject_of("", b"__keyevent@0__:del", b"k", "0") == qualify("0", b"k")


def test_a_token_needs_both_namespaces_to_move_database_0():
    request = [COMMAND, 1, "namespace_set", {"name": "0", "options": POINTED}]
    authorize(Grant("both", TokenRole.ADMIN, b"", namespaces=(b"", b"0")), request, lambda *_: True)
    with pytest.raises(PermissionDenied):
        authorize(Grant("one", TokenRole.ADMIN, b"", namespaces=(b"0",)), request, lambda *_: True)


@pytest.mark.parametrize(
    ("commands", "count"),
    [
        ([TWO_KEYS], 1),
        ([["EVAL", "redis.call('GET', 'a') redis.call('GET', 'b')", 0]], 1),
        (["MULTI", TWO_KEYS, "EXEC"], 1),
        (["WATCH a", "MULTI", "SET b 1", "EXEC"], 1),
        (["MULTI", "SET a 1", "SET b 1", "EXEC"], 0),
        (["WATCH a", "MULTI", "FLUSHDB", "EXEC"], 0),
    ],
)
def test_refusals_for_keys_are_counted_until_colocation_cures_them(local, commands, count):
    node = local.node
    session = local.open()
    assert local.ask(session, *commands).count(b"`dynacache namespaces set 0 --colocated`") == count
    assert len(node.namespace_admin.refusals.report()["limits"]) == count
    configure(local, POINTED)
    local.ask(session, *commands)
    assert node.turn.counters.cross_partition_refusals == count
    assert node.namespace_admin.refusals.report()["limits"] == []


def test_refusals_are_logged_ever_more_rarely_and_then_forgotten(local):
    turn = local.node.turn
    recent = local.node.namespace_admin.refusals
    for _ in range(150):
        recent.add(Limit.CROSS_PARTITION, "3")
        recent.log()
    notes = [each.fields for each in turn.effects.others if type(each) is Note and each.event == "resp.cross_partition"]
    remedy = "dynacache namespaces set 3 --colocated"
    assert notes == [{"database": "3", "count": count, "remedy": remedy} for count in (1, 10, 100)]
    for number in range(100):
        recent.add(Limit.CROSS_PARTITION, f"n{number}")
    assert len(recent.report()["limits"]) == refusals.SUBJECTS_LIMIT
    turn.now_s += refusals.REMEMBERED_S + 1
    assert recent.report()["limits"] == []
