"""A node that is being refilled answers most gets after asking one peer, as a general read would."""

import pytest

from dynacache.common.wire.messages import DELETE, FLAG_RECEIPT, GET, INCREMENT, SET
from dynacache.types import MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"key"
OLD = [SET, KEY, 1, b"old"]


def restarted(*writes):
    cluster = FakeCluster(3)
    for write in writes:
        cluster.ask("n2", list(write))
    cluster.kill("n1")
    cluster.restart("n1")
    node = cluster.nodes["n1"]
    node.transfer._not_before_s = float("inf")
    cluster.run(3)
    assert cluster.partition(KEY) in node.engine.warming
    assert not node.cluster.is_lagging
    return cluster


def peer_reads(cluster):
    return sum(node.counters.replica_reads for node in cluster.nodes.values())


def test_a_hit_asks_one_peer_and_is_kept():
    cluster = restarted(OLD)
    for count in (1, 2):
        assert cluster.ask("n1", [GET, KEY]).payload == b"old"
        assert peer_reads(cluster) == cluster.nodes["n1"].counters.hits == count
        assert cluster.record("n1", KEY) is not None


@pytest.mark.parametrize(
    "writes", [[], [OLD], [OLD, [DELETE, KEY]], [[INCREMENT, KEY, 3]], [set_message(KEY, b"brief", ttl_ms=500)]]
)
def test_the_reply_is_that_of_a_general_read(writes):
    fast = restarted(*writes).ask("n1", [GET, KEY])
    general = restarted(*writes).ask("n1", [GET, KEY, 1, 0, FLAG_RECEIPT])
    assert list(fast) == list(general)[:-1]


def test_its_own_older_record_is_not_the_answer():
    cluster = restarted(OLD)
    old = cluster.record("n2", KEY)
    cluster.ask("n2", [DELETE, KEY])
    node = cluster.nodes["n1"]
    node.engine.store.remove(cluster.partition(KEY), KEY)
    node.local.merge(cluster.partition(KEY), KEY, old)
    assert cluster.record("n1", KEY) == old
    assert cluster.ask("n1", [GET, KEY]).reason == MissReason.DELETED


@pytest.mark.parametrize("peer", ["n2", "n3"])
@pytest.mark.parametrize("fault", ["evicted", "lost", "paused"])
def test_a_value_that_only_one_peer_can_give_is_found(peer, fault):
    cluster = restarted(OLD)
    engine = cluster.nodes[peer].engine
    if fault == "paused":
        cluster.paused.add(peer)
    else:
        assert engine.evictor.evict_one() if fault == "evicted" else engine.store.remove(cluster.partition(KEY), KEY)
    assert cluster.ask("n1", [GET, KEY]).payload == b"old"


def test_evicted_keys_ask_one_peer_once_probes_find_nothing():
    cluster = restarted(OLD)
    for peer in ("n2", "n3"):
        assert cluster.nodes[peer].engine.evictor.evict_one()
    cluster.nodes["n1"].read_batcher.warming_probes.left = 2
    for _ in range(10):
        assert cluster.ask("n1", [GET, KEY], 0.01).reason == MissReason.EVICTED
    assert peer_reads(cluster) == 10 + 2
