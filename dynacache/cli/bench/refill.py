"""`dynacache bench --refill`: how fast one of three nodes gets its data back after a restart without a data directory.

The rate counts each value once, from the first transferred record until the last partition is complete. The node is
restarted twice: in an idle cluster, and while a client reads through all nodes at a fixed rate.
"""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from dynacache.cli.bench.load.job import percentile
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import Record, Target, log, table, with_targets
from dynacache.cli.harness.local_cluster import LocalCluster, running_cluster
from dynacache.cli.harness.processes import wait_until
from dynacache.cli.output import Result
from dynacache.client.io.blocking.client import Client

_MIB = 1024 * 1024
_TARGET_MIB_PER_S = 40
_TIMEOUT_S = 600.0
_BASELINE_S = 2.0


def measure_refill(options: BenchOptions) -> Result:
    """Run the benchmark."""
    value_bytes = max(1, options.value_size(1024))
    keys = [f"key:{number}" for number in range(options.keys or min(200_000, 200 * _MIB // value_bytes))]
    size_mib = len(keys) * value_bytes / _MIB
    rate = options.rate[0] if options.rate else 500.0
    memory = f"{256 + int(1.25 * size_mib) + len(keys) // 5_000}MiB"
    with running_cluster(3, memory) as cluster, cluster.connect(30.0) as client:
        _fill(client, keys, value_bytes)
        end_s = time.monotonic() + _BASELINE_S
        before = _read(client, keys, rate, lambda: time.monotonic() >= end_s)
        _restart(cluster)
        idle_s = _await_refill(cluster)
        _restart(cluster)
        with ThreadPoolExecutor(1) as pool:
            refill = pool.submit(_await_refill, cluster)
            during = _read(client, keys, rate, refill.done)
        missing = len(keys) - cluster.report(0, "statistics")["storage_entries"]
    refills = [
        {"reads_per_s": reads, "mib_per_s": round(size_mib / took_s, 1), "s_per_gib": round(1024 * took_s / size_mib)}
        for reads, took_s in ((0, idle_s), (rate, refill.result()))
    ]
    latencies = [{"when": "before", **before}, {"when": "during the refill", **during}]
    targets = [
        Target("idle refill, seconds per GiB", round(1024 * idle_s / size_mib, 1), 1024 / _TARGET_MIB_PER_S),
        Target("entries that did not return", missing, 0),
    ]
    tables = [table(f"refill of {len(keys):,} values of {value_bytes:,} bytes", refills), table("reads", latencies)]
    return with_targets({"refills": refills, "reads": latencies}, tables, targets)


def _fill(client: Client, keys: list[str], value_bytes: int) -> None:
    log(f"writing {len(keys):,} entries")
    step = max(1, min(500, _MIB // value_bytes))
    for start in range(0, len(keys), step):
        client.set_many(dict.fromkeys(keys[start : start + step], bytes(value_bytes)), level="all")


def _restart(cluster: LocalCluster) -> None:
    """Restart the first node, and wait until its first records have arrived."""

    def has_begun() -> bool:
        cluster.check_running()
        return bool(cluster.report(0, "statistics").get("transfer_bytes_in"))

    log("restarting a node")
    cluster.terminate(0)
    cluster.restart(0)
    wait_until(has_begun, "the refill did not begin", _TIMEOUT_S, interval_s=0.02)


def _await_refill(cluster: LocalCluster) -> float:
    def is_complete() -> bool:
        cluster.check_running()
        return cluster.report(0, "statistics").get("transfer_partitions_left") == 0

    return wait_until(is_complete, "the refill did not finish", _TIMEOUT_S, interval_s=0.1)


def _read(client: Client, keys: list[str], rate: float, is_done: Callable[[], bool]) -> Record:
    """Read one key at a time, and return the latencies."""
    latencies_ms = []
    for number in count():
        began_s = time.monotonic()
        client.get(keys[number % len(keys)])
        took_s = time.monotonic() - began_s
        latencies_ms.append(1000 * took_s)
        if is_done():
            break
        time.sleep(max(0.0, 1 / rate - took_s))
    return {f"p{percent}_ms": round(percentile(latencies_ms, percent / 100), 2) for percent in (50, 99)}
