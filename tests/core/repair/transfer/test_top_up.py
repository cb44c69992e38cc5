"""What a machine's first or last worker had no room for is restored."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, GET, MISS
from dynacache.config import Config
from dynacache.config.storage import StorageSettings
from dynacache.core.observability.restart_gate import why_incomplete
from dynacache.types import Level
from tests.core.repair.transfer.filling import fill
from tests.fake_cluster import FakeCluster

THIRD_MACHINE = ("n5", "n6")


def cluster_of(size, ghost_share=0.1):
    config = Config(storage=StorageSettings(limit_bytes=8 * 2**20, ghost_share=ghost_share))
    return FakeCluster(size, config, machines="aabbcc")


def run_until_complete(cluster, names):
    for _ in range(600):
        cluster.run(0.1)
        if not any(why_incomplete(cluster.nodes[name].reports.ready()) for name in names):
            return
    pytest.fail("the workers do not complete")


def join(cluster, name):
    cluster.join(name)
    cluster.run(1.0)
    cluster.nodes[name].ring.request_join()
    run_until_complete(cluster, [each for each in THIRD_MACHINE if each in cluster.nodes])


def lacking(cluster, keys):
    return [key for key in keys if any(cluster.record(name, key) is None for name in cluster.owners(key))]


@pytest.mark.slow
@pytest.mark.parametrize("ghost_share", [0.1, 0.001], ids=["ghosts", "watermarks"])
def test_a_new_machine_has_every_key_when_it_reports_complete(ghost_share):
    cluster = cluster_of(4, ghost_share)
    keys = fill(cluster, 200, 40_000)
    assert not lacking(cluster, keys)
    join(cluster, "n5")
    deleted = lacking(cluster, keys)[::5]
    assert deleted
    assert {reply[0] for reply in cluster.ask_many("n1", [[DELETE, key, Level.QUORUM] for key in deleted])} == {DONE}
    cluster.run(7.0)
    join(cluster, "n6")
    assert not lacking(cluster, [key for key in keys if key not in deleted])
    assert {reply[0] for reply in cluster.ask_many("n5", [[GET, key, Level.ALL] for key in deleted])} == {MISS}


@pytest.mark.slow
def test_a_machine_that_leaves_passes_no_gaps_on():
    cluster = cluster_of(6)
    keys = fill(cluster, 200, 40_000)
    cluster.nodes["n6"].ring.request_leave()
    cluster.run(3.0)
    assert lacking(cluster, keys)
    cluster.nodes["n5"].ring.request_leave()
    cluster.run(3.0)
    assert not any("n5" in cluster.owners(key) for key in keys)
    assert not lacking(cluster, keys)


@pytest.mark.slow
def test_an_owner_that_is_down_is_skipped():
    cluster = cluster_of(4)
    keys = fill(cluster, 200, 40_000)
    join(cluster, "n5")
    cluster.kill("n1")
    join(cluster, "n6")
    assert all(set(cluster.holders(key)) & set(THIRD_MACHINE) for key in keys)
