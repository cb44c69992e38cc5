"""The application. Each caller has keys of its own, so it knows what every read should return."""

import threading
import time
from collections import Counter, deque
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from dynacache.cli.bench.report import Record

_INTERVAL_S: Final = 0.04
_NOTICED_S: Final = 0.1
"""A longer call counts as waiting."""
_VALUES: Final = 300
_COUNTERS: Final = 30
_RECENT_KEYS: Final = 20


class Caller:
    """Makes 25 calls a second through a dynacache or redis-py client: 60 % gets, 25 % sets and 15 % increments."""

    def __init__(self, client: Any, prefix: str, seed: int) -> None:
        self.durations_s: list[float] = []
        self.errors: Counter[str] = Counter()
        self.stale_reads = 0
        self.lost_writes = 0
        self.doubled_writes = 0
        self._client = client
        self._add_one = client.increment if hasattr(client, "increment") else client.incr
        self._prefix = prefix
        self._random = Random(seed)
        self._recent = deque([f"{prefix}:value:0"], _RECENT_KEYS)
        self._values: Counter[str] = Counter()
        """The last acknowledged value of each key. Values only grow."""
        self._attempted: Counter[str] = Counter()
        self._acknowledged: Counter[str] = Counter()
        """Increments by key."""

    def run(self, stop: threading.Event) -> None:
        """Make calls until the event is set."""
        self.call()
        while not stop.wait(max(0.0, _INTERVAL_S - self.durations_s[-1])):
            self.call()

    def call(self) -> None:
        """Make one call, and record its duration and any error."""
        (operation,) = self._random.choices((self._get, self._set, self._increment), (60, 25, 15))
        began_s = time.monotonic()
        try:
            operation()
        except Exception as error:  # the libraries' errors have no other common base
            self.errors[type(error).__name__] += 1
        self.durations_s.append(time.monotonic() - began_s)

    def read_back(self) -> None:
        """Count the writes that were lost or applied twice."""
        self.lost_writes = sum(self._read(key) < value for key, value in self._values.items())
        for key, attempted in self._attempted.items():
            count = self._read(key)
            self.lost_writes += max(0, self._acknowledged[key] - count)
            self.doubled_writes += max(0, count - attempted)

    def _read(self, key: str) -> int:
        return int(self._client.get(key) or 0)

    def _get(self) -> None:
        key = self._random.choice(self._recent)
        self.stale_reads += self._read(key) < self._values[key]

    def _set(self) -> None:
        key = f"{self._prefix}:value:{self._random.randrange(_VALUES)}"
        value = len(self.durations_s) + 1
        self._client.set(key, value)
        self._values[key] = value
        self._recent.append(key)

    def _increment(self) -> None:
        key = f"{self._prefix}:counter:{self._random.randrange(_COUNTERS)}"
        self._attempted[key] += 1
        self._add_one(key)
        self._acknowledged[key] += 1


def figures_of(callers: Sequence[Caller]) -> Record:
    """Add up what the callers of one client saw."""
    durations_s = [each for caller in callers for each in caller.durations_s]
    errors = sum((caller.errors for caller in callers), Counter[str]())
    return {
        "calls": len(durations_s),
        "failed": errors.total(),
        "longest_s": round(max(durations_s), 1),
        "lost_s": round(sum(each for each in durations_s if each > _NOTICED_S), 1),
        "lost_writes": sum(caller.lost_writes for caller in callers),
        "doubled_writes": sum(caller.doubled_writes for caller in callers),
        "stale_reads": sum(caller.stale_reads for caller in callers),
        "errors": sorted(errors),
    }
