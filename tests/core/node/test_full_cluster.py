"""A full cluster keeps serving: bookkeeping stays bounded, deletes succeed, and an older value never returns."""

from collections.abc import Iterable
from typing import Any

import pytest

from dynacache.common.wire.messages import COMMAND, DELETE, DONE, GET, MISS, REPORTED, SET, VALUE, WRITE
from dynacache.common.wire.peers import BELOW_WATERMARK
from dynacache.config import Config, StorageSettings
from dynacache.core.versioning.records.packed import RAW, strip_local
from dynacache.errors import OutOfMemory, ReplicasFull
from dynacache.types import Level
from tests.core.node.outages import drop_hints, isolate
from tests.fake_cluster import FakeCluster
from tests.messages import named, set_message

LIMIT_BYTES = 2_000_000
KEY = b"price"
TRACE_S = 10.0
"""Longer than an evicted tombstone is remembered by key."""


def small_cluster(**options: Any) -> FakeCluster:
    return FakeCluster(3, Config(storage=StorageSettings(limit_bytes=LIMIT_BYTES)), **options)


def ask_all(cluster: FakeCluster, messages: Iterable[list[Any]], wait_s: float = 0.05) -> list[Any]:
    listed = list(messages)
    batches = [listed[at : at + 200] for at in range(0, len(listed), 200)]
    return [reply for batch in batches for reply in cluster.ask_many("n1", batch, wait_s)]


def fill(cluster: FakeCluster) -> None:
    replies = ask_all(cluster, ([SET, b"page:%d" % number, RAW, bytes(1_000)] for number in range(2_000)))
    assert {reply[0] for reply in replies} == {DONE}
    assert all(node.engine.evicted for node in cluster.nodes.values())


def delete_absent_keys(cluster: FakeCluster, count: int = 6_000) -> None:
    replies = ask_all(cluster, ([DELETE, b"session:%d" % number] for number in range(count)))
    assert {reply[0] for reply in replies} == {DONE}


def assert_bounded(cluster: FakeCluster) -> None:
    for node in cluster.nodes.values():
        statistics = node.engine.statistics()
        assert statistics.usage == node.engine.store.recount()
        assert statistics.usage.total_bytes <= LIMIT_BYTES
        assert statistics.usage.tombstones_bytes <= statistics.tombstone_limit_bytes


@pytest.mark.slow
def test_expiry_frees_memory_in_a_cache_that_was_once_full() -> None:
    cluster = small_cluster()
    fill(cluster)
    pages = {name: node.engine.store.held()[0] for name, node in cluster.nodes.items()}
    tokens = (set_message(b"token:%d" % number, bytes(20), ttl_ms=300) for number in range(4_000))
    assert {reply[0] for reply in ask_all(cluster, tokens, wait_s=0.5)} == {DONE}
    cluster.run(3.0)
    assert_bounded(cluster)
    for name, node in cluster.nodes.items():
        assert node.engine.statistics().expiring == 0
        assert node.engine.store.held()[0] > 0.6 * pages[name], "expired keys pushed out the data"
    assert cluster.ask("n1", set_message(b"large", bytes(100_000), level=Level.ALL))[0] == DONE


@pytest.mark.slow
@pytest.mark.parametrize("is_node_down", [False, True])
def test_deletes_succeed_far_beyond_the_room_for_tombstones(is_node_down: bool) -> None:
    cluster = small_cluster()
    fill(cluster)
    assert cluster.ask("n1", set_message(KEY, b"outdated", level=Level.ALL))[0] == DONE
    if is_node_down:
        cluster.kill("n3")
    delete_absent_keys(cluster)
    assert cluster.ask("n1", [DELETE, KEY])[0] == DONE
    assert cluster.ask("n2", [GET, KEY])[0] == MISS
    assert_bounded(cluster)
    for node in cluster.nodes.values():
        statistics = node.engine.statistics()
        assert (statistics.tombstones_evicted > 2_000, statistics.refused) == (True, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("size", "is_node_down"), [(1_000, False), (1, True)])
def test_a_full_noeviction_namespace_loses_nothing_and_accepts_deletes_of_held_keys(
    size: int, is_node_down: bool
) -> None:
    cluster = small_cluster()
    cluster.run(3.0)
    options = {"name": "kept", "options": {"eviction": "noeviction"}}
    assert cluster.ask("n1", [COMMAND, "namespace_set", options])[0] == REPORTED
    keys = [b"\0\4kept%d" % number for number in range(16_000 if size == 1 else 1_500)]
    replies = ask_all(cluster, (set_message(key, bytes(size), level=Level.ALL) for key in keys))
    assert {reply.code for reply in replies if reply[0] != DONE} - {ReplicasFull.code} == {OutOfMemory.code}
    held = [key for key, reply in zip(keys, replies, strict=True) if reply[0] == DONE]
    if is_node_down:
        cluster.kill("n3")
    assert {reply[0] for reply in ask_all(cluster, ([GET, key] for key in held))} == {VALUE}
    assert {reply[0] for reply in ask_all(cluster, ([DELETE, key] for key in held))} == {DONE}
    assert {reply[0] for reply in ask_all(cluster, ([GET, key] for key in held))} == {MISS}
    for node in cluster.nodes.values():
        assert node.engine.evicted == 0
        assert node.engine.budget.used_bytes <= LIMIT_BYTES


# Watermarks.


def forgotten_delete(*, repair: bool) -> FakeCluster:
    """Return a cluster in which n3 missed a delete, and the others have evicted its tombstone and hints."""
    cluster = small_cluster(repair=repair)
    assert cluster.ask("n1", set_message(KEY, b"outdated", level=Level.ALL))[0] == DONE
    isolate(cluster, "n3")
    assert cluster.ask("n1", [DELETE, KEY])[0] == DONE
    drop_hints(cluster)
    partition = cluster.partition(KEY)
    for name in ("n1", "n2"):
        cluster.nodes[name].engine.absence.evict_tombstone(partition, KEY)
    cluster.run(TRACE_S)
    assert cluster.holders(KEY) == ["n3"]
    cluster.heal()
    return cluster


@pytest.mark.slow
def test_a_value_does_not_return_after_its_tombstone_was_pushed_out_by_other_deletes() -> None:
    cluster = small_cluster()
    assert cluster.ask("n1", set_message(KEY, b"outdated", level=Level.ALL))[0] == DONE
    isolate(cluster, "n3")
    assert cluster.ask("n1", [DELETE, KEY])[0] == DONE
    delete_absent_keys(cluster)
    drop_hints(cluster)
    assert cluster.holders(KEY) == ["n3"]
    cluster.heal()
    cluster.run(0.5)
    assert [cluster.ask(name, [GET, KEY, Level.QUORUM])[0] for name in ("n1", "n2", "n3")] == [MISS] * 3
    assert not {"n1", "n2"} & set(cluster.holders(KEY))


@pytest.mark.parametrize("asked", ["n1", "n3"])
@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM, Level.ALL])
def test_a_read_misses_when_only_a_minority_confirms_a_value_below_the_watermark(level: Level, asked: str) -> None:
    cluster = forgotten_delete(repair=False)
    cluster.run(3.0)
    assert cluster.ask(asked, [GET, KEY, level])[0] == MISS
    assert not {"n1", "n2"} & set(cluster.holders(KEY))


@pytest.mark.parametrize("asked", ["n1", "n2", "n3"])
def test_a_read_returns_a_value_that_a_quorum_holds_while_one_replica_abstains(asked: str) -> None:
    cluster = small_cluster(repair=False, pinned=True)
    assert cluster.ask("n1", set_message(KEY, b"current", level=Level.ALL))[0] == DONE
    cluster.nodes["n1"].engine.absence.evict(cluster.partition(KEY), KEY)
    cluster.run(TRACE_S)
    assert cluster.ask(asked, [GET, KEY, Level.QUORUM]).payload == b"current"


def test_a_replica_refuses_a_late_write_below_its_watermark_and_accepts_a_new_one() -> None:
    cluster = forgotten_delete(repair=False)
    cluster.run(3.0)
    late, node = cluster.record("n3", KEY), cluster.nodes["n1"]
    assert late is not None
    assert node.engine.absence.doubts(cluster.partition(KEY), KEY, late)
    write = [WRITE, 999_999, cluster.instant("n3").wall_ms << 16, node.cluster.digest, 1_000, None]
    inbound = cluster.inbound("n1", "n3")
    effects = node.handle(cluster.instant("n1"), [(inbound, [[*write, [KEY, strip_local(late)]]])])
    assert [named(answer).exceptions for answer in effects.sends[inbound]] == [[[0, BELOW_WATERMARK]]]
    assert cluster.holders(KEY) == ["n3"]
    assert cluster.ask("n3", set_message(KEY, b"new", level=Level.ALL))[0] == DONE
    assert cluster.ask("n1", [GET, KEY, Level.ALL]).payload == b"new"


def test_a_recently_evicted_tombstone_does_not_raise_the_watermark_over_writes_in_flight() -> None:
    cluster = small_cluster(repair=False)
    partition, engine = cluster.partition(KEY), cluster.nodes["n1"].engine
    assert cluster.ask("n1", set_message(KEY, b"outdated", level=Level.ALL))[0] == DONE
    earlier = cluster.record("n1", KEY)
    assert earlier is not None
    assert cluster.ask("n1", [DELETE, KEY, Level.ALL])[0] == DONE
    engine.absence.evict_tombstone(partition, KEY)
    assert not engine.absence.doubts(partition, b"other", earlier)
    assert cluster.nodes["n1"].local.not_superseded(partition, KEY, earlier) is None
    cluster.run(2 * TRACE_S)
    assert engine.absence.doubts(partition, b"other", earlier)


def test_anti_entropy_evicts_a_value_that_the_other_owners_cannot_confirm() -> None:
    cluster = forgotten_delete(repair=True)
    cluster.run(90.0)
    assert cluster.holders(KEY) == []


def test_a_restarted_replica_inherits_the_watermark_and_does_not_confirm_the_old_value() -> None:
    cluster = forgotten_delete(repair=True)
    partition = cluster.partition(KEY)
    cluster.kill("n2")
    cluster.restart("n2")
    cluster.run(10.0)
    engine = cluster.nodes["n2"].engine
    assert not engine.warming
    assert engine.absence.watermark(partition) >= cluster.nodes["n1"].engine.absence.watermark(partition) > 0
    assert "n2" not in cluster.holders(KEY)
    assert [cluster.ask(name, [GET, KEY, Level.QUORUM])[0] for name in ("n2", "n3")] == [MISS] * 2
