"""A real node keeps to its limit, as the operating system counts it."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from dynacache.cli.bench.running import sampling
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.resources import resident_bytes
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


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_limit_holds_for_mixed_sizes_whose_copies_stay_on_the_heap() -> None:
    limit_bytes = 256 * 2**20
    content = Random(1).randbytes(2**21)

    def work(seed: int) -> None:
        draw = Random(seed)
        with cluster.connect(60) as cache:
            for number in range(600):
                key = f"{seed}:{number}"
                cache.set(key, content[: int(2 ** draw.uniform(12, 21))])
                draw.choice([cache.get, lambda key: cache.append(key, b"x"), lambda key: cache.touch(key, 900)])(key)

    with running_cluster(1, str(limit_bytes)) as cluster, ThreadPoolExecutor() as threads:
        list(threads.map(work, range(4)))
        status = Path(f"/proc/{cluster.children[0].pid}/status").read_text()
        assert cluster.report(0, "statistics")["storage_evicted"] > 0
    peak_kib = int(status.partition("VmHWM:")[2].split()[0])
    assert 0.9 <= peak_kib * 1024 / limit_bytes <= 1.05
