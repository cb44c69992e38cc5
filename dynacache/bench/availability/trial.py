"""A cluster under a checked workload, for scenarios that change it.

Each phase records what the clients saw and how many bytes moved between nodes. At the end, every acknowledged write is
read back.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import attrs

from dynacache.client.io.blocking.client import Client
from dynacache.harness.checker import Verdict, acknowledged_keys, judge
from dynacache.harness.journal import Journal, stamp
from dynacache.harness.local_cluster import LocalCluster
from dynacache.harness.processes import StartFailed
from dynacache.harness.read_back import read_back
from dynacache.harness.workload import Counts, Shape, Workload

__all__ = ["Stretch", "Trial", "shape_of_trial"]

_FILL_BATCH = 250
_SAMPLE = 40
_PAUSE_S = 0.1
_RECEIVED = ("transfer_bytes_in", "exchange_bytes_received")


@attrs.frozen
class Stretch:
    """One phase of a trial, as the clients saw it."""

    name: str
    seconds: float
    requests: int
    failed: int
    unknown: int
    p50_ms: float
    p99_ms: float
    moved_bytes: int
    """Bytes that nodes took in from each other by transfers and repair."""
    ideal_bytes: int = 0
    """The least that a change of members has to move; 0 where nothing has to."""


def shape_of_trial(keys: int, value_bytes: int, rate: float, seed: int) -> Shape:
    """The load of a trial: keys used evenly, as many reads as writes, so that much is written while data move."""
    names = tuple(b"trial:%08d" % number for number in range(keys))
    return Shape(
        keys=names, zipf_exponent=0.0, read_share=0.5, value_bytes=value_bytes, rate=rate, workers=4, seed=seed
    )


@attrs.define(eq=False)
class Trial:
    """One cluster under load."""

    cluster: LocalCluster
    shape: Shape
    log: Callable[[str], None]
    stretches: list[Stretch] = attrs.field(factory=list)
    workload: Workload = attrs.field(init=False)
    _client: Client = attrs.field(init=False)
    _filled: Journal = attrs.field(init=False)
    _received: dict[int, int] = attrs.field(factory=dict, init=False)
    """Bytes taken in, by process id."""

    def __attrs_post_init__(self) -> None:
        """Give the fill the writer's number after the last user's."""
        self._filled = Journal(self.shape.workers)

    def start(self) -> None:
        """Start the nodes, write every key and start the workload. Raises StartFailed."""
        self.log(f"starting {self.cluster.count} nodes on {', '.join(self.cluster.addresses)}")
        self.cluster.start()
        self.log(f"cluster ready after {self.cluster.wait_until_agreed():.1f} s")
        self._client = self.cluster.connect()
        self.log(f"writing {len(self.shape.keys):,} keys")
        self._fill()
        self.workload = Workload(self.shape, self._client)
        self.workload.start()

    def _fill(self) -> None:
        keys, journal = self.shape.keys, self._filled
        for start in range(0, len(keys), _FILL_BATCH):
            positions = range(start, min(start + _FILL_BATCH, len(keys)))
            sequences = [journal.begin(position, time.monotonic()) for position in positions]
            pairs = zip(positions, sequences, strict=True)
            values: dict[Any, bytes] = {
                keys[p]: stamp(keys[p], journal.writer, s, self.shape.value_bytes) for p, s in pairs
            }
            self._client.set_many(values)
            for sequence in sequences:
                journal.acknowledge(sequence, time.monotonic())

    @contextmanager
    def stretch(self, name: str, ideal_copies: float = 0.0) -> Iterator[None]:
        """Time the block; `ideal_copies` is how many copies of all the data have to move in it."""
        self.log(name)
        before, moved = self.workload.counts(), self._moved()
        began = time.monotonic()
        yield
        seconds = time.monotonic() - began
        counts = self.workload.counts()
        latencies = counts.latencies.since(before.latencies)
        self.stretches.append(
            Stretch(
                name=name,
                seconds=round(seconds, 2),
                requests=counts.requests - before.requests,
                failed=counts.failed - before.failed,
                unknown=counts.unknown - before.unknown,
                p50_ms=round(latencies.percentile_ms(0.5), 3),
                p99_ms=round(latencies.percentile_ms(0.99), 3),
                moved_bytes=self._moved() - moved,
                ideal_bytes=int(ideal_copies * self.data_bytes()) if ideal_copies else 0,
            )
        )

    def p99_ms_of(self, before: Counts) -> float:
        """The 99th percentile of all requests since an earlier moment."""
        return self.workload.counts().latencies.since(before.latencies).percentile_ms(0.99)

    def wait(self, seconds: float) -> None:
        """Let the load go on."""
        ends = time.monotonic() + seconds
        while (left := ends - time.monotonic()) > 0:
            time.sleep(min(_PAUSE_S, left))

    def until(self, holds: Callable[[], bool], timeout_s: float, what: str) -> None:
        """Wait until something holds, and keep an eye on the nodes; raises StartFailed."""
        ends = time.monotonic() + timeout_s
        while not holds():
            self._moved()
            if time.monotonic() > ends:
                raise StartFailed(f"{what}: not finished within {timeout_s:g} s")
            time.sleep(_PAUSE_S)

    def is_complete(self, position: int) -> bool:
        """Whether a node is ready and holds everything that it owns."""
        report = self.cluster.report(position, "ready")
        return bool(report.get("ready")) and report.get("warming_partitions") == 0

    def data_bytes(self) -> int:
        """Bytes of one copy of all the data as it travels: keys and records, from a sample."""
        keys = self.shape.keys[:: max(1, len(self.shape.keys) // _SAMPLE)]
        sizes = [size for key in keys if (size := self._record_bytes(key))]
        if not sizes:
            raise StartFailed("no node reported its record sizes")
        return int(sum(sizes) / len(sizes) * len(self.shape.keys))

    def _record_bytes(self, key: bytes) -> int:
        for address in self.cluster.addresses:
            copy: Any = self._client.report("explain", key, address=address).get("copy", {})
            if copy.get("held"):
                return len(key) + int(copy["record"]["bytes"])
        return 0

    def _moved(self) -> int:
        for position, child in enumerate(self.cluster.children):
            report = self.cluster.report(position, "statistics") if child.running else {}
            if report:
                self._received[child.pid] = sum(int(report.get(name, 0)) for name in _RECEIVED)
        return sum(self._received.values())

    def finish(self) -> Verdict:
        """Stop the workload and check every acknowledged write. Raises StartFailed if a worker crashed."""
        ended = self.workload.stop()
        crashes = [worker.crash for worker in self.workload.workers if worker.crash]
        if crashes or not ended:
            raise StartFailed(f"the workload failed: {'; '.join(crashes) or 'a request never finished'}")
        journals: Sequence[Journal] = [*self.workload.journals, self._filled]
        positions = acknowledged_keys(journals)
        self.log(f"reading back {len(positions):,} keys at quorum")
        return judge(journals, self.shape.keys, read_back(self._client, self.shape.keys, positions))

    def close(self) -> None:
        """Stop the workload and close its connections."""
        if hasattr(self, "workload"):
            self.workload.stop()
        if hasattr(self, "_client"):
            self._client.close()
        self.cluster.close()
