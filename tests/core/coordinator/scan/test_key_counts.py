"""Any node counts a namespace's keys exactly, and a small namespace costs little beside a large one."""

import pytest

from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import CALL, FLAG_COUNT, INVALIDATE, SCAN
from dynacache.common.wire.partition_pages import key_count
from dynacache.core.redis.native import NUMBERS
from dynacache.types import Level
from tests.core.coordinator.scan.scanning import fill
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

TEAM = b"\0\x04team"


def count(cluster, name, prefix=b"", pattern=None):
    """Return the number of keys, and of the pages that it took."""
    cursor = b""
    counts = []
    while cursor or not counts:
        reply = cluster.ask(name, [SCAN, cursor, prefix, pattern, 0, 0, FLAG_COUNT])
        _, _, cursor, keys, _ = reply
        assert not keys
        counts.append(key_count(reply))
    return sum(counts), len(counts)


@pytest.mark.parametrize("node_count", [3, 5])
def test_every_node_counts_in_one_page(node_count):
    cluster = FakeCluster(node_count)
    fill(cluster, [b"key:%d" % number for number in range(300)] + [b"\0\0{tag}", TEAM + b"a", TEAM + b"b"])
    for name in cluster.nodes:
        assert count(cluster, name) == (301, 1)
        assert count(cluster, name, TEAM) == (2, 1)
        assert count(cluster, name, b"\0\x04none") == (0, 1)
    assert count(cluster, "n1", b"key:1")[0] == 111
    assert count(cluster, "n1", b"", b"*:7?")[0] == 10


def test_keys_that_a_read_would_miss_do_not_count():
    cluster = FakeCluster()
    fill(cluster, [b"kept"])
    cluster.ask("n1", set_message(b"expired", b"v", ttl_ms=10, level=Level.ALL))
    for offset, bit in ((7, True), (8, True), (7, False), (8, False)):
        cluster.ask("n1", [CALL, b"cleared", NUMBERS["bitmap.set"], [offset, bit], Level.ALL])
    assert [count(cluster, name)[0] for name in cluster.nodes] == [1, 1, 1]
    cluster.ask("n1", set_message(b"tagged", b"v", tags=[b"t"], level=Level.ALL))
    assert count(cluster, "n2")[0] == 2
    cluster.ask("n1", [INVALIDATE, TAG, b"", b"t"], 1.0)
    assert [count(cluster, name)[0] for name in cluster.nodes] == [1, 1, 1]


def test_a_count_ends_the_rest_between_two_sweeps():
    cluster = FakeCluster(1)
    fill(cluster, [b"kept"])
    for tag in (b"first", b"second"):
        cluster.ask("n1", [INVALIDATE, TAG, b"", tag], 1.0)
    invalidation = cluster.nodes["n1"].engine.invalidation
    assert invalidation.unswept
    assert count(cluster, "n1")[0] == 1
    cluster.run(1.0)
    assert not invalidation.unswept


def test_a_small_namespace_is_gathered_in_one_page_beside_a_large_one():
    cluster = FakeCluster(5)
    keys = [TEAM + b"%d" % number for number in range(5)]
    fill(cluster, keys)
    for node in cluster.nodes.values():
        record = next(filter(None, (cluster.record(name, keys[0]) for name in cluster.nodes)))
        for key in (b"key:%d" % number for number in range(6_000)):
            node.engine.put(cluster.partition(key), key, record)
    _, _, cursor, found = cluster.ask("n1", [SCAN, b"", TEAM, None, 10])
    assert (cursor, sorted(found)) == (b"", keys)
