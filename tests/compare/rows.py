"""What a run records. Every row is a number of which less is better."""

import contextlib
import enum
import re
import threading
from collections import Counter
from typing import NamedTuple

FAULTS = ("pauses", "outages", "kill")
"""In any other phase, a single lost or doubled item is no noise."""


class Kind(enum.Enum):
    """A row is worse above ``factor`` times the old value plus ``floor``."""

    MISCOUNT = "lost or doubled", 3, 2
    WRONG_ANSWER = "wrong answer", 3, 4
    OUT_OF_ORDER = "out of order", 3, 4
    ERROR = "error", 3, 4
    CLOSED = "closed connections", 2, 8
    SLOW_CALLS = "slow calls", 3, 4
    SLOWEST_MS = "slowest ms", 3, 3000
    LOG = "node log", 3, 6
    COUNTER = "node counter", 4, 40
    GAUGE = "node gauge", 2.5, 100
    MISSED = "missed", 3, 20
    STORED_BYTES = "stored bytes", 1.5, 20
    CPU_US = "cpu us", 1.8, 10
    AGED_CPU = "aged/new cpu %", 1.5, 10
    SECONDS = "seconds", 2, 10
    BUSY = "machine", 1, 100
    """The share of the time without a free core, which is never worse."""

    def __new__(cls, label, factor, floor):
        kind = object.__new__(cls)
        kind._value_ = label
        kind.factor = factor
        kind.floor = floor
        return kind


class Row(NamedTuple):
    kind: Kind
    phase: str
    what: str

    def __str__(self):
        return f"{self.kind.value} | {self.phase} | {self.what}"

    @property
    def floor(self):
        return 0 if self.kind is Kind.MISCOUNT and self.phase not in FAULTS else self.kind.floor

    @classmethod
    def parse(cls, text):
        kind, phase, what = text.split(" | ", 2)
        return cls(Kind(kind), phase, what)


class Record:
    """Collects the rows of one phase, from any thread."""

    def __init__(self):
        self._values = Counter()
        self._bursts = set()
        self._lock = threading.Lock()

    def add(self, kind, what, amount=1):
        with self._lock:
            self._values[kind, what] += round(amount)

    def keep_highest(self, kind, what, amount):
        with self._lock:
            self._values[kind, what] = max(self._values[kind, what], round(amount))

    def add_burst(self, kind, what, source=None):
        """Count something once for each thread, source and disturbance, because its number depends on the timing."""
        burst = (kind, what, source, threading.get_ident())
        self.add(kind, what, burst not in self._bursts)
        self._bursts.add(burst)

    def begin_disturbance(self):
        self._bursts.clear()

    @contextlib.contextmanager
    def errors(self, prefix=""):
        """Record an error of the block by its text, without numbers and addresses."""
        try:
            yield
        except Exception as error:
            text = re.sub(r"Command #.* caused error: | : <?(redis|Redis).*", "", f"{type(error).__name__}: {error}")
            self.add_burst(Kind.ERROR, prefix + re.sub(r"\d[\d.:]*", "N", text)[:100])

    def take(self):
        """Return and forget the kind, the subject and the value of each row."""
        with self._lock:
            taken = [(kind.value, what, value) for (kind, what), value in self._values.items()]
            self._values.clear()
        return taken
