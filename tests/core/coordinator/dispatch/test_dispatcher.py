"""Every message gets one answer, and no field can break the node."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.common.wire.messages import (
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    GET,
    MISS,
    PING,
    PONG,
    REPORTED,
    SET,
    STAMP,
    TIME,
    VALUE,
    WRITE,
)
from dynacache.core.events import Close
from dynacache.errors import ClockUnsafe, InvalidRequest, LevelNotAvailable, NotReady, UncertainError
from dynacache.types import Level
from tests.core.node.health.draining import drain
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

RAW = 1
CLUSTER = FakeCluster(3)


def test_ping() -> None:
    assert CLUSTER.ask("n1", [PING])[0] == PONG


def test_the_plain_path_and_the_parsed_path_give_the_same_errors() -> None:
    reply = CLUSTER.ask("n1", [SET, b"", RAW, b"value"])
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
    assert "key: got 0 bytes" in reply.text
    reply = CLUSTER.ask("n1", set_message(b"key", b"value", level=Level.STRONG, condition=1))
    assert (reply[0], reply.code) == (ERROR, LevelNotAvailable.code)


def test_a_peer_message_from_a_client_is_refused() -> None:
    reply = CLUSTER.ask("n1", [WRITE, 0, 0, 100, None, []])
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)


def test_one_bad_message_in_a_batch_spares_the_others() -> None:
    replies = CLUSTER.ask_many("n1", [[SET, b"a", RAW, b"1"], [SET, 5, RAW, b"1"], [GET, b"a", Level.QUORUM]])
    assert [reply[0] for reply in replies] == [DONE, ERROR, VALUE]


def test_without_a_request_id_the_connection_is_closed() -> None:
    node = CLUSTER.nodes["n1"]
    effects = node.handle(CLUSTER.instant("n1"), [(CLIENT, [[GET]])])
    assert any(isinstance(each, Close) and each.connection == CLIENT for each in effects.others)


def test_a_retried_set_reuses_its_version() -> None:
    message = set_message(b"retried", b"value", level=Level.QUORUM, operation_id=b"operation")
    assert CLUSTER.ask("n2", list(message))[0] == DONE
    record = CLUSTER.record("n2", b"retried")
    assert CLUSTER.ask("n2", list(message))[0] == DONE
    assert CLUSTER.record("n2", b"retried") == record
    assert CLUSTER.nodes["n2"].counters.retried_operations == 1


def test_a_stopping_node_refuses_definitely() -> None:
    cluster = FakeCluster(3)
    cluster.nodes["n1"].cluster.state.is_drained = True
    for message in ([GET, b"key", Level.ONE], [SET, b"key", RAW, b"value"]):
        reply = cluster.ask("n1", message)
        assert (reply[0], reply.code) == (ERROR, NotReady.code)
    assert cluster.holders(b"key") == []


def test_an_undrained_node_serves_again_unless_its_clock_is_in_doubt() -> None:
    cluster = FakeCluster(3)
    node = cluster.nodes["n1"]
    drain(cluster, "n1")
    drain(cluster, "n1", undo=True)
    assert cluster.ask("n1", [SET, b"key", RAW, b"value"])[0] == DONE
    drain(cluster, "n1")
    node.turn.state.clock_safe = False
    cluster.ask("n1", [COMMAND, "drain", {"node": "n1", "undo": True}], 0.003)
    assert cluster.ask("n1", [SET, b"key", RAW, b"value"], 0.0)[::2] == [ERROR, ClockUnsafe.code]


def test_admin_commands_are_accepted_from_clients_but_not_forwarded() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", [COMMAND, "repair"])[0] == REPORTED
    node = cluster.nodes["n1"]
    node.dispatcher.serve(-1, [[COMMAND, 1, "repair"]], 1)
    ((_, _, code, _),) = node.turn.effects.sends[-1]
    assert code == InvalidRequest.code


_RID = 10**9
_SCALARS = st.one_of(st.none(), st.booleans(), st.integers(-10, 2**40), st.binary(max_size=8), st.text(max_size=4))
_FIELDS = st.lists(st.one_of(_SCALARS, st.lists(_SCALARS, max_size=3)), max_size=12)


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.sampled_from([GET, SET, 34, 35, 36, 48, 49, 50, 1, 3, 5, 99, -1]), _FIELDS)
def test_any_fields_at_all_get_one_answer_or_none_and_never_an_exception(kind: int, fields: list[Any]) -> None:
    before = CLUSTER.now_s
    effects = CLUSTER.nodes["n1"].handle(CLUSTER.instant("n1"), [(CLIENT, [[kind, _RID, *fields]])])
    CLUSTER.perform("n1", effects)
    CLUSTER.run(0.01)
    assert CLUSTER.now_s >= before
    assert len(CLUSTER.replies.pop(_RID, [])) <= 1
    assert CLUSTER.ask("n1", [PING], 0.0)[0] == PONG


def _send(cluster: FakeCluster, *messages: Any) -> list[Any]:
    """Hand n1 one turn's messages of one client; return what it sends back at once."""
    effects = cluster.nodes["n1"].handle(cluster.instant("n1"), [(CLIENT, list(messages))])
    return [list(each) for each in effects.sends.get(CLIENT, [])]


def test_old_requests_are_refused_until_the_next_stamp() -> None:
    cluster = FakeCluster(1)
    now_ms = int(cluster.now_s * 1000)
    replies = _send(
        cluster,
        [SET, 1, b"before", RAW, b"value"],
        [STAMP, 0, now_ms - 5_001, False],
        [SET, 2, b"late", RAW, b"value"],
        [GET, 3, b"late"],
        [STAMP, 0, now_ms - 5_000, False],
        [SET, 4, b"in time", RAW, b"value"],
    )
    assert [(reply[0], reply[1]) for reply in replies] == [(DONE, 1), (ERROR, 2), (ERROR, 3), (TIME, 0), (DONE, 4)]
    assert {reply[2] for reply in replies if reply[0] == ERROR} == {NotReady.code}
    assert cluster.holders(b"late") == []
    assert cluster.nodes["n1"].counters.late_requests == 2


def test_a_write_is_late_when_its_own_timeout_is_over() -> None:
    cluster = FakeCluster(1)
    now_ms = int(cluster.now_s * 1000)
    replies = _send(
        cluster,
        [STAMP, 0, now_ms - 1_001, False],
        set_message(b"given up", b"value", rid=1, timeout_ms=1_000),
        [DELETE, 2, b"given up", 0, 1_000],
        set_message(b"awaited", b"value", rid=3, timeout_ms=1_001),
        [SET, 4, b"says nothing", RAW, b"value"],
        [GET, 5, b"harmless", 0, 1_000],
        [STAMP, 0, now_ms - 250, False],
        set_message(b"young", b"value", rid=6, timeout_ms=1),
    )
    assert [reply[1] for reply in replies if reply[0] == ERROR] == [1, 2]
    assert sorted(reply[1] for reply in replies if reply[0] != ERROR) == [0, 3, 4, 5, 6]
    assert [TIME, 0, now_ms] in replies, "a sender who is wrong about the time learns it"


def test_a_stamp_holds_for_its_own_turn_alone() -> None:
    cluster = FakeCluster(1)
    _send(cluster, [STAMP, 0, 0, False])
    assert _send(cluster, [SET, 1, b"key", RAW, b"value"])[0][0] == DONE


def test_a_node_tells_its_time_when_it_is_asked() -> None:
    cluster = FakeCluster(1)
    now_ms = int(cluster.now_s * 1000)
    assert _send(cluster, [STAMP, 0, now_ms, True]) == [[TIME, 0, now_ms]]
    assert _send(cluster, [STAMP, 0, None, True]) == [[TIME, 0, now_ms]]


def test_a_malformed_stamp_is_ignored() -> None:
    cluster = FakeCluster(1)
    for stamp in ([STAMP], [STAMP, 0], [STAMP, 0, "x"], [STAMP, 0, -(2**70), 0], [STAMP, 0, 2**63, 0]):
        replies = _send(cluster, stamp, [SET, 1, b"key", RAW, b"value"])
        assert replies[0][0] == (ERROR if stamp[2:3] == [-(2**70)] else DONE)


def test_a_delayed_write_does_not_undo_a_later_one() -> None:
    """A client abandons a set, retries it elsewhere and writes again. Then the first attempt arrives."""
    cluster = FakeCluster(3)
    stamp = [STAMP, 0, int(cluster.now_s * 1000), False]
    cluster.run(6.0)
    assert cluster.ask("n2", set_message(b"key", b"later", level=Level.ALL))[0] == DONE
    reply, _ = _send(cluster, stamp, set_message(b"key", b"earlier", rid=1, level=Level.ALL))
    assert (reply[0], reply[2]) == (ERROR, NotReady.code)
    assert cluster.ask("n3", [GET, b"key", Level.ALL]).payload == b"later"


def test_a_delayed_first_attempt_does_not_revive_a_retried_write() -> None:
    """Otherwise a session could write, read a later value, and then read its own value again."""
    cluster = FakeCluster(3)
    stamp = [STAMP, 0, int(cluster.now_s * 1000), False]
    message = set_message(b"key", b"earlier", rid=1, level=Level.ALL.value, timeout_ms=1_000, operation_id=b"operation")
    cluster.run(1.0)
    assert cluster.ask("n2", [SET, *message[2:]])[0] == DONE
    assert cluster.ask("n2", set_message(b"key", b"later", level=Level.ALL))[0] == DONE
    cluster.run(0.8)
    reply, _ = _send(cluster, stamp, message)
    assert (reply[0], reply[2]) == (ERROR, NotReady.code)
    assert cluster.ask("n3", [GET, b"key", Level.ALL]).payload == b"later"


def test_a_bug_is_logged_and_answered_and_spares_the_other_requests(monkeypatch):
    cluster = FakeCluster(1)
    cluster.nodes["n1"].turn.raises_bugs = False
    monkeypatch.setattr("dynacache.core.coordinator.write.writer.packed.write", lambda *_: len(5))
    failed, served = cluster.ask_many("n1", [[SET, b"key", 1, b"value"], [GET, b"key"]])
    assert (failed[0], failed.code, served[0]) == (ERROR, UncertainError.code, MISS)
    (note,) = [note for _, note in cluster.notes if note.event == "message.failed"]
    assert (note.level, "writer.py" in note.fields["at"]) == ("error", True)
    assert cluster.nodes["n1"].counters.malformed_messages == 0
