"""Client threads that read and write keys at a fixed rate and keep a journal of their writes.

With a trace the workload is cache-aside: every miss is followed by a write.
"""

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence

import attrs

from dynacache.cli.harness.histogram import Histogram
from dynacache.cli.harness.journal import Journal, read_stamp, stamp
from dynacache.cli.harness.zipf import KeySampler
from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError

_DRAWS = 512


@attrs.frozen
class Shape:
    """The keys, mix and rate of a workload."""

    keys: tuple[bytes, ...]
    trace: tuple[int, ...] = ()
    """Positions in `keys`, in recorded order; empty draws them by Zipf's law."""
    zipf_exponent: float = 0.99
    read_share: float = 0.8
    value_bytes: int = 1024
    rate: float = 0.0
    """Requests per second of all workers together; 0 for no limit."""
    workers: int = 8
    seed: int = 1


@attrs.define
class Counts:
    """Requests by outcome."""

    requests: int = 0
    reads: int = 0
    hits: int = 0
    failed: int = 0
    unknown: int = 0
    wrong_values: int = 0
    errors: Counter[str] = attrs.field(factory=Counter)
    latencies: Histogram = attrs.field(factory=Histogram)

    def plus(self, other: "Counts") -> "Counts":
        """Return the sum of two counts."""
        return Counts(
            self.requests + other.requests,
            self.reads + other.reads,
            self.hits + other.hits,
            self.failed + other.failed,
            self.unknown + other.unknown,
            self.wrong_values + other.wrong_values,
            self.errors + other.errors,
            self.latencies.plus(other.latencies),
        )

    @property
    def hit_ratio(self) -> float:
        """Share of the reads that found a value."""
        return self.hits / self.reads if self.reads else 0.0

    @property
    def availability(self) -> float:
        """Share of the requests that were served."""
        return 1 - (self.failed + self.unknown) / self.requests if self.requests else 1.0


@attrs.define(eq=False)
class Worker:
    """One client thread."""

    number: int
    shape: Shape
    client: Client
    clock: Callable[[], float] = time.monotonic
    pause: Callable[[float], object] = time.sleep
    counts: Counts = attrs.field(factory=Counts)
    journal: Journal = attrs.field(init=False)
    crash: str = ""
    """The unexpected exception that stopped this worker, if any."""

    def __attrs_post_init__(self) -> None:
        """Create the worker's journal."""
        self.journal = Journal(self.number)

    def run(self, stopped: Callable[[], bool]) -> None:
        """Send requests at this worker's share of the rate until `stopped` returns true."""
        try:
            self._run(stopped)
        except Exception as error:
            self.crash = f"{type(error).__name__}: {error}"
            raise

    def _run(self, stopped: Callable[[], bool]) -> None:
        shape = self.shape
        source = random.Random(f"{shape.seed}/{self.number}")
        sampler = None if shape.trace else KeySampler(len(shape.keys), shape.zipf_exponent)
        interval = shape.workers / shape.rate if shape.rate else 0.0
        due = self.clock() + source.random() * interval
        cursor = self.number
        while not stopped():
            if sampler is not None:
                positions = sampler.draw(source, _DRAWS)
            else:
                positions = [shape.trace[(cursor + step * shape.workers) % len(shape.trace)] for step in range(_DRAWS)]
                cursor += _DRAWS * shape.workers
            for position in positions:
                if stopped():
                    return
                if interval:
                    early = due - self.clock()
                    if early > 0:
                        self.pause(early)
                    due = max(due + interval, self.clock() - 1)
                self._one(position, sampler is None or source.random() < shape.read_share)

    def _one(self, position: int, is_read: bool) -> None:
        if not is_read or (not self._read(position) and self.shape.trace):
            self._write(position)

    def _read(self, position: int) -> bool:
        """Read a key. Return False for a miss."""
        key = self.shape.keys[position]
        counts = self.counts
        began = self.clock()
        try:
            value = self.client.get(key)
        except DynacacheError as error:
            self._count_error(error, "failed")
            return True
        finally:
            counts.requests += 1
            counts.reads += 1
            counts.latencies.record(self.clock() - began)
        if value is None:
            return False
        counts.hits += 1
        found = read_stamp(value)
        if found is None or found.key != key:
            counts.wrong_values += 1
        return True

    def _write(self, position: int) -> None:
        key = self.shape.keys[position]
        counts = self.counts
        began = self.clock()
        sequence = self.journal.begin(position, began)
        try:
            self.client.set(key, stamp(key, self.number, sequence, self.shape.value_bytes))
        except DynacacheError as error:
            if error.definite:
                self.journal.refuse(sequence)
            self._count_error(error, "failed" if error.definite else "unknown")
        else:
            self.journal.acknowledge(sequence, self.clock())
        finally:
            counts.requests += 1
            counts.latencies.record(self.clock() - began)

    def _count_error(self, error: DynacacheError, outcome: str) -> None:
        if outcome == "failed":
            self.counts.failed += 1
        else:
            self.counts.unknown += 1
        self.counts.errors[f"{type(error).__name__}: {error}"[:200]] += 1


class Workload:
    """All workers together."""

    def __init__(self, shape: Shape, client: Client) -> None:
        """Prepare the workers; they share one client, which is safe between threads."""
        self.workers = [Worker(number, shape, client) for number in range(shape.workers)]
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=worker.run, args=(self._stop.is_set,), name=f"worker {worker.number}", daemon=True)
            for worker in self.workers
        ]

    def start(self) -> None:
        """Start the threads."""
        for thread in self._threads:
            thread.start()

    def stop(self, timeout_s: float = 30.0) -> bool:
        """Stop the threads after their current requests. Return whether they all stopped in time."""
        self._stop.set()
        deadline = time.monotonic() + timeout_s
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        return not any(thread.is_alive() for thread in self._threads)

    def counts(self) -> Counts:
        """Return the counts of all workers so far."""
        total = Counts()
        for worker in self.workers:
            total = total.plus(worker.counts)
        return total

    @property
    def journals(self) -> Sequence[Journal]:
        """The journal of each worker, by its number."""
        return [worker.journal for worker in self.workers]
