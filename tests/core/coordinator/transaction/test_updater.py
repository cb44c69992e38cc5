"""Operations that read before they write: conditions, previous values, deletes, touches, increments."""

import attrs
import msgpack
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_PREVIOUS,
    FLAG_RECEIPT,
    GET,
    INCREMENT,
    MISS,
    NUMBER,
    TOUCH,
    VALUE,
)
from dynacache.common.wire.metadata import (
    META_CONTEXT,
    META_CREATED_MS,
    META_EXPIRE_MS,
    META_PREVIOUS,
    META_RECEIPT,
    META_UPDATED_MS,
)
from dynacache.config import Config, StorageSettings
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.core.versioning.records.context import make_context
from dynacache.errors import InvalidContext, NotEnoughReplicas, NotReady, WrongType
from dynacache.types import Level, MissReason, WriteCondition
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

RAW = 1


def _set(key: bytes, value: bytes, *, condition: int = 0, context: bytes | None = None, flags: int = 0) -> list[object]:
    return set_message(
        key, value, level=Level.QUORUM, timeout_ms=500, flags=flags, condition=condition, context=context
    )


def _read(cluster: FakeCluster, name: str, key: bytes) -> object:
    reply = cluster.ask(name, [GET, key, Level.QUORUM])
    return reply.payload if reply[0] == VALUE else None


def _context(cluster: FakeCluster, name: str, key: bytes) -> bytes:
    return bytes(cluster.ask(name, [GET, key, Level.QUORUM, 0, FLAG_METADATA]).metadata[META_CONTEXT])


def test_only_if_absent_applies_once_even_between_nodes() -> None:
    cluster = FakeCluster(3)
    replies = [
        cluster.ask(name, _set(b"key", name.encode(), condition=WriteCondition.IF_ABSENT)) for name in cluster.nodes
    ]
    assert [reply.applied for reply in replies] == [True, False, False]
    assert _read(cluster, "n3", b"key") == b"n1"


def test_only_if_present_needs_a_value() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", _set(b"key", b"1", condition=WriteCondition.IF_PRESENT)).applied is False
    assert _read(cluster, "n1", b"key") is None
    cluster.ask("n1", _set(b"key", b"1"))
    assert cluster.ask("n2", _set(b"key", b"2", condition=WriteCondition.IF_PRESENT)).applied is True
    assert _read(cluster, "n3", b"key") == b"2"


def test_an_expected_version_is_met_once() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    context = _context(cluster, "n2", b"key")
    assert cluster.ask("n2", _set(b"key", b"2", condition=WriteCondition.IF_VERSION, context=context)).applied is True
    assert cluster.ask("n3", _set(b"key", b"3", condition=WriteCondition.IF_VERSION, context=context)).applied is False
    assert _read(cluster, "n1", b"key") == b"2"


def test_a_version_of_another_key_is_refused() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    context = _context(cluster, "n1", b"key")
    reply = cluster.ask("n1", _set(b"other", b"2", condition=WriteCondition.IF_VERSION, context=context))
    assert (reply[0], reply.code) == (ERROR, InvalidContext.code)
    assert _read(cluster, "n1", b"other") is None


def test_get_and_set_returns_what_it_replaced() -> None:
    cluster = FakeCluster(3, pinned=True)
    first = cluster.ask("n1", _set(b"key", b"1", flags=FLAG_PREVIOUS))
    second = cluster.ask("n2", _set(b"key", b"2", flags=FLAG_PREVIOUS | FLAG_RECEIPT | FLAG_METADATA))
    assert first.metadata[META_PREVIOUS] is None
    assert second.metadata[META_PREVIOUS] == [RAW, b"1"]
    assert second.metadata[META_RECEIPT]["coordinator"] == "n2"
    assert second.metadata[META_CONTEXT] == _context(cluster, "n3", b"key")


def test_get_and_delete_returns_what_it_removed() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    reply = cluster.ask("n2", [DELETE, b"key", Level.QUORUM, 500, FLAG_PREVIOUS])
    assert (reply.applied, reply.metadata[META_PREVIOUS]) == (True, [RAW, b"1"])
    assert _read(cluster, "n3", b"key") is None


def test_a_condition_that_cannot_be_read_is_refused_and_changes_nothing() -> None:
    cluster = FakeCluster(3, pinned=True)
    cluster.ask("n1", _set(b"key", b"1"))
    cluster.paused = {"n2", "n3"}
    reply = cluster.ask("n1", _set(b"key", b"2", condition=WriteCondition.IF_PRESENT), 0.8)
    assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)
    assert cluster.ask("n1", [GET, b"key", Level.ONE]).payload == b"1"


def test_a_blind_delete_at_a_coordinator_that_does_not_hold_the_key_deletes() -> None:
    """The coordinator lost its memory and reaches no peer in time, so its tombstone competes by timestamp."""
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(0.1)
    cluster.paused = {"n1", "n2"}
    assert "n3" not in cluster.holders(b"key")
    cluster.ask("n3", [DELETE, b"key", Level.ONE, 300], 0.5)
    cluster.paused = set()
    cluster.run(10)
    for name in cluster.nodes:
        reply = cluster.ask(name, [GET, b"key", Level.ALL])
        assert (reply[0], reply.reason) == (MISS, MissReason.DELETED)


def test_a_delete_at_a_coordinator_that_does_not_hold_the_key_reads_first() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(0.1)
    assert cluster.ask("n3", [DELETE, b"key", Level.QUORUM]).applied is True
    assert all(_read(cluster, name, b"key") is None for name in cluster.nodes)


def test_a_touch_never_undoes_a_concurrent_set() -> None:
    """One client sets the key while another touches the old value at another node."""
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL, ttl_ms=60_000))
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    assert (
        cluster.ask("n1", set_message(b"key", b"new", level=Level.ONE, timeout_ms=100, ttl_ms=30_000)).applied is True
    )
    assert cluster.ask("n2", [TOUCH, b"key", 600_000, Level.QUORUM]).applied is True
    cluster.heal()
    cluster.run(10)
    for name in cluster.nodes:
        reply = cluster.ask(name, [GET, b"key", Level.ALL, 0, FLAG_METADATA])
        assert reply.payload == b"new"
        assert reply.metadata[META_EXPIRE_MS] - reply.metadata[META_UPDATED_MS] == 30_000, (
            "the touch raised the old version's expiry, not the new one's"
        )


@pytest.mark.parametrize("ttl_ms", [1_000_000, 20_000, 0], ids=["longer", "shorter", "for ever"])
def test_no_touch_ever_wins_over_a_value_set_meanwhile(ttl_ms: int) -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL, ttl_ms=60_000))
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    assert (
        cluster.ask("n1", set_message(b"key", b"new", level=Level.ONE, timeout_ms=100, ttl_ms=600_000)).applied is True
    )
    assert cluster.ask("n2", [TOUCH, b"key", ttl_ms, Level.QUORUM]).applied is True
    cluster.heal()
    cluster.run(10)
    assert [cluster.ask(name, [GET, b"key", Level.ALL]).payload for name in cluster.nodes] == [b"new"] * 3


def test_a_touch_extends_shortens_and_removes_an_expiry() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL, ttl_ms=60_000))
    before = cluster.ask("n1", [GET, b"key", Level.ALL, 0, FLAG_METADATA]).metadata
    for ttl_ms in (90_000, 30_000, 0):
        assert cluster.ask("n2", [TOUCH, b"key", ttl_ms, Level.QUORUM]).applied is True
        reply = cluster.ask("n3", [GET, b"key", Level.ALL, 0, FLAG_METADATA])
        left_ms = reply.metadata[META_EXPIRE_MS] - before["t"]
        assert reply.payload == b"value"
        assert (reply.metadata[META_EXPIRE_MS] == 0) if ttl_ms == 0 else abs(left_ms - ttl_ms) < 5_000
        assert reply.metadata[META_CREATED_MS] == before["b"]


def test_a_touch_of_a_missing_key_is_not_applied() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", [TOUCH, b"key", 1_000, Level.QUORUM]).applied is False
    assert cluster.holders(b"key") == []


def test_increments_on_both_sides_of_a_network_partition_are_counted() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", [INCREMENT, b"key", 10, Level.ALL])[0] == NUMBER
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    for _ in range(5):
        cluster.ask("n1", [INCREMENT, b"key", 1, Level.ONE, 50])
        cluster.ask("n2", [INCREMENT, b"key", 100, Level.QUORUM])
    cluster.heal()
    cluster.run(10)
    reply = cluster.ask("n3", [GET, b"key", Level.ALL])
    assert msgpack.unpackb(reply.payload) == 515


def test_an_increment_of_text_is_refused_and_changes_nothing() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"text"))
    reply = cluster.ask("n1", [INCREMENT, b"key", 1, Level.QUORUM])
    assert (reply[0], reply.code) == (ERROR, WrongType.code)
    assert _read(cluster, "n2", b"key") == b"text"


def test_a_retried_delete_under_one_operation_id_is_applied_once() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"1"))
    delete = [DELETE, b"key", Level.QUORUM, 0, 0, 0, None, b"operation"]
    assert cluster.ask("n1", list(delete))[0] == DONE
    record = cluster.record("n1", b"key")
    assert cluster.ask("n1", list(delete))[0] == DONE
    assert cluster.record("n1", b"key") == record


@pytest.mark.parametrize("level", [Level.QUORUM, Level.ALL], ids=["direct", "in a turn"])
def test_only_the_delete_that_found_the_value_answers_true_when_retried(level: Level) -> None:
    cluster = FakeCluster(3)
    first = cluster.owners(b"key")[0]
    cluster.ask(first, _set(b"key", b"token"))
    deletes = [[DELETE, b"key", int(level), 0, 0, 0, None, caller] for caller in (b"winner", b"loser") * 2]
    assert [cluster.ask(first, delete)[2] for delete in deletes] == [True, False, True, False]


def test_an_isolated_replica_does_not_touch_so_replaced_values_stay_deleted() -> None:
    """The old value must not outlive its successor, which expires without a tombstone."""
    cluster = FakeCluster(3)
    assert cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL, ttl_ms=3_000))[0] == DONE
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    assert cluster.ask("n1", set_message(b"key", b"new", level=Level.QUORUM, timeout_ms=100, ttl_ms=4_000))[0] == DONE
    for level in (Level.ONE, Level.QUORUM, Level.STRICT_QUORUM):
        reply = cluster.ask("n3", [TOUCH, b"key", 60_000, level, 300], 0.4)
        assert reply[0] == ERROR
    cluster.run(6.0)
    cluster.heal()
    assert [_read(cluster, name, b"key") for name in cluster.nodes] == [None] * 3
    cluster.run(10.0)
    assert [_read(cluster, name, b"key") for name in cluster.nodes] == [None] * 3


def test_a_touch_of_what_was_overwritten_and_evicted_during_its_read_renews_nothing() -> None:
    cluster = FakeCluster(3)
    first = cluster.owners(b"key")[0]
    cluster.ask(first, set_message(b"key", b"old", level=Level.ALL, timeout_ms=500, ttl_ms=3_000))
    cluster.ask(first, [TOUCH, b"key", 4_000])  # marks the version, so that the next touch reads only once
    cluster.ask(first, [TOUCH, b"key", 60_000], 0.0)
    cluster._turn(
        first,
        [(CLIENT + 1, [set_message(b"key", b"new", rid=1, level=int(Level.ONE), timeout_ms=500, ttl_ms=3_000)])],
        [],
    )
    assert cluster.nodes[first].engine.evictor.evict_one()
    cluster.run(0.2)
    touched = cluster.replies[cluster.next_rid - 1]
    assert touched == [[DONE, cluster.next_rid - 1, False]]


def test_a_touch_to_the_current_ttl_keeps_the_version() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", _set(b"key", b"value"))
    before = cluster.record("n2", b"key")
    assert cluster.ask("n2", [TOUCH, b"key", 0, Level.QUORUM]).applied is True
    assert make_context(cluster.record("n2", b"key"), 0) == make_context(before, 0)


@pytest.mark.parametrize("count", [3, 300])
def test_a_touch_of_a_collection_to_its_current_ttl_is_applied(count: int) -> None:
    cluster = FakeCluster(3)
    add = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")
    cluster.ask("n1", [CALL, b"key", add, [[b"%d" % number for number in range(count)]]])
    before = cluster.record("n2", b"key")
    assert cluster.ask("n1", [TOUCH, b"key", 0, Level.ALL])[::2] == [DONE, True]
    assert decode_collection(cluster.record("n2", b"key")).pages.digest == decode_collection(before).pages.digest


def test_a_delete_and_its_retry_succeed_without_room_for_a_tombstone() -> None:
    storage = StorageSettings(limit_bytes=16 << 20, tombstone_share=0.000001)
    cluster = FakeCluster(3, attrs.evolve(Config(), storage=storage))
    cluster.ask("n1", _set(b"key", b"value"))
    message = [DELETE, b"key", Level.QUORUM, 300, 0, 0, None, b"operation"]
    for _ in range(2):
        reply = cluster.ask("n1", list(message))
        assert reply[0] == DONE
        assert [_read(cluster, name, b"key") for name in cluster.nodes] == [None] * 3


def test_a_fallback_whose_owner_returned_during_its_read_writes_nothing() -> None:
    cluster = FakeCluster(6)
    owners = cluster.owners(b"key")
    others = sorted(set(cluster.nodes) - set(owners))
    for name in others:
        for owner in owners:
            cluster.cut_link(name, owner)
    assert cluster.ask(others[0], _set(b"key", b"old"))[0] == DONE
    cluster.paused = set(others[1:])
    cluster.ask(others[0], set_message(b"key", b"new", level=Level.ONE, condition=WriteCondition.IF_PRESENT), 0.05)
    rid = cluster.next_rid - 1
    cluster.heal()
    cluster.paused = set()
    cluster.run(2.0)
    (reply,) = cluster.replies[rid]
    assert (reply[0], reply.code) == (ERROR, NotReady.code)
    assert all("" not in node.hints.targets() for node in cluster.nodes.values())


def test_a_fallback_that_read_a_value_elsewhere_deletes_that_value() -> None:
    cluster = FakeCluster(6)
    owners = cluster.owners(b"key")
    first, second, third = sorted(set(cluster.nodes) - set(owners))
    for name in (first, second, third):
        for owner in owners:
            cluster.cut_link(name, owner)
    cluster.cut_link(first, second)
    cluster.cut_link(first, third)
    assert cluster.ask(second, _set(b"key", b"value"))[0] == DONE
    cluster.heal()
    for name in (first, second, third):
        for owner in owners:
            cluster.cut_link(name, owner)
    cluster.run(0.1)
    assert cluster.nodes[first].hints.of_key(b"key") == []
    for name in (second, third):
        assert cluster.ask(name, [GET, b"key", Level.ONE]).payload == b"value"
    receipt = cluster.ask(first, [GET, b"key", Level.QUORUM, 0, FLAG_RECEIPT]).metadata[META_RECEIPT]
    assert sorted(receipt["answered"]) == [second, third], "the hint that was minted over is an answer too"
    assert cluster.ask(first, [DELETE, b"key", Level.QUORUM])[:3:2] == [DONE, True]
    assert _read(cluster, second, b"key") is None
    cluster.heal()
    cluster.run(10.0)
    assert [_read(cluster, name, b"key") for name in cluster.nodes] == [None] * 6


def test_a_strict_delete_at_a_replica_that_is_behind_deletes_what_a_quorum_holds() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.STRICT_QUORUM))
    cluster.cut_link("n1", "n3")
    assert cluster.ask("n1", set_message(b"key", b"new", level=Level.STRICT_QUORUM))[0] == DONE
    assert cluster.ask("n3", [DELETE, b"key", Level.STRICT_QUORUM])[0] == DONE
    reply = cluster.ask("n2", [GET, b"key", Level.STRICT_QUORUM])
    assert (reply[0], reply.reason) == (MISS, MissReason.DELETED)


def test_a_delete_that_finds_the_key_evicted_wins_over_the_value_that_another_owner_still_holds() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    for name in ("n1", "n2"):
        while cluster.record(name, b"key") is not None:
            cluster.nodes[name].engine.evictor.evict_one()
    cluster.cut_link("n1", "n3")
    assert cluster.ask("n1", [DELETE, b"key", Level.QUORUM])[0] == DONE
    cluster.heal()
    cluster.run(10)
    for name in cluster.nodes:
        assert cluster.ask(name, [GET, b"key", Level.STRICT_QUORUM])[0] == MISS


@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM])
@pytest.mark.parametrize("first", ["n1", "n3"])
def test_a_value_that_a_quorum_had_evicted_before_it_was_set_again_does_not_survive_the_delete(
    level: Level, first: str
) -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask(first, set_message(b"key", b"old", level=Level.ALL))
    for name in ("n1", "n2"):
        while cluster.record(name, b"key") is not None:
            cluster.nodes[name].engine.evictor.evict_one()
    cluster.ask("n1", set_message(b"key", b"new", level=level))
    assert cluster.ask("n1", [DELETE, b"key", level])[0] == DONE
    assert [cluster.ask(name, [GET, b"key", level])[0] for name in cluster.nodes] == [MISS] * 3
    assert cluster.ask("n2", set_message(b"key", b"newest", level=level))[0] == DONE
    assert [cluster.ask(name, [GET, b"key", level]).payload for name in cluster.nodes] == [b"newest"] * 3


@pytest.mark.parametrize(
    "message",
    [[INCREMENT, b"key", 1], [DELETE, b"key"], [BATCH, [[INCREMENT, b"key", 1]]]],
    ids=["increment", "delete", "batch"],
)
def test_an_update_counts_as_one_use_of_its_key(message: list[object]) -> None:
    cluster = FakeCluster(1, copies=1)
    cluster.ask("n1", [INCREMENT, b"key", 1])
    before = cluster.nodes["n1"].statistics()["storage_hits"]
    assert cluster.ask("n1", list(message))[0] != ERROR
    assert cluster.nodes["n1"].statistics()["storage_hits"] == before + 1
