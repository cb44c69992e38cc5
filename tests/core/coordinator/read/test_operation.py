"""General reads: differing versions, evictions, incomplete replicas, timeouts and monotonic reads."""

import pytest

from dynacache.common.placement.partitions import key_hash
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_PRECAUTION,
    FLAG_RECEIPT,
    FLAG_SIBLINGS,
    GET,
    MISS,
    SET,
    VALUE,
)
from dynacache.common.wire.metadata import (
    META_CONTEXT,
    META_CREATED_MS,
    META_EXPIRE_MS,
    META_RECEIPT,
    META_SIBLINGS,
    META_UPDATED_MS,
)
from dynacache.core.coordinator.read.batch import ReadBatch
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.node import Node
from dynacache.errors import NotEnoughReplicas, TimedOut
from dynacache.types import Level, MissReason
from tests import fake_cluster
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _write_at(cluster: FakeCluster, name: str, key: bytes, value: bytes) -> None:
    """Write a version to one node only, by isolating it and discarding its hints."""
    others = [other for other in cluster.nodes if other != name]
    for other in others:
        cluster.cut_link(name, other)
    assert cluster.ask(name, set_message(key, value, level=Level.ONE, timeout_ms=50))[0] == DONE
    hints = cluster.nodes[name].hints
    for target, hinted, _ in list(hints.items()):
        hints.remove(target, hinted)
    cluster.heal()
    cluster.run(0.05)


def test_a_quorum_read_returns_the_newest_and_repairs_the_older_before_it_answers() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n2", b"key", b"new")
    assert cluster.ask("n2", [GET, b"key", Level.QUORUM]).payload == b"new"
    newest = [name for name in cluster.nodes if cluster.ask(name, [GET, b"key", Level.ONE]).payload == b"new"]
    assert len(newest) >= 2, "a write quorum holds what a quorum read returned"


def test_quorum_reads_are_monotonic() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n2", b"key", b"new")
    seen = [cluster.ask(name, [GET, b"key", Level.QUORUM]).payload for name in ("n2", "n1", "n3", "n1", "n3")]
    assert seen == [b"new"] * 5


def test_concurrent_writes_are_siblings_with_one_winner_everywhere() -> None:
    cluster = FakeCluster(3)
    _write_at(cluster, "n1", b"key", b"first")
    _write_at(cluster, "n2", b"key", b"second")
    replies = [cluster.ask(name, [GET, b"key", Level.ALL, 0, FLAG_SIBLINGS]) for name in cluster.nodes]
    assert {reply.payload for reply in replies} == {b"second"}
    assert all([each[1] for each in reply.metadata[META_SIBLINGS]] == [b"first"] for reply in replies)
    assert [node.counters.conflicts_seen for node in cluster.nodes.values()] == [1, 1, 1]


def test_a_fallback_alone_answers_no_strict_read() -> None:
    cluster = FakeCluster(3, copies=1)
    placement = cluster.nodes["n1"].members.placement
    owner, fallback, third = placement.preference(key_hash(b"key") >> placement.shift)
    cluster.cut_link(owner, fallback)
    cluster.cut_link(owner, third)
    assert cluster.ask(fallback, set_message(b"key", b"hinted", level=Level.QUORUM))[0] == DONE
    assert cluster.ask(owner, set_message(b"key", b"newer", level=Level.STRICT_QUORUM))[0] == DONE
    assert cluster.ask(fallback, [GET, b"key", Level.QUORUM]).payload == b"hinted"
    for level in (Level.STRICT_QUORUM, Level.ALL):
        assert cluster.ask(fallback, [GET, b"key", level]).code == NotEnoughReplicas.code


def test_with_one_replica_a_strict_read_during_a_join_waits_until_the_new_owner_holds_it_too() -> None:
    cluster = FakeCluster(3, copies=1, repair=False)
    cluster.join("n4")
    cluster.run(0.2)
    cluster.set_state("n4", MemberState.JOINING)
    placement = cluster.nodes["n1"].members.placement
    key = next(key for key in (b"key %d" % n for n in range(99)) if placement.new(cluster.partition(key)) == ("n4",))
    (old,) = placement.owners(cluster.partition(key))
    cluster.paused = {"n4"}
    assert (
        cluster.ask(old, set_message(key, b"value", level=Level.STRICT_QUORUM, timeout_ms=300), 0.4).code
        == TimedOut.code
    )
    assert cluster.ask(old, [GET, key, Level.STRICT_QUORUM, 300], 0.4)[0] == ERROR
    cluster.paused = set()
    cluster.run(2.0)
    assert cluster.ask(old, [GET, key, Level.STRICT_QUORUM, 300], 0.4).payload == b"value"
    assert cluster.record("n4", key) is not None


def test_a_miss_at_one_needs_two_answers() -> None:
    cluster = FakeCluster(3)
    _write_at(cluster, "n2", b"key", b"value")
    _write_at(cluster, "n3", b"key", b"value")
    assert cluster.ask("n1", [GET, b"key", Level.ONE])[0] == VALUE
    assert cluster.ask("n1", [GET, b"nothing", Level.ONE])[:3][2] == MissReason.NEVER_WRITTEN


def test_a_delete_is_a_miss_with_its_reason() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    assert cluster.ask("n1", [DELETE, b"key", Level.QUORUM]).applied is True
    for level in (Level.ONE, Level.QUORUM, Level.ALL):
        assert cluster.ask("n1", [GET, b"key", level]).reason == MissReason.DELETED


def test_an_expired_value_is_gone_at_the_same_instant_everywhere() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL, ttl_ms=5_000))
    cluster.run(4.0)
    assert all(cluster.ask(name, [GET, b"key", Level.QUORUM], 0.01)[0] == VALUE for name in cluster.nodes)
    cluster.run(1.0)
    assert all(cluster.ask(name, [GET, b"key", Level.QUORUM])[0] == MISS for name in cluster.nodes)


def test_a_key_that_one_owner_evicted_is_read_from_the_others_and_restored() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    _evict(cluster, "n1", b"key")
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM]).payload == b"value"
    assert "n1" in cluster.holders(b"key")


def test_a_version_older_than_an_evicted_one_is_not_returned() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n1", b"key", b"new")
    _evict(cluster, "n1", b"key")
    reply = cluster.ask("n1", [GET, b"key", Level.QUORUM])
    assert (reply[0], reply.reason) == (MISS, MissReason.EVICTED)


def test_a_fully_evicted_key_misses_with_reason_evicted() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    for name in cluster.nodes:
        _evict(cluster, name, b"key")
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM]).reason == MissReason.EVICTED


def test_a_warming_node_answers_unknown_and_is_repaired_by_reads() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(0.1)
    assert len(cluster.nodes["n3"].engine.warming) == 1024
    assert cluster.ask("n3", [GET, b"key", Level.QUORUM]).payload == b"value"
    assert "n3" in cluster.holders(b"key")
    assert cluster.ask("n3", [GET, b"nothing", Level.QUORUM]).reason == MissReason.NEVER_WRITTEN, "two others know"


@pytest.mark.parametrize("level", [Level.STRICT_QUORUM, Level.ALL])
def test_a_failed_read_still_repairs_a_restarted_node(level: int) -> None:
    """Nothing else would send the value to such a node."""
    cluster = FakeCluster(2, repair=False)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.kill("n2")
    cluster.restart("n2")
    cluster.run(2.0)
    assert cluster.record("n2", b"key") is None
    assert cluster.ask("n1", [GET, b"key", level]).code == NotEnoughReplicas.code
    assert cluster.record("n2", b"key") is not None
    assert cluster.ask("n1", [GET, b"key", level]).code == NotEnoughReplicas.code, "it is data, but does not count"
    cluster.nodes["n2"].engine.warming.clear()
    assert cluster.ask("n1", [GET, b"key", level]).payload == b"value"


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_a_warming_replicas_value_is_returned_but_does_not_count(asked: str) -> None:
    cluster = FakeCluster(2, repair=False)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.nodes["n2"].engine.warming.update(range(1024))
    reply = cluster.ask(asked, [GET, b"key", Level.QUORUM, 0, FLAG_RECEIPT])
    assert reply.payload == b"value"
    assert reply.metadata[META_RECEIPT]["degraded"] is True
    assert cluster.ask(asked, [GET, b"key", Level.QUORUM]).payload == b"value"
    assert cluster.ask(asked, [GET, b"key", Level.STRICT_QUORUM]).code == NotEnoughReplicas.code
    assert cluster.ask(asked, [GET, b"key", Level.ONE]).payload == b"value"


def test_a_warming_replicas_newer_value_is_merged_and_spread() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n3", b"key", b"new")
    cluster.nodes["n3"].engine.warming.update(range(1024))
    assert cluster.ask("n3", [GET, b"key", Level.STRICT_QUORUM]).payload == b"new"
    cluster.run(0.1)
    assert all((cluster.record(name, b"key") or b"").endswith(b"new") for name in cluster.nodes)


def _stale(cluster: FakeCluster, *names: str) -> None:
    """Mark replicas as stale, with all earlier writes too old to be trusted."""
    cluster.run(3.0)
    for name in names:
        cluster.nodes[name].engine.stale.update(range(1024))
    for node in cluster.nodes.values():
        node.local.stale_after_ms = 2_000


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL])
@pytest.mark.parametrize("asked", ["n1", "n3"])
def test_a_stale_replica_does_not_resurrect_a_key_whose_tombstone_was_reaped(level: int, asked: str) -> None:
    cluster = FakeCluster(3, repair=False)
    _write_at(cluster, "n3", b"key", b"zombie")
    _stale(cluster, "n3")
    reply = cluster.ask(asked, [GET, b"key", level, 300], 0.5)
    assert reply[0] == (ERROR if level == Level.ALL else MISS)
    assert cluster.holders(b"key") == ["n3"]


def test_a_stale_replicas_recent_writes_are_trusted() -> None:
    cluster = FakeCluster(3, repair=False)
    _stale(cluster, "n3")
    _write_at(cluster, "n3", b"key", b"young")
    assert cluster.ask("n1", [GET, b"key", Level.ALL]).code == NotEnoughReplicas.code
    cluster.run(0.1)
    assert cluster.ask("n1", [GET, b"key", Level.STRICT_QUORUM]).payload == b"young"


def test_a_read_of_only_stale_replicas_returns_their_value_and_says_so() -> None:
    cluster = FakeCluster(3, repair=False)
    _write_at(cluster, "n3", b"key", b"value")
    _stale(cluster, "n1", "n2", "n3")
    reply = cluster.ask("n1", [GET, b"key", Level.QUORUM, 0, FLAG_RECEIPT])
    assert (reply.payload, reply.metadata[META_RECEIPT]["degraded"]) == (b"value", True)
    assert cluster.holders(b"key") == ["n3"], "a value from only stale replicas is not used for repair"
    assert cluster.ask("n1", [GET, b"nothing", Level.QUORUM]).reason == MissReason.UNREPAIRED


def test_a_read_restarts_when_the_owners_change() -> None:
    cluster = FakeCluster(4)
    cluster.join("n5")
    cluster.run(0.2)
    keys = [b"key %d" % number for number in range(40)]
    for key in keys:
        assert cluster.ask("n1", set_message(key, b"value", level=Level.ALL), 0.01)[0] == DONE
    cluster.set_state("n5", MemberState.SETTLING, known_to=("n2", "n3", "n4", "n5"))
    replies = cluster.ask_many("n1", [[GET, key, Level.STRICT_QUORUM] for key in keys], 0.2)
    assert {reply[0] for reply in replies} == {VALUE}
    assert cluster.nodes["n1"].members.placement.in_transition


def test_a_miss_is_recorded_with_the_answer_of_each_replica() -> None:
    cluster = FakeCluster(3)
    node = cluster.nodes["n1"]
    cluster.ask("n1", [GET, b"nothing", Level.QUORUM])
    last_miss = node.turn.misses.last(b"nothing")
    assert last_miss is not None
    assert last_miss["reason"] == "never_written"
    assert sorted(last_miss["answers"].values()) == ["absent", "absent"]
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.ask("n1", [DELETE, b"key", Level.ALL])
    cluster.ask("n1", [GET, b"key", Level.ALL])
    last_miss = node.turn.misses.last(b"key")
    assert last_miss is not None
    assert (last_miss["reason"], last_miss["level"]) == ("deleted", "all")
    assert set(last_miss["answers"].values()) == {"deleted or expired"}


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_only_answers_of_incomplete_owners_are_a_miss_of_reason_unrepaired(level: int) -> None:
    cluster = _two_restarted()
    reply = cluster.ask("n2", [GET, b"nothing", level, 300], 0.5)
    assert (reply[0], reply.reason) == (MISS, MissReason.UNREPAIRED)


@pytest.mark.parametrize("level", [Level.STRICT_QUORUM, Level.ALL])
def test_only_unknown_answers_are_an_error_at_higher_levels(level: int) -> None:
    cluster = _two_restarted()
    reply = cluster.ask("n2", [GET, b"nothing", level, 300], 0.5)
    assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)


def test_a_silent_replica_is_hedged_within_milliseconds() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.paused = {"n2"}
    for _ in range(4):
        assert cluster.ask("n1", [GET, b"key", Level.QUORUM], 0.05)[0] == VALUE
    assert cluster.nodes["n1"].counters.hedged_reads > 0


def test_a_read_asks_another_replica_as_soon_as_its_connection_is_lost() -> None:
    cluster = FakeCluster(3, delay_s=0.001)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.paused = {"n2"}
    cluster.nodes["n1"].read_batcher.hedges_left = 0.0
    cluster.ask_many("n1", [[GET, b"key", Level.QUORUM] for _ in range(4)], 0.01)
    cluster.cut_link("n1", "n2")
    cluster.run(0.02)
    assert all(cluster.replies[rid][0][0] == VALUE for rid in sorted(cluster.replies)[-4:])


def test_metadata_and_receipt_describe_the_read() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL, ttl_ms=60_000))
    flags = FLAG_METADATA | FLAG_RECEIPT | FLAG_NO_PAYLOAD
    _, _, _, payload, metadata = cluster.ask("n1", [GET, b"key", Level.QUORUM, 0, flags])
    assert payload == b""
    assert metadata[META_EXPIRE_MS] - metadata[META_UPDATED_MS] == 60_000
    assert metadata[META_CREATED_MS] <= metadata[META_UPDATED_MS]
    assert len(metadata[META_RECEIPT]["answered"]) >= 2
    assert metadata[META_RECEIPT]["coordinator"] == "n1"
    assert (metadata[META_RECEIPT]["degraded"], metadata[META_RECEIPT]["unrepaired"]) == (False, False)


def test_a_quorum_read_with_one_answer_fails_unless_it_is_a_precaution() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    for name in ("n2", "n3"):
        cluster.kill(name)
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM]).code == NotEnoughReplicas.code
    reply = cluster.ask("n1", [GET, b"key", Level.QUORUM, 0, FLAG_RECEIPT | FLAG_PRECAUTION])
    assert (reply.payload, reply.metadata[META_RECEIPT]["degraded"]) == (b"value", True)


def test_a_read_asks_all_owners_if_the_client_has_seen_a_newer_version() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n3", b"key", b"new")
    context = cluster.ask("n3", [GET, b"key", Level.ONE, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM, 0, 0, context]).payload == b"new"


def _two_restarted() -> FakeCluster:
    """Return a cluster in which too few replicas are complete to show that a key was never written."""
    cluster = FakeCluster(3)
    for name in ("n2", "n3"):
        cluster.kill(name)
        cluster.restart(name)
    cluster.run(0.1)
    cluster.cut_link("n1", "n2")
    cluster.run(0.01)
    return cluster


def _evict(cluster: FakeCluster, name: str, key: bytes) -> None:
    """Evict one key from one node."""
    engine = cluster.nodes[name].engine
    limit_bytes = engine.statistics().limit_bytes
    engine.store.set_limit(engine.store.usage().total_bytes - 1)
    engine.cleanup.collect(engine.store.now_ms)
    engine.store.set_limit(limit_bytes)
    assert name not in cluster.holders(key)


def test_a_miss_without_enough_answers_is_unknown() -> None:
    cluster = FakeCluster(3)
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    assert cluster.ask("n1", [GET, b"key", Level.ONE, 200], 0.3)[:3:2] == [MISS, MissReason.UNKNOWN]
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM, 200], 0.3).code == NotEnoughReplicas.code


def test_an_answer_that_comes_during_a_blocking_repair_does_not_change_the_reply() -> None:
    """n1 repairs n3 to what n1 and n3 had; n2's newer version is for the next read."""
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    _write_at(cluster, "n1", b"key", b"new")
    node = cluster.nodes["n1"]
    cluster.paused = {"n2", "n3"}
    cluster.ask("n1", [GET, b"key", Level.STRICT_QUORUM, 1_000, FLAG_METADATA], 0.0)
    (batch,) = [each for each in node.in_flight.pending.values() if isinstance(each, ReadBatch)]
    (operation,) = batch.items
    assert isinstance(operation, ReadOperation)
    operation.repairing = True
    before = operation.merged
    operation.answered(batch.target, None)
    assert operation.merged == before
    assert not operation.done
    operation.repaired(True)
    assert cluster.nodes["n1"].turn.effects.sends, "the repair's end answers"


@pytest.mark.slow
@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("loading_s", [0.0, 60.0])
def test_a_restarted_node_reports_no_miss_before_it_could_have_reached_its_peers(level, loading_s, monkeypatch):
    cluster = FakeCluster()

    def slow_node(*arguments):
        node = Node(*arguments)
        cluster.now_s += loading_s
        return node

    monkeypatch.setattr(fake_cluster, "Node", slow_node)
    cluster.ask("n1", [SET, b"k", 1, b"v"])
    cluster.kill("n1")
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    cluster.restart("n1")
    assert "still connecting" in cluster.ask("n1", [GET, b"k", level], wait_s=1.0)[3]
    cluster.run(5)
    assert cluster.ask("n1", [GET, b"k", Level.ONE])[0] == MISS
    cluster.heal()
    cluster.run(0.1)
    assert cluster.ask("n1", [GET, b"k", level])[3] == b"v"
