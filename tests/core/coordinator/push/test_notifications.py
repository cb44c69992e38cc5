"""When a node publishes key events, and to whom."""

import pytest

from dynacache.common.wire.messages import LISTEN
from dynacache.common.wire.requests import build
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.core.security.rules import authorize
from dynacache.errors import InvalidRequest, PermissionDenied
from dynacache.types import KeyChange
from tests.core.redis.local import Local


def _notifying(flags):
    """A node, a session, and the queue of a Redis client that subscribes to everything."""
    local = Local(value_limit_bytes=4 * 1024 * 1024)
    session = local.open()
    assert local.ask(session, ["CONFIG", "SET", "notify-keyspace-events", flags]) == b"+OK\r\n"
    local.channels().amend(1, session.client.number, "", [], [b"*"], True)
    return local, session, local.channels().subscriptions[1]


@pytest.mark.parametrize(("flags", "count"), [("", 0), ("A", 0), ("KExe", 0), ("Kg", 1), ("Eg", 1), ("KEA", 2)])
def test_a_delete_needs_its_class_and_a_kind_of_channel(flags, count):
    local, session, queue = _notifying(flags)
    local.ask(session, "SET a 1", "DEL a", "SELECT other", "SET a 1", "DEL a")
    assert queue.last == count


@pytest.mark.parametrize("write", ["SET {t}a 1", "SADD {t}a 1"])
@pytest.mark.parametrize(
    "command", ["RENAME {t}a {t}b", "RENAME {t}a {u}b", "RENAMENX {t}a {t}c", "MOVE {t}a 1", "COPY {t}a {t}b REPLACE"]
)
def test_moving_or_replacing_a_key_is_no_delete(write, command):
    local, session, queue = _notifying("Eg")
    local.ask(session, write, "SET {t}b 1", "SET {u}b 1")
    assert local.ask(session, command) in (b"+OK\r\n", b":1\r\n")
    assert queue.last == 0


def test_a_renamed_key_is_still_a_key_event_and_an_empty_result_deletes_its_target():
    local, session, queue = _notifying("Eg")
    local.ask(session, "SET {t}a 1")
    changes = []
    local.node.push.key_events.on_event = lambda change, _: changes.append(change)
    local.ask(session, "RENAME {t}a {t}b", "SUNIONSTORE {t}b {t}none")
    assert changes == [KeyChange.SET, KeyChange.DELETE, KeyChange.DELETE]
    assert queue.last == 1


def test_a_large_transaction_reports_each_delete():
    local, session, queue = _notifying("Eg")
    keys = [f"{{a}}{number}" for number in range(1_100)]
    local.ask(session, *(["SET", key, 1] for key in keys))
    assert local.ask(session, ["DEL", *keys]) == b":1100\r\n"
    assert queue.last == len(keys)


def test_a_node_stops_observing_keys_when_notifications_are_turned_off():
    local, session, _ = _notifying("KEA")
    assert local.node.push.key_events.is_observed
    local.ask(session, ["CONFIG", "SET", "notify-keyspace-events", ""])
    assert not local.node.push.key_events.is_observed


@pytest.mark.parametrize("letter", "$lshztdmn")
def test_a_class_that_is_never_sent_is_refused(letter):
    local, session, _ = _notifying("Ex")
    refusal = local.ask(session, ["CONFIG", "SET", "notify-keyspace-events", f"KA{letter}"])
    assert refusal.startswith(f"-ERR notify_keyspace_events: got the classes {letter},".encode())
    with pytest.raises(InvalidRequest, match="only del, expired and evicted are sent"):
        local.node.namespace_admin.change("named", {"notify_keyspace_events": f"E{letter}"})
    assert local.node.namespaces.named("").notify_keyspace_events == "xE"


def test_the_setting_is_refused_where_it_would_have_no_effect():
    node = Local().node
    options = {"notify_keyspace_events": "Ex"}
    with pytest.raises(InvalidRequest, match="setting of the default namespace"):
        node.namespace_admin.change("3", options)
    with pytest.raises(InvalidRequest, match="strong namespace does not support"):
        node.namespace_admin.change("locks", options | {"mode": "strong"})


def test_a_limited_token_cannot_get_unfiltered_notifications():
    local, _, _ = _notifying("KEA")
    grant = Grant("limited", TokenRole.READ, b"", namespaces=(b"",))
    is_within = local.node.push.is_within
    fields = {"namespace_prefix": b"", "channels": [], "patterns": [b"*"]}
    authorize(grant, build(LISTEN, subscription=2, **fields), is_within)
    with pytest.raises(PermissionDenied):
        authorize(grant, build(LISTEN, subscription=2, notifications=True, **fields), is_within)
    assert not is_within(grant, 1)
