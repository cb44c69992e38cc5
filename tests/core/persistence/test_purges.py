"""A purge that a restart interrupts."""

from dynacache.core.storage.purges import Purges
from tests.core.persistence.clusters import node, start


def test_an_unfinished_purge_is_repeated_after_a_restart(monkeypatch):
    cluster = start("always", nodes=1)
    cache, keys = cluster.client(), [f"k{number}" for number in range(50)]
    cache.set_many(dict.fromkeys(keys, "old"))
    cluster.advance(2)
    with monkeypatch.context() as patch:
        patch.setattr(Purges, "advance", lambda self, shard, budget: budget)
        for partition in range(16):
            node(cluster, "n1").engine.replica.discard_older(partition, node(cluster, "n1").turn.now_ms)
        cache.set("later", 1)
        cluster.advance(1)
        assert node(cluster, "n1").engine.store.live.count == 51
        cluster.fault("crash", node="n1")
        cluster.advance(0.1)
    cluster.settle()
    assert cache.get_many([*keys, "later"]) == {"later": 1}
