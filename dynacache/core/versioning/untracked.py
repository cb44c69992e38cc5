"""Keeps cached data out of garbage collections, whose pauses would otherwise grow with it.

The collector only looks for reference cycles. Reference counting frees an untracked object as usual.
"""

import ctypes
import gc
from collections.abc import Iterable
from typing import TypeVar

_K = TypeVar("_K")
_V = TypeVar("_V")

_untrack = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def untrack(objects: Iterable[object]) -> None:
    """Hide objects from the collector. They must never be part of a cycle, which would leak."""
    for each in filter(gc.is_tracked, objects):
        _untrack(each)


class StartupDict(dict[_K, _V]):
    """A dictionary that ``gc.freeze`` covers even while it is empty, so that no collection visits its later items."""

    __slots__ = ()
