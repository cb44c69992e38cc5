"""A cluster whose first owner has missed a write behind a broken link."""

import itertools

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import (
    CALL,
    ERROR,
    FLAG_METADATA,
    GET,
    MISS,
    TRANSACT,
)
from dynacache.common.wire.metadata import META_EXPIRE_MS
from dynacache.common.wire.requests import position
from dynacache.core.events import Disconnected
from dynacache.core.redis.programs import LANGUAGE
from dynacache.types import Level
from tests.core.coordinator.ttl_requests import KEY, increment
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

SOON_S = 0.02
_SHIFT = FakeCluster(1).nodes["n1"].cluster.partition_shift
NEIGHBOR = next(key for n in itertools.count() if key_hash(key := b"n%d" % n) >> _SHIFT == key_hash(KEY) >> _SHIFT)
"""Another key of the same partition."""


def overwrite(ttl_ms=0, **fields):
    return set_message(KEY, b"5", level=Level.QUORUM, ttl_ms=ttl_ms, **fields)


def joined(ttl_ms):
    return [*increment(ttl_ms), None, None, False, 0, True]


def program(*commands):
    return [TRANSACT, [KEY], LANGUAGE, ["", 2, [each.split() for each in commands], []]]


def holding(*requests, size=3):
    cluster = FakeCluster(size)
    cluster.run(0.1)
    owners = cluster.owners(KEY)
    for request in requests:
        assert cluster.ask(owners[0], request, SOON_S)[0] != ERROR
    return cluster, owners


def after_a_missed(missed, *earlier, size=3, skew_ms=0):
    """Return a cluster whose first owner takes itself for healthy, and lacks a write of the second."""
    cluster, (first, second, third) = holding(*earlier, size=size)
    cluster.cut.add(frozenset((first, second)))
    cluster.wall_offset_ms[second] = skew_ms
    cluster.tell(second, Disconnected(cluster.nodes[second].cluster.links.by_node[first].connection))
    if missed[0] == CALL:
        missed[position(CALL, "level") - 1] = Level.ONE  # or it would be relayed to the first owner
    assert cluster.ask(second, missed, SOON_S)[0] != ERROR
    assert cluster.record(first, KEY) != cluster.record(third, KEY)
    return cluster, first, third


def fetch(cluster, node):
    return cluster.ask(node, [GET, KEY, Level.QUORUM, 0, FLAG_METADATA])


def ttl_s(cluster, node):
    """Return the TTL to the nearest 100 s, or None without one."""
    reply = fetch(cluster, node)
    assert reply[0] != MISS
    expire_ms = reply[-1].get(META_EXPIRE_MS)
    return round((expire_ms - cluster.nodes[node].turn.now_ms) / 1000, -2) if expire_ms else None


def reads(cluster):
    return sum(node.counters.replica_reads for node in cluster.nodes.values())
