"""Sorts many items without blocking the node."""

import heapq
from collections.abc import Callable, Generator, Iterable
from itertools import islice
from typing import Any, TypeVar

T = TypeVar("T")
Step = TypeVar("Step")


def sorted_in_slices(
    items: Iterable[T], *, key: Callable[[T], Any] | None = None, slice_count: int, pause: Callable[[int], Step]
) -> Generator[Step, Any, list[T]]:
    """Return what ``sorted`` would, from a merge sort that holds the keys of only one slice at a time.

    Before every slice but the first, it yields what ``pause`` returns for the number of items in that slice.
    """
    remaining: Iterable[Any] = iter(items)
    runs: list[list[Any]] = []
    while run := list(islice(remaining, slice_count)):
        if runs:
            yield pause(len(run))
        runs.append(sorted(run, key=key))
    if len(runs) == 1:
        return runs[0]
    merged = heapq.merge(*runs, key=key)
    ordered: list[T] = []
    for run in runs:
        yield pause(len(run))
        ordered += islice(merged, len(run))
    return ordered
