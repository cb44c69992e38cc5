"""The reasons for which a checker may accept a finding or exclude an operation, and how often each was used.

Every exemption rests on a sentence of the manual, which the table in ``docs/internals/simulator.md`` quotes. It needs
evidence about the key and the time of the finding. The counts join the run's coverage counters.
"""

import enum
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

_PREFIX = "exemption "
_TOTAL = "all exemptions"
_counts: ContextVar[Counter[str] | None] = ContextVar("exemptions", default=None)


class Exemption(enum.StrEnum):
    """An outcome that the manual allows."""

    EXPIRY = "expiry"
    INVALIDATION = "invalidation"
    SLOPPY_INVALIDATION = "sloppy invalidation"
    EVICTION = "eviction"
    WATERMARK = "watermark"
    FULL_STORE = "full store"
    SHARE_EXCEEDED = "share exceeded"
    HINTS_FULL = "hints full"
    MEMBER_DOWN = "member down"
    SHRUNK_STORE = "shrunk store"
    TOMBSTONE_REMOVED = "tombstone removed"
    SIBLING = "sibling"
    UNKNOWN_OUTCOME = "unknown outcome"
    REPEATED_WRITE = "repeated write"
    MEMORY_LOST = "memory lost"
    HINT_LOST = "hint lost"
    DISK_DAMAGED = "disk damaged"
    SETTINGS_LOST = "settings lost"
    WRONG_CLOCK = "wrong clock"
    UNMEASURED_CLOCK = "unmeasured clock"
    LONG_ABSENCE = "long absence"
    STALE_REPLICA = "stale replica"
    LAGGING_NODE = "lagging node"
    FORMER_OWNER = "former owner"
    SECOND_LOADER = "second loader"
    SHARED_LEASE = "shared lease"
    HIDDEN_DELETE = "hidden delete"
    RECENT_START = "recent start"
    UNREACHABLE_MEMBER = "unreachable member"
    SLOW_DETECTOR = "slow detector"
    LOWERED_LIMIT = "lowered limit"
    NEW_SHARE = "new share"
    TOUCH = "touch"
    ABSENT_KEY = "absent key"
    NEW_CLUSTER = "new cluster"
    EVENTS_OFF = "events off"
    OLD_VERSION = "old version"
    TWO_COORDINATORS = "two coordinators"
    PARTIAL_MOVE = "partial move"
    FAULT_WINDOW = "fault window"
    OTHER_FAULT = "other fault"
    SEVERAL_FAULTS = "several faults"
    FEW_REPLICAS = "few replicas"
    LEVEL_ONE = "level one"
    RETRY = "retry"
    HEALTHY_ONLY = "healthy only"


def exempt(invariant: str, reason: Exemption | None, applies: object = True) -> bool:
    """Return whether there is a reason and it applies, and count it if so. Call this last, on an actual finding."""
    if reason is None or not applies:
        return False
    count(f"{_PREFIX}{invariant}: {reason}")
    count(_TOTAL)
    return True


def count(name: str) -> None:
    """Add one to a coverage counter of the run that is being checked."""
    counts = _counts.get()
    if counts is not None:
        counts[name] += 1


def total_used() -> int:
    """Return how many exemptions the run that is being checked has used so far."""
    counts = _counts.get()
    return 0 if counts is None else counts[_TOTAL]


@contextmanager
def counting(coverage: Counter[str]) -> Iterator[None]:
    """Add the exemptions used inside the block to a run's coverage counters."""
    token = _counts.set(coverage)
    try:
        yield
    finally:
        _counts.reset(token)


def used(coverage: Mapping[str, int]) -> dict[str, int]:
    """Return the exemptions among coverage counters."""
    return {name: count for name, count in coverage.items() if name.startswith(_PREFIX)}
