"""Hints are delivered once and within the rate limit, and are offered to all owners before they expire."""

import attrs
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import CALL, DONE, INVALIDATE, RESULT, WRITE
from dynacache.config import Config, CoordinationConfig, HintConfig, StorageSettings
from dynacache.core.repair.hints.store import HINT_OVERHEAD_BYTES
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


def _with_hints(config: Config | None = None, count: int = 20) -> tuple[FakeCluster, int]:
    """A cluster of three in which n3 missed ``count`` writes."""
    cluster = FakeCluster(3, config or Config(), repair=False)
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    for index in range(count):
        assert (
            cluster.ask("n1", set_message(b"key %d" % index, b"value", level=Level.QUORUM, timeout_ms=100), 0.15)[0]
            == DONE
        )
    assert cluster.nodes["n1"].hints.counts() == {"n3": count}
    return cluster, count


def test_hints_wait_until_the_target_has_settled() -> None:
    cluster, count = _with_hints()
    cluster.heal()
    cluster.run(4.5)
    assert cluster.nodes["n1"].hints.counts() == {"n3": count}
    cluster.run(2.0)
    assert cluster.nodes["n1"].hints.counts() == {}
    assert all(cluster.record("n3", b"key %d" % index) for index in range(count))


def test_a_large_hint_waits_for_its_working_memory():
    cluster, _ = _with_hints(count=1)
    node = cluster.nodes["n1"]
    cluster.ask("n1", set_message(b"key 0", bytes(1_000_000), level=Level.QUORUM, timeout_ms=100), 0.15)
    ((target, key, hint),) = node.hints.items()
    node.hints.add(target, hint.partition, key, hint.record, node.turn.now_ms, counted=True)
    claims = []
    node.replay.has_room_to_send = claims.append
    cluster.heal()
    cluster.run(7.0)
    assert node.hints.counts() == {"n3": 1}
    assert min(claims) > 1_000_000
    node.replay.has_room_to_send = node.workspace.has_room_to_send
    cluster.run(1.0)
    assert cluster.record("n3", key).endswith(bytes(1_000_000))


def test_an_owners_hint_holds_only_the_key_and_delivers_the_current_record():
    cluster, _ = _with_hints(count=1)
    node = cluster.nodes["n1"]
    assert cluster.ask("n1", set_message(b"key 0", bytes(10_000), level=Level.QUORUM, timeout_ms=100), 0.15)[0] == DONE
    assert node.hints.total_bytes == len(b"key 0") + HINT_OVERHEAD_BYTES
    cluster.heal()
    cluster.run(6.0)
    assert _ends(cluster, "n1") == {"delivered": 1}
    assert cluster.record("n3", b"key 0").endswith(bytes(10_000))


@pytest.mark.parametrize(("counted", "end"), [(False, "expired"), (True, "delivered")])
def test_only_a_counted_hint_outlasts_the_eviction_of_its_record(counted, end):
    cluster, _ = _with_hints(count=1)
    node = cluster.nodes["n1"]
    ((target, key, hint),) = node.hints.items()
    if counted:
        node.hints.add(target, hint.partition, key, hint.record, node.turn.now_ms, counted=True)
    assert node.engine.evictor.evict_one()
    assert node.hints.total_bytes == node.hints.recount_bytes()
    cluster.heal()
    cluster.run(6.0)
    assert _ends(cluster, "n1") == {end: 1}


def test_replay_keeps_to_its_rate() -> None:
    hints = HintConfig(replay_bytes_per_s=1_000, replay_batch_count=5)
    cluster, count = _with_hints(attrs.evolve(Config(), hints=hints))
    cluster.heal()
    cluster.run(5.3)
    assert 0 < cluster.nodes["n1"].counters.hints_delivered < count
    cluster.run(5.0)
    assert cluster.nodes["n1"].hints.counts() == {}


def test_a_hint_that_changed_in_flight_stays() -> None:
    cluster, _ = _with_hints(count=1)
    store = cluster.nodes["n1"].hints
    ((_, key, hint),) = list(store.items())
    assert not store.delivered("n3", key, b"an older record")
    assert store.delivered("n3", key, hint.record)


def _ends(cluster: FakeCluster, name: str) -> dict[str, int]:
    """Return the number of removed hints by outcome."""
    counters = cluster.nodes[name].counters.snapshot()
    reasons = ("delivered", "offered", "superseded", "expired", "lost")
    return {reason: counters[f"hints_{reason}"] for reason in reasons if counters[f"hints_{reason}"]}


def test_a_hint_is_offered_to_the_live_owners_before_it_expires() -> None:
    hints = HintConfig(lifetime_ms=4_000)
    cluster, _ = _with_hints(attrs.evolve(Config(), hints=hints), count=2)
    cluster.run(2.0)
    assert cluster.nodes["n1"].hints.counts() == {"n3": 2}
    cluster.run(1.5)
    assert cluster.nodes["n1"].hints.counts() == {}
    assert _ends(cluster, "n1") == {"offered": 2}, "two of three owners hold it"


def test_hints_for_a_former_owner_go_to_the_current_owners() -> None:
    cluster = FakeCluster(5, repair=False)
    key = next(key for key in (b"key %d" % number for number in range(100)) if "n1" not in cluster.owners(key))
    owners = cluster.owners(key)
    away = owners[-1]
    fallback = "n1"
    node = cluster.nodes[fallback]
    cluster.ask(owners[0], set_message(key, b"value", level=Level.ALL))
    record = cluster.record(away, key)
    assert record is not None
    cluster.kill(away)
    for name in owners[:-1]:
        cluster.nodes[name].engine.store.remove(cluster.partition(key), key)
    node.hints.add(away, cluster.partition(key), key, record, node.turn.now_ms, counted=True)
    cluster.set_state(away, MemberState.REMOVED)
    cluster.run(1.0)
    assert node.hints.counts() == {}
    assert _ends(cluster, fallback) == {"offered": 1}
    assert set(cluster.holders(key)) >= set(cluster.owners(key)) - {fallback}


def test_a_hint_stored_after_a_ring_change_is_checked_too() -> None:
    cluster, _ = _with_hints(attrs.evolve(Config(), coordination=CoordinationConfig(longest_timeout_ms=5_000)), count=1)
    replay, store = cluster.nodes["n1"].replay, cluster.nodes["n1"].hints
    ((_, key, hint),) = list(store.items())
    replay.table_changed()
    cluster.run(1.0)
    assert store.add("gone", hint.partition, key, hint.record, cluster.nodes["n1"].turn.now_ms, counted=False)
    cluster.run(3.0)
    assert "gone" in store.counts()
    cluster.run(3.0)
    assert "gone" not in store.counts(), "it waited for the last quarter of its lifetime"


def test_a_new_owner_merges_the_hints_it_held_for_others() -> None:
    cluster = FakeCluster(4, repair=False)
    cluster.join("n5")
    cluster.run(0.2)
    node = cluster.nodes["n5"]
    key = b"key"
    cluster.ask("n1", set_message(key, b"value", level=Level.ALL))
    record = next(cluster.record(name, key) for name in cluster.holders(key))
    assert record is not None
    keys = [b"key %d" % number for number in range(50)]
    for each in keys:
        partition = cluster.partition(each)
        target = cluster.owners(each)[0]
        node.hints.add(target, partition, each, packed.strip_local(record), node.turn.now_ms, counted=True)
    cluster.set_state("n5", MemberState.JOINING)
    cluster.run(0.3)
    mine = [each for each in keys if "n5" in node.members.placement.write_owners(cluster.partition(each))]
    assert mine
    assert all(cluster.record("n5", each) is not None for each in mine)


def test_a_hint_whose_value_has_expired_is_dropped_unsent() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    assert (
        cluster.ask("n1", set_message(b"key", b"value", level=Level.QUORUM, timeout_ms=100, ttl_ms=1_000), 0.3)[0]
        == DONE
    )
    cluster.run(2.0)
    cluster.heal()
    cluster.run(8.0)
    assert _ends(cluster, "n1") == {"expired": 1}
    assert "n3" not in cluster.holders(b"key")


def test_an_overwritten_hint_is_counted_as_superseded() -> None:
    cluster, _ = _with_hints(count=1)
    node = cluster.nodes["n1"]
    key, partition = b"key 0", cluster.partition(b"key 0")
    ((_, _, hint),) = list(node.hints.items())
    node.hints.add("n3", partition, key, hint.record, node.turn.now_ms, counted=True)
    time = packed.HEADER.unpack_from(hint.record)[5] + 1
    node.engine.store.remove(partition, key)
    fingerprint = node.engine.store.fingerprint(key)
    node.engine.replica.witness_many(partition, [(fingerprint, 2, time, (node.turn.now_ms // 1000) + 10_000, True)])
    cluster.heal()
    cluster.run(6.0)
    assert _ends(cluster, "n1") == {"superseded": 1}


def _with_a_change_of_a_collection() -> tuple[FakeCluster, str]:
    """Return a cluster, and the node that holds a set delta as a hint for an owner of ``key``."""
    cluster = FakeCluster(4, repair=False)
    away, coordinator, _ = cluster.owners(b"key")
    (keeper,) = set(cluster.nodes) - set(cluster.owners(b"key"))
    add = [CALL, b"key", NUMBERS["set.add"]]
    assert cluster.ask(coordinator, [*add, [[b"a"]], Level.ALL, 500, 0, [b"tag"]])[0] == RESULT
    for name in set(cluster.nodes) - {away}:
        cluster.cut_link(away, name)
    assert cluster.ask(coordinator, [*add, [[b"b"]], Level.QUORUM, 500], 0.3)[0] == RESULT
    assert cluster.nodes[keeper].hints.counts() == {away: 1}
    return cluster, keeper


def test_a_delta_of_an_invalidated_collection_is_not_delivered() -> None:
    cluster, keeper = _with_a_change_of_a_collection()
    assert cluster.ask(keeper, [INVALIDATE, 116, b"", b"tag"], 1.0)[0] == DONE
    cluster.heal()
    cluster.run(7.0)
    assert _ends(cluster, keeper) == {"expired": 1}
    assert cluster.nodes[keeper].hints.counts() == {}


def test_a_delta_of_a_collection_that_no_owner_has_is_reported_as_lost() -> None:
    cluster, keeper = _with_a_change_of_a_collection()
    for name in cluster.owners(b"key"):
        cluster.nodes[name].engine.store.remove(cluster.partition(b"key"), b"key")
    cluster.heal()
    cluster.run(14.0)
    assert cluster.nodes[keeper].hints.counts() != {}, "somebody may still bring the whole"
    cluster.run(4.0)
    assert cluster.nodes[keeper].hints.counts() == {}
    assert _ends(cluster, keeper) == {"lost": 1}


def test_no_record_is_sent_after_the_grace_period() -> None:
    """A holder that was suspended wakes with hints whose tombstones may have been reaped meanwhile."""
    hints = HintConfig(lifetime_ms=4_000)
    cluster, count = _with_hints(attrs.evolve(Config(), hints=hints))
    store = cluster.nodes["n1"].hints
    for target, key, hint in list(store.items()):
        store.remove(target, key)
        store.add(
            target,
            hint.partition,
            key,
            hint.record,
            hint.stored_ms,
            counted=True,
            age_ms=Config().storage.gc_grace_max_ms,
        )
    cluster.heal()
    cluster.seen.clear()
    cluster.run(8.0)
    assert _ends(cluster, "n1") == {"lost": count}
    assert not any(content[0] == WRITE and content.payload for source, _, _, content in cluster.seen if source == "n1")
    assert len(cluster.nodes["n1"].engine.dirty) == count, "repair visits these partitions first"


def test_the_hint_listing() -> None:
    cluster, count = _with_hints()
    node = cluster.nodes["n1"]
    (row,) = node.replay.listing()
    assert (row["target"], row["hints"], row["next_replay_s"]) == ("n3", count, None)
    assert row["bytes"] == node.hints.total_bytes
    cluster.heal()
    cluster.run(1.0)
    (row,) = node.replay.listing()
    assert 3.0 < row["next_replay_s"] < 4.1


def test_a_counted_hint_that_reaches_one_owner_ends_with_its_lifetime() -> None:
    config = attrs.evolve(Config(), hints=HintConfig(lifetime_ms=3_000))
    cluster = FakeCluster(5, config)
    owners = cluster.owners(b"key")
    (fallback, *_) = sorted(set(cluster.nodes) - set(owners))
    for owner in owners:
        for name in cluster.nodes:
            if name != owner:
                cluster.cut_link(owner, name)
    assert cluster.ask(fallback, set_message(b"key", b"value", level=Level.ONE, timeout_ms=100), 0.3)[0] == DONE
    cluster.run(8.0)
    assert cluster.nodes[fallback].hints.targets(), "no owner has the write"
    (target,) = cluster.nodes[fallback].hints.targets()
    cluster.heal()
    reachable = next(owner for owner in owners if owner != target)
    for owner in set(owners) - {reachable}:
        for name in set(cluster.nodes) - {owner}:
            cluster.cut_link(owner, name)
    cluster.run(2.0)
    assert cluster.holders(b"key") == [reachable]
    assert not cluster.nodes[fallback].hints.targets()
    assert {note.fields["reason"] for _, note in cluster.notes if note.event == "hint.lost"} == {"minority"}


def test_a_stopping_node_hands_its_hints_over_without_waiting() -> None:
    cluster, count = _with_hints()
    cluster.heal()
    cluster.run(0.1)
    cluster.stop("n1", 5.0)
    cluster.run(2.0)
    assert "n1" in cluster.stopped
    assert all(cluster.record("n3", b"key %d" % index) for index in range(count))


def test_a_final_offer_to_a_full_local_store_drops_the_hint_without_crashing() -> None:
    storage = StorageSettings(limit_bytes=16 << 20, eviction="noeviction")
    hints = HintConfig(lifetime_ms=3_000)
    cluster, count = _with_hints(attrs.evolve(Config(), hints=hints, storage=storage), 5)
    engine = cluster.nodes["n1"].engine
    for index in range(count):
        engine.store.remove(cluster.partition(b"key %d" % index), b"key %d" % index)
    engine.store.set_limit(1)
    cluster.run(5.0)
    assert cluster.nodes["n1"].hints.counts() == {}
    assert len(engine.dirty) == count


def test_hints_that_a_stop_cannot_hand_over_in_time_are_logged() -> None:
    cluster, count = _with_hints()
    cluster.heal()
    cluster.run(0.1)
    cluster.paused = {"n3"}
    cluster.stop("n1", 0.5)
    cluster.run(3.0)
    assert "n1" in cluster.stopped
    reported = [note.fields for name, note in cluster.notes if name == "n1" and note.event == "hints.left"]
    assert reported == [{"hints": count, "counted": 0}]
