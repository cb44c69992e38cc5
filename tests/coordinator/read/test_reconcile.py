"""Reads on behalf of repair: one of a key at a time, and not too many; `test_calls` shows what they achieve."""

from dynacache.coordinator.read.reconcile import LIMIT, Reconciler
from tests.fake_cluster import FakeCluster


def test_a_key_is_brought_together_once_at_a_time_and_not_too_many_keys() -> None:
    cluster = FakeCluster(3)
    node = cluster.nodes["n1"]
    reconciler = Reconciler(node.turn, node.cluster, node.local, node.reader)
    before = len(node.in_flight.pending)
    keys = [b"%d" % number for number in range(LIMIT + 5)]
    for key in [*keys, *keys]:
        reconciler.reconcile(key)
    assert len(node.in_flight.pending) - before <= LIMIT
    assert len(reconciler._under_way) == LIMIT
    cluster.run(6.0)
    assert not reconciler._under_way
