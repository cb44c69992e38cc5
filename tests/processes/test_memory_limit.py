"""A real node keeps to its limit, as the operating system counts it."""

import sys

import attrs
import pytest

from dynacache.bench.load.phases import Phase, run_phase
from dynacache.bench.running import sampling
from dynacache.bench.soak import Watch
from dynacache.harness.local_cluster import running_cluster

pytestmark = [pytest.mark.processes, pytest.mark.slow]


LIMIT = 96 * 2**20


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_resident_memory_stays_within_five_per_cent_of_the_limit() -> None:
    with running_cluster(1, str(LIMIT)) as cluster:
        phase = Phase(cluster.ports[0], cluster.children[0].pid, key_count=22_000, depth=32)
        watch = Watch(phase.pid, LIMIT)
        with sampling(watch.sample):
            filled = run_phase(attrs.evolve(phase, fill=True))
            churn = run_phase(attrs.evolve(phase, seconds=1.0, seed=2))
        report = cluster.report(0, "statistics")
    assert filled.failures == churn.failures == 0
    assert report["storage_evicted"] > 0
    assert report["memory_limit_bytes"] == LIMIT
    assert report["memory_store_limit_bytes"] >= report["memory_store_floor_bytes"]
    assert watch.since(0)["most"] <= 1.05
    assert watch.samples[-1][1] >= 0.9
