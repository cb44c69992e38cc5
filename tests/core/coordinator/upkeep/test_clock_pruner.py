"""Clocks stay small in a cluster, through restarts, evictions and expiry."""

import msgpack
import pytest

from dynacache.common.versioning.pruning import PRUNE_ABOVE_ACTORS
from dynacache.common.wire.messages import CALL, GET, INCREMENT, SET, TOUCH
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import NUMBERS
from tests.fake_cluster import FakeCluster


def ask(cluster, *message, node="n1"):
    return cluster.ask(node, list(message), 0.03)


def evict(cluster):
    while cluster.nodes["n1"].engine.evictor.evict_one():
        pass


def restart(cluster):
    cluster.kill("n1")
    cluster.restart("n1")
    cluster.run(0.1)


def longest_clock(cluster, *keys):
    return max(cluster.record(name, key)[3] for key in keys for name in cluster.holders(key))


@pytest.mark.slow
@pytest.mark.parametrize("forget", [evict, restart])
def test_clocks_stay_small_and_counters_exact(forget):
    cluster = FakeCluster(3, pinned=True)
    ask(cluster, SET, b"counter", 0, msgpack.packb(100))
    for turn in range(1, 31):
        forget(cluster)
        if turn == 30:
            cluster.run(8)  # pruning waits until a restarted owner has its data
        ask(cluster, SET, b"value", 0, msgpack.packb(turn))
        assert ask(cluster, INCREMENT, b"counter", 1)[2] == 100 + turn
        assert ask(cluster, CALL, b"hash", NUMBERS["hash.increment"], [b"field", 1])[2] == turn
    assert longest_clock(cluster, b"value", b"counter", b"hash") <= PRUNE_ABOVE_ACTORS + 2
    assert [msgpack.unpackb(ask(cluster, GET, key, Level.QUORUM)[3]) for key in (b"value", b"counter")] == [30, 130]


def test_pruning_waits_for_an_owner_that_may_hold_unseen_increments():
    cluster = FakeCluster(3, pinned=True)
    ask(cluster, INCREMENT, b"k", 1, node="n3")
    cluster.cut_link("n3", "n1")
    cluster.cut_link("n3", "n2")
    ask(cluster, INCREMENT, b"k", 1000, Level.ONE, node="n3")
    for _ in range(30):
        evict(cluster)
        ask(cluster, INCREMENT, b"k", 1)
    assert longest_clock(cluster, b"k") == 31
    cluster.heal()
    cluster.run(2)
    for _ in range(3):
        ask(cluster, INCREMENT, b"k", 1, node="n3")
    assert longest_clock(cluster, b"k") <= PRUNE_ABOVE_ACTORS
    assert msgpack.unpackb(ask(cluster, GET, b"k", Level.ALL).payload) == 1034


def test_recreating_an_expired_collection_adds_no_actor():
    cluster = FakeCluster(3)
    for _ in range(20):
        assert ask(cluster, CALL, b"k", NUMBERS["hash.increment"], [b"field", 1]).result == 1
        assert longest_clock(cluster, b"k") == 2
        assert ask(cluster, TOUCH, b"k", 20).applied is True
