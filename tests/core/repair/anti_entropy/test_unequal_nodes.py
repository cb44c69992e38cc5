"""Repair among full nodes of unequal size."""

from itertools import count, islice

import pytest

from dynacache.common.placement.partitions import partition_of_key
from dynacache.config import Config, StorageSettings
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

PARTITION = 0
LARGE, MEDIUM, SMALL = 3_000_000, 1_500_000, 1_000_000


def filled_cluster(limits):
    """Return a cluster without room for ghosts, and the keys of one partition in the order of their writes."""
    cluster = FakeCluster(3, Config(storage=StorageSettings(limit_bytes=LARGE, ghost_share=1e-6)))
    for node, limit in zip(cluster.nodes.values(), limits, strict=True):
        node.engine.store.set_limit(limit)
    shift = cluster.nodes["n1"].cluster.partition_shift
    candidates = (b"page:%d" % number for number in count())
    keys = list(islice((key for key in candidates if partition_of_key(key, shift) == PARTITION), 120))
    for key in keys:
        cluster.ask("n1", set_message(key, bytes(15_000)), 0.005)
    cluster.run(13)  # until the traces have joined the watermarks
    return cluster, keys


def held_by(cluster, keys):
    return [[key for key in keys if node.engine.peek(PARTITION, key)] for node in cluster.nodes.values()]


@pytest.mark.parametrize("limits", [(LARGE, LARGE, SMALL), (LARGE, MEDIUM, SMALL)])
def test_the_largest_node_keeps_what_one_other_owner_can_confirm(limits):
    cluster, keys = filled_cluster(limits)
    _, medium, small = held_by(cluster, keys)
    assert 0 < len(small) < len(medium)
    for node in cluster.nodes.values():
        node.anti_entropy.repair_now()
    cluster.run(15)
    large, *others = held_by(cluster, keys)
    assert others == [medium, small]
    assert set(large) >= {*medium, *small}
    assert len(large) <= len({*medium, *small}) + 2  # each watermark is the timestamp of one more key
