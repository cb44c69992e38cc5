"""A collection that loses all its members to a discard is not counted as a key."""

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import CALL
from tests.core.coordinator.transaction.collection_requests import NUMBERS
from tests.fake_cluster import FakeCluster


def test_the_store_knows_that_it_reads_as_missing():
    cluster = FakeCluster(1)
    node = cluster.nodes["n1"]
    cluster.ask("n1", [CALL, b"key", NUMBERS["set.add"], [[b"\x01", b"\x02"]]])
    cluster.run(1.0)
    before_ms = node.turn.now_ms
    cluster.run(1.0)
    cluster.ask("n1", [CALL, b"key", NUMBERS["set.remove"], [[b"\x01"]]])
    node.engine.replica.discard_entries(key_hash(b"key") >> node.cluster.partition_shift, [b"key"], [], before_ms)
    assert b"key" in node.engine.store.hidden
