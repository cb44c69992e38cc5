"""A real node keeps to its limit, as the operating system counts it."""

import sys

import pytest

from dynacache.bench.running import sampling
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.resources import resident_bytes
from tests.processes.mixed_sizes import churn, fill

pytestmark = [pytest.mark.processes, pytest.mark.slow]


LIMIT = 96 * 2**20


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_resident_memory_stays_within_five_per_cent_of_the_limit() -> None:
    with running_cluster(1, str(LIMIT)) as cluster:
        port = cluster.ports[0]
        shares = []
        with sampling(lambda: shares.append(resident_bytes(cluster.children[0].pid) / LIMIT)):
            failures = fill(port) + churn(port, seconds=1.0)
        report = cluster.report(0, "statistics")
    assert failures == 0
    assert report["storage_evicted"] > 0
    assert report["memory_limit_bytes"] == LIMIT
    assert report["memory_store_limit_bytes"] >= report["memory_store_floor_bytes"]
    assert max(shares) <= 1.05
    assert shares[-1] >= 0.9
