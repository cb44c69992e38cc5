"""The CPU use of idle nodes, with and without anti-entropy. The difference includes the wake-ups that it causes.

No reports are requested during the measurement, since one costs more than a minute of idling.
"""

import time
from collections.abc import Callable

import attrs

from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import StartFailed
from dynacache.harness.resources import cpu_seconds

__all__ = ["NO_REPAIR", "IdleFigures", "idle_figures", "idle_share"]

NO_REPAIR = ("repair.exchange_interval_s=1000000", "repair.walk_interval_s=1000000")
_BATCH = 250
_SETTLE_S = 25.0
_CLIENT_TIMEOUT_S = 10.0


@attrs.frozen
class IdleFigures:
    """Shares of one core, for one node."""

    nodes: int
    keys: int
    seconds: float
    with_repair: float
    without_repair: float

    @property
    def repair(self) -> float:
        """What repair adds; never below 0."""
        return max(0.0, self.with_repair - self.without_repair)


def idle_figures(nodes: int, keys: int, seconds: float, memory: str, log: Callable[[str], None]) -> IdleFigures:
    """Measure an idle cluster with and without repair; raises StartFailed."""
    shares = []
    for settings in ((), NO_REPAIR):
        with running_cluster(nodes, memory, settings) as cluster:
            shares.append(idle_share(cluster, keys, seconds, log))
    return IdleFigures(nodes, keys, seconds, *shares)


def idle_share(cluster: LocalCluster, keys: int, seconds: float, log: Callable[[str], None]) -> float:
    """The share of one core that a node takes when nothing is asked of it; the mean of all nodes."""
    log(f"filling {cluster.count} nodes with {keys:,} keys")
    client = cluster.connect(_CLIENT_TIMEOUT_S)
    try:
        for start in range(0, keys, _BATCH):
            client.set_many({b"idle:%08d" % n: b"%064d" % n for n in range(start, min(start + _BATCH, keys))})
    finally:
        client.close()
    cluster.close()
    time.sleep(_SETTLE_S)
    before = [cpu_seconds(child.pid) for child in cluster.children]
    began = time.monotonic()
    time.sleep(seconds)
    took = time.monotonic() - began
    used = [
        after - earlier
        for earlier, child in zip(before, cluster.children, strict=True)
        if earlier is not None and (after := cpu_seconds(child.pid)) is not None
    ]
    cluster.check_running()
    if not used:
        raise StartFailed("cannot read the CPU time of other processes on this system")
    return sum(used) / len(used) / took
