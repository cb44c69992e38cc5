"""Latency histograms as lists of counts: one per bound, and a last one for everything slower."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from typing import Final

BOUNDS_S: Final[tuple[float, ...]] = (
    5e-5,
    1e-4,
    2.5e-4,
    5e-4,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
)
"""The inclusive upper bound of each bucket."""


def bucket_of(seconds: float) -> int:
    """Return the position of the count that a duration adds to."""
    return bisect_left(BOUNDS_S, seconds)


def merged(histograms: Iterable[Sequence[int]]) -> list[int]:
    """Add histograms up. None at all give an empty one."""
    return [sum(counts) for counts in zip([0] * (len(BOUNDS_S) + 1), *histograms, strict=True)]


def quantile_s(counts: Sequence[int], share: float) -> float | None:
    """Estimate a quantile by linear interpolation, as Prometheus does. Return None for an empty histogram."""
    rank = share * sum(counts)
    if not rank:
        return None
    lower_s = 0.0
    for upper_s, count in zip(BOUNDS_S, counts, strict=False):
        if rank <= count:
            return lower_s + (upper_s - lower_s) * rank / count
        rank -= count
        lower_s = upper_s
    return lower_s
