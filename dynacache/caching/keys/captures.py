"""What a cached function takes from its enclosing functions, such as the tenant of an application factory.

Captured values cannot go into the key: they may differ between processes whose invalidations must reach each other's
results. So the data among them become part of the results' shape (``results/entries.py``), which keeps results apart
under one key. Other objects, such as connections, cannot be compared between processes, and cause a warning.
"""

import contextlib
import functools
import hashlib
import inspect
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from types import CellType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any, Final

import attrs

from dynacache.caching.annotations import cells_of
from dynacache.caching.bytecode import assigned_cells
from dynacache.caching.keys.descriptions import describe
from dynacache.caching.results.annotation_outlines import is_standard

DEPTH_LIMIT: Final = 6
_CONTAINERS: Final = (list, tuple, dict, set, Counter, defaultdict)


@attrs.define(eq=False)
class Captures:
    """What the functions of one name have captured. Data that several of them hold count as they were at first."""

    _first: dict[str, tuple[Any, bytes]] = attrs.field(factory=dict)

    def digest(self, function: Any) -> bytes:
        """Return the digest of the data that a function has captured. It is empty if there are none."""
        digests = b""
        for name, value, _ in captured(inspect.unwrap(function)):
            first, digest = self._first.get(name, (None, None))
            if digest is None or value is not first:
                digest = b"".join(_digests(value, function))
            if name not in self._first and digest_of(value):  # only data are kept alive
                self._first[name] = value, digest
            digests += digest
        return hashlib.sha256(digests).hexdigest()[:16].encode() if digests else b""


def capture_warning(function: Any) -> str:
    """Return a warning if a function has captured objects that `Captures.digest` leaves out."""
    names = [name for name, value, _ in captured(inspect.unwrap(function)) if not all(_digests(value, function))]
    if not names:
        return ""
    return (
        f"{function.__qualname__} takes {', '.join(names)} from an enclosing function, which its keys leave out, so "
        "processes with different values would return each other's results; pass such a value as an argument, "
        "or give the decorator a key= template"
    )


def captured(function: Any) -> list[tuple[str, Any, CellType]]:
    """Return the variables that a function takes from enclosing ones, except state that it assigns, like a counter."""
    cells = cells_of(function)
    assigned = assigned_cells(function.__code__) if cells else ()
    found = []
    for name, cell in cells.items():
        if name not in assigned:
            with contextlib.suppress(ValueError):  # it has no value yet
                found.append((name, cell.cell_contents, cell))
    return found


def digest_of(value: Any) -> bytes:
    """Return the digest of data, and nothing for any other object."""
    if is_lazy_proxy(type(value)):
        return b""
    try:
        return hashlib.sha256(describe(value, is_self=True).encode()).digest()
    except Exception:
        return b""


def _digests(value: Any, *outer: Any) -> Iterator[bytes]:
    """Yield the digest of each part of a value that may be configuration. It is empty for one that is not data.

    Code, cache clients and working state, such as a lock or an empty list, yield nothing.
    """
    kind = type(value)
    if len(outer) > DEPTH_LIMIT or any(value is each for each in outer) or (kind in _CONTAINERS and not value):
        return
    if issubclass(kind, type | ModuleType) or kind.__module__.startswith("dynacache."):
        return
    if digest := digest_of(value):
        yield digest
    elif (parts := _parts_of(value)) is not None:
        for part in parts:
            yield from _digests(part, *outer, value)
    elif not is_standard(kind):
        yield b""


def _parts_of(value: Any) -> Iterable[Any] | None:
    """Return what a function or a container holds, or None for any other object."""
    kind = type(value)
    if kind is FunctionType:
        return [each for _, each, _ in captured(inspect.unwrap(value))]
    if kind is MethodType:
        return [value.__self__]
    if kind is functools.partial:
        return [value.func, value.args, value.keywords]
    if kind is SimpleNamespace:
        return [vars(value)]
    if issubclass(kind, dict):
        return list(dict.items(value))
    return list(value) if kind in (list, tuple) else None


def is_lazy_proxy(kind: type) -> bool:
    """Return whether the instances of a class stand for other objects, which looking at them would evaluate."""
    return any("__class__" in vars(base) for base in kind.__mro__[:-1])
