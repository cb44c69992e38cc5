"""A real cluster under a checked workload, for tests that change the cluster meanwhile."""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import attrs

from dynacache.cli.harness.checker import acknowledged_keys, check_writes
from dynacache.cli.harness.journal import Journal, stamp
from dynacache.cli.harness.local_cluster import LocalCluster, running_cluster
from dynacache.cli.harness.processes import StartFailed, wait_until
from dynacache.cli.harness.read_back import read_back
from dynacache.cli.harness.workload import Shape, Workload
from dynacache.client.io.blocking.client import Client

_SHAPE = Shape(tuple(b"trial:%08d" % number for number in range(8_000)), (), 0.0, 0.5, 512, rate=200, workers=4, seed=1)
_FILL_BATCH = 250
_SAMPLED_KEYS = 40
_CHANGE_TIMEOUT_S = 120.0
_BEFORE_S = 2.0
_SETTLE_S = 3.0


@contextlib.contextmanager
def under_load(nodes: int) -> Iterator["Trial"]:
    """Start a cluster, write every key, and keep it under load. No request may fail, and no write may be lost."""
    with running_cluster(nodes, "1GiB") as cluster, cluster.connect() as client:
        trial = Trial(cluster, client, _SHAPE, Workload(_SHAPE, client), _fill(client, _SHAPE))
        trial.workload.start()
        try:
            time.sleep(_BEFORE_S)
            yield trial
            time.sleep(_SETTLE_S)
        finally:
            has_stopped = trial.workload.stop()
        assert has_stopped, "a request never finished"
        trial.check_workload()


def _fill(client: Client, shape: Shape) -> Journal:
    """Write every key as one more worker. A write's sequence number is the position of its key."""
    journal = Journal(shape.workers)
    for start in range(0, len(shape.keys), _FILL_BATCH):
        keys = shape.keys[start : start + _FILL_BATCH]
        writes = {journal.begin(position, time.monotonic()): key for position, key in enumerate(keys, start)}
        client.set_many({key: stamp(key, journal.writer, at, shape.value_bytes) for at, key in writes.items()})
        for sequence in writes:
            journal.acknowledge(sequence, time.monotonic())
    return journal


@attrs.define(eq=False)
class Trial:
    """The cluster, and what its clients have written."""

    cluster: LocalCluster
    client: Client
    shape: Shape
    workload: Workload
    filled: Journal
    moved_total: int = 0
    ideal_total: float = 0.0
    received_bytes: dict[int, int] = attrs.field(factory=dict)
    """By process id, so that nodes still count after they exit."""

    @contextlib.contextmanager
    def moving(self, share: float) -> Iterator[None]:
        """Count the bytes that nodes exchange in the block, in which this share of the data has to move."""
        before = self._moved_bytes()
        yield
        moved = self._moved_bytes() - before
        ideal = share * self._data_bytes()
        assert moved > ideal / 2
        self.moved_total += moved
        self.ideal_total += ideal

    def entries(self, position: int) -> int:
        report = self.cluster.report(position, "statistics")
        if "storage_entries" not in report:
            raise StartFailed(f"{self.cluster.addresses[position]} did not report its statistics")
        return int(report["storage_entries"])

    def restart(self, position: int) -> int:
        """Restart a node, wait for its state transfer, and return its entries."""

        def is_complete() -> bool:
            report = self.cluster.report(position, "ready")
            return bool(report.get("ready")) and report.get("warming_partitions") == 0

        self.cluster.restart(position)
        self._wait(is_complete, "state transfer did not finish")
        return self.entries(position)

    def remove(self, position: int) -> None:
        address = self.cluster.addresses[position]
        child = self.cluster.children[position]
        self.cluster.order(position, "leave", node=str(self.cluster.report(position, "status")["node"]))
        self._wait(lambda: not child.running, f"{address} did not leave")
        if child.process.returncode:
            raise StartFailed(f"{child.name} left with exit code {child.process.returncode}: {child.said()}")
        self.cluster.forget(position)
        self.wait_for_state(address, "left")

    def wait_for_state(self, address: str, state: str) -> None:
        """Wait until every node reports a member in this state."""

        def is_seen(position: int) -> bool:
            members = self.cluster.report(position, "status").get("members", ())
            return any((member["address"], member["place"]) == (address, state) for member in members)

        self._wait(lambda: all(map(is_seen, range(self.cluster.count))), f"not all nodes saw {address} as {state}")

    def _wait(self, is_done: Callable[[], bool], failure: str) -> None:
        def poll() -> bool:
            self._moved_bytes()
            return is_done()

        wait_until(poll, failure, _CHANGE_TIMEOUT_S)

    def _moved_bytes(self) -> int:
        for position, child in enumerate(self.cluster.children):
            if child.running and (report := self.cluster.report(position, "statistics")):
                names = ("transfer_bytes_in", "exchange_bytes_received")
                self.received_bytes[child.pid] = sum(int(report.get(name, 0)) for name in names)
        return sum(self.received_bytes.values())

    def _data_bytes(self) -> float:
        """Estimate the bytes of all keys and records from a sample."""
        keys = self.shape.keys
        sizes = []
        for key in keys[:: max(1, len(keys) // _SAMPLED_KEYS)]:
            for address in self.cluster.addresses:
                replica: Any = self.client.report("explain", key, address=address).get("copy", {})
                if replica.get("held"):
                    sizes.append(len(key) + int(replica["record"]["bytes"]))
                    break
        if not sizes:
            raise StartFailed("no node reported its record sizes")
        return sum(sizes) / len(sizes) * len(keys)

    def check_workload(self) -> None:
        """Check what the stopped workload saw, and read every acknowledged write back."""
        keys = self.shape.keys
        counts = self.workload.counts()
        assert [worker.crash for worker in self.workload.workers if worker.crash] == []
        assert (counts.failed, counts.unknown, counts.wrong_values) == (0, 0, 0), counts.errors
        journals = [*self.workload.journals, self.filled]
        verdict = check_writes(journals, keys, read_back(self.client, keys, acknowledged_keys(journals)))
        assert (verdict.lost_acknowledged_writes, verdict.foreign_values) == (0, 0), verdict.examples
        assert verdict.acknowledged_writes > len(keys)
