"""Counts the findings that checkers excuse, so that an exemption that is too wide shows in a run's output.

The counts join the run's coverage counters. Outside ``counting`` nothing is recorded.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

__all__ = ["counting", "exempt", "used"]

_PREFIX = "exemption "
_counts: ContextVar[Counter[str] | None] = ContextVar("exemptions", default=None)


def exempt(invariant: str, reason: str, applies: object = True) -> bool:
    """Return whether there is a reason and it applies, and count it if so. Call this last, on an actual finding."""
    if not (reason and applies):
        return False
    counts = _counts.get()
    if counts is not None:
        counts[f"{_PREFIX}{invariant}: {reason}"] += 1
    return True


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
