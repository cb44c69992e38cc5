"""A stopping node passes on the values that the other owners have evicted, and never an outdated one."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, GET, MISS, SET
from dynacache.types import Level
from tests.core.repair.transfer.filling import fill, notes
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def evict_all(cluster, *names):
    for name in names:
        while cluster.nodes[name].engine.evictor.evict_one():
            pass
    cluster.nodes["n1"].cluster.is_evicting = True


def stop(cluster, *names, within_s=10.0):
    for name in names:
        cluster.stop(name, within_s)
    cluster.run(1.5)
    assert cluster.stopped == set(names)


@pytest.mark.parametrize(("evicting", "holder"), [(("n2", "n3"), "n2"), (("n2",), "n3"), (("n3",), "n2")])
def test_one_copy_outlasts_the_node(evicting, holder):
    cluster = FakeCluster(3)
    keys = fill(cluster, 100)
    evict_all(cluster, *evicting)
    stop(cluster, "n1")
    assert all(set(cluster.holders(key)) - {"n1"} == {holder} for key in keys)
    assert cluster.ask("n3", [GET, keys[0], Level.QUORUM]).payload.startswith(keys[0])


@pytest.mark.parametrize("change", [set_message(b"key 0", b"new", level=Level.ALL), [DELETE, b"key 0", Level.ALL]])
@pytest.mark.parametrize("has_ghosts", [True, False])
def test_a_value_whose_successor_was_evicted_does_not_return(change, has_ghosts):
    cluster = FakeCluster(3)
    (key,) = fill(cluster, 1)
    partition = cluster.partition(key)
    old = cluster.record("n1", key)
    assert cluster.ask("n2", list(change))[0] == DONE
    for name in ("n2", "n3"):
        engine = cluster.nodes[name].engine
        if change[0] == SET:
            engine.ghosts.shard_limit *= has_ghosts
        else:
            (engine.store.reap_early if has_ghosts else engine.absence.evict_tombstone)(partition, key)
    evict_all(cluster, "n2", "n3")
    cluster.nodes["n1"].engine.put(partition, key, old)
    stop(cluster, "n1")
    assert notes(cluster, "node.sole_copies")[0][1]["checked"] == 1
    assert cluster.ask("n2", [GET, key, Level.QUORUM])[0] == MISS


def test_the_pass_ends_in_time_for_an_orderly_stop():
    cluster = FakeCluster(3, delay_s=0.02)
    cluster.run(1.0)
    fill(cluster, 300)
    evict_all(cluster, "n2", "n3")
    node = cluster.nodes["n1"]
    stop(cluster, "n1", within_s=1.0)
    assert 0 < notes(cluster, "node.sole_copies")[0][1]["sent"] < 300
    assert node.shutdown.has_answered_all


def test_nothing_is_sent_to_nodes_that_stop_too():
    cluster = FakeCluster(3)
    fill(cluster, 100)
    evict_all(cluster, "n2", "n3")
    stop(cluster, "n2", "n3", "n1")
    assert not any(fields["sent"] for _, fields in notes(cluster, "node.sole_copies"))
