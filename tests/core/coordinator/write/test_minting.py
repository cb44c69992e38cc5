"""A plain set replaces whatever the store holds."""

from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import GET, INVALIDATE, VALUE
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def test_a_value_that_is_both_invalidated_and_expired_leaves_no_second_entry():
    cluster = FakeCluster(1)
    node = cluster.nodes["n1"]
    cluster.run(3)
    cluster.run((1_100 - node.turn.now_ms % 1_000) / 1_000)
    cluster.ask("n1", set_message(b"k", b"old", ttl_ms=100, tags=[b"t"]), 0.2)
    cluster.ask_many("n1", [[INVALIDATE, TAG, b"", b"t", 1, 0, False], set_message(b"k", b"new")], 0.001)
    assert node.engine.store.live.count == 1
    reply = cluster.ask("n1", [GET, b"k"], 0.001)
    assert (reply[0], reply[3]) == (VALUE, b"new")
