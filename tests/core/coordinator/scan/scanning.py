"""Fills a cluster and scans it."""

from random import Random

from dynacache.common.placement.partitions import partition_of_key
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def fill(cluster: FakeCluster, keys: list[bytes], level: int = Level.ALL) -> None:
    """Write keys with small values."""
    for start in range(0, len(keys), 100):
        cluster.ask_many(
            "n1", [set_message(key, b"v", payload_flags=0, level=level) for key in keys[start : start + 100]], 0.05
        )


def gathered(count: int) -> tuple[FakeCluster, int, list[bytes]]:
    """Return a one-node cluster, the partition of one hash tag, and its keys in order."""
    cluster = FakeCluster(1)
    keys = [b"\0\0{tag}%08d" % number for number in Random(3).sample(range(10**8), count)]
    fill(cluster, keys[:1])
    engine, partition = cluster.nodes["n1"].engine, partition_of_key(keys[0], 22)
    record = engine.peek(partition, keys[0])
    assert record is not None
    for key in keys[1:]:
        engine.put(partition, key, record)
    return cluster, partition, sorted(keys)
