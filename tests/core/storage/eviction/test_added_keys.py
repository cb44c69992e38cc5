"""A small key that was added outlasts a scan at every owner, and a flood of them does not."""

from itertools import count

import pytest

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import DELETE
from dynacache.config import Config
from dynacache.config.storage import StorageSettings
from dynacache.core.storage.eviction import added_keys
from dynacache.types import Level, WriteCondition
from tests.core.redis.node_link import NodeLink
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

pytestmark = pytest.mark.slow

PLACES = 10
_numbers = count()


@pytest.fixture
def cluster(request, monkeypatch):
    monkeypatch.setattr(added_keys, "LIMIT_COUNT", PLACES)
    cluster = FakeCluster(getattr(request, "param", 3), config=Config(storage=StorageSettings(limit_bytes=3_000_000)))
    cluster.run(3.0)
    scan(cluster)
    return cluster


def scan(cluster):
    """Write more than the cache holds."""
    for _ in range(40):
        cluster.ask_many("n1", [set_message(b"page:%d" % next(_numbers), bytes(8_000)) for _ in range(10)], 0.01)


def add(cluster, keys, value=b"token", **fields):
    messages = [set_message(key, value, condition=WriteCondition.IF_ABSENT, **fields) for key in keys]
    assert all(reply.applied for reply in cluster.ask_many("n1", messages, 0.05))


def copies(cluster, keys):
    nodes = cluster.nodes.values()
    return sum(
        node.engine.peek(key_hash(key) >> node.cluster.partition_shift, key) is not None
        for node in nodes
        for key in keys
    )


def names(prefix, how_many):
    return [b"%s:%d" % (prefix, number) for number in range(how_many)]


@pytest.mark.parametrize(
    ("cluster", "level"),
    [(1, Level.QUORUM), (3, Level.ONE), (3, Level.QUORUM), (5, Level.QUORUM)],
    indirect=["cluster"],
)
def test_every_owner_keeps_a_lock(cluster, level):
    locks = names(b"lock", PLACES)
    add(cluster, locks, level=level)
    scan(cluster)
    assert copies(cluster, locks) == min(3, cluster.size) * len(locks)


def test_released_locks_give_up_their_places(cluster):
    for key in names(b"brief", 10 * PLACES):
        add(cluster, [key])
        cluster.ask("n1", [DELETE, key], 0.01)
    add(cluster, [b"lock"])
    scan(cluster)
    assert copies(cluster, [b"lock"]) == 3


def test_floods_and_large_values_pass_like_a_scan(cluster):
    large, flood = names(b"large", PLACES), names(b"once", 30 * PLACES)
    add(cluster, large, bytes(added_keys.SIZE_LIMIT_BYTES))
    add(cluster, flood)
    scan(cluster)
    assert copies(cluster, large) == 0
    assert copies(cluster, flood) <= 3 * 4 * PLACES


def test_a_lock_that_gets_its_ttl_in_the_same_transaction_is_kept(cluster):
    link = NodeLink(cluster, "n1")
    link.session.client.is_cluster = False
    link.session.client.select("")
    link.pipeline(["MULTI", "SETNX lock token", "EXPIRE lock 60", "EXEC"])
    scan(cluster)
    assert copies(cluster, [b"lock"]) == 3
