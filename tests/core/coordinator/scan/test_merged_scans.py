"""In a full cluster, a scan returns once each key that any owner still holds."""

from random import Random

import pytest

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.messages import DELETE, INVALIDATE, SCAN, SCANNED
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.types import Level
from tests.core.coordinator.scan.scanning import fill
from tests.fake_cluster import FakeCluster

pytestmark = pytest.mark.slow

SPREAD = [b"key:%d" % number for number in range(600)]
GATHERED = [b"\0\0{tag}%d" % number for number in range(300)]


def full(size, keys):
    """Return a cluster in which each key is left at one of its owners."""
    cluster = FakeCluster(size, repair=False)
    fill(cluster, keys)
    random = Random(1)
    for key in keys:
        partition = partition_of_key(key, 22)
        holders = [node.engine for node in cluster.nodes.values() if node.engine.peek(partition, key)]
        for engine in random.sample(holders, len(holders) - 1):
            engine.absence.evict(partition, key)
    return cluster


def scan(cluster, count, pattern=None, wait_s=0.005):
    found, cursor = [], b""
    for _ in range(2_000):
        reply = cluster.ask("n1", [SCAN, cursor, b"", pattern, count], wait_s)
        assert reply[0] == SCANNED
        assert len(reply.keys) <= count
        found += reply.keys
        if not (cursor := reply.cursor):
            return sorted(found)
    raise AssertionError("the scan has not ended")


def held_by(cluster, names, keys):
    engines = [cluster.nodes[name].engine for name in names]
    return sorted(key for key in keys if any(each.peek(partition_of_key(key, 22), key) for each in engines))


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("count", [7, 1_000])
def test_every_key_is_returned_once(size, count):
    cluster = full(size, SPREAD + GATHERED)
    assert scan(cluster, count) == sorted(SPREAD + GATHERED)
    assert scan(cluster, count, b"key:*7") == sorted(key for key in SPREAD if key.endswith(b"7"))


def test_it_does_not_matter_that_a_namespace_has_its_own_policy():
    cluster = full(3, SPREAD)
    cluster.nodes["n1"].engine.store.set_groups([GroupSettings(b"\0\4jobs", "noeviction")])
    assert scan(cluster, 1_000) == sorted(SPREAD)


def test_an_owner_that_lags_does_not_bring_deleted_keys_back():
    cluster = FakeCluster(3)
    fill(cluster, SPREAD[:60])
    for key in SPREAD[:60]:
        cluster.nodes["n1"].engine.absence.inherit_watermark(partition_of_key(key, 22), 1)
    cluster.hold_streams("n2", "n3")
    replies = cluster.ask_many("n2", [[DELETE, key] for key in SPREAD[:60]], 0.02)
    deleted = {key for key, reply in zip(SPREAD, replies, strict=False) if reply}
    assert deleted
    assert deleted.isdisjoint(scan(cluster, 1_000))


def test_a_page_waits_for_an_owner_that_sorts_a_large_partition():
    cluster = full(3, GATHERED)
    partition = partition_of_key(GATHERED[0], 22)
    engine = cluster.nodes["n1"].engine
    record = next(filter(None, (engine.peek(partition, key) for key in GATHERED)))
    more = [b"\0\0{tag}more:%d" % number for number in range(20_000)]
    for key in more:
        engine.put(partition, key, record)
    assert scan(cluster, 1_000, wait_s=0.3) == sorted(GATHERED + more)


@pytest.mark.parametrize("lost", [["n3"], ["n2", "n3"]])
@pytest.mark.parametrize("is_noticed", [False, True])
def test_the_owners_that_are_left_answer(lost, is_noticed):
    cluster = full(3, SPREAD)
    cluster.paused.update(lost)
    cluster.run(10.0 if is_noticed else 0.0)
    assert scan(cluster, 1_000, wait_s=1.0) == held_by(cluster, cluster.nodes.keys() - set(lost), SPREAD)


def test_after_a_flush_a_scan_asks_no_other_owner():
    cluster = FakeCluster(3, repair=False)
    fill(cluster, SPREAD)
    first = cluster.nodes["n1"]
    for _ in range(100):
        assert first.engine.evictor.evict_one()
    assert scan(cluster, 1_000) == sorted(SPREAD)
    cluster.ask("n1", [INVALIDATE, FLUSH, b"", b"", Level.ALL], 1.0)
    fill(cluster, SPREAD[:50])
    asked = first.turn.counters.forwarded
    assert scan(cluster, 1_000) == sorted(SPREAD[:50])
    assert first.turn.counters.forwarded == asked
