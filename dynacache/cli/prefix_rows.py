"""Chooses the rows of a table by prefix. A row that holds nearly everything says little, so it is divided further.

A key's *path* is its prefixes from the shortest on, such as ``shop``, ``shop:v2`` and ``shop:v2:cart``. The last one is
repeated, so that the keys directly below a prefix have a row of their own beside the longer prefixes.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from dynacache.core.observability.prefixes import is_function, prefix_of_key

Path = tuple[bytes, ...]

DEPTH_LIMIT: Final = 5
_NEARLY_ALL: Final = 0.9
_TELLING_SHARE: Final = 0.5
"""The parts that are shown must hold this much of their prefix. Those of ``user:ID:cart`` do not."""


def paths_of(key: bytes, below: bytes, delimiter: bytes) -> Iterator[Path]:
    """Yield each beginning of a key's path. It starts behind ``below``, with which the key begins."""
    prefix = prefix_of_key(key, delimiter)
    if not is_function(prefix) and len(prefix) <= len(below):
        prefix = below + prefix_of_key(key[len(below) :], delimiter)
    path: Path = (prefix,)
    yield path
    while len(path) < DEPTH_LIMIT and key.startswith(head := path[-1] + delimiter):
        part = prefix_of_key(key[len(head) :], delimiter)
        if not part:
            break
        path += (head + part,)
        yield path
    yield (*path, path[-1])


def chosen_paths(weights: Mapping[Path, float], count: int, start: int = 1) -> list[Path]:
    """Return paths that have no key in common, the heaviest first. They are at least ``start`` long."""
    rows = [path for path in weights if len(path) == start]
    total = sum(weights[path] for path in rows)
    while True:
        rows.sort(key=lambda path: (-weights[path], path))
        if not rows or weights[rows[0]] < _NEARLY_ALL * total:
            return rows
        largest, *others = rows
        parts = [path for path in weights if path[:-1] == largest]
        shown = sorted(map(weights.__getitem__, parts), reverse=True)[:count]
        if not parts or sum(shown) < _TELLING_SHARE * weights[largest]:
            return rows
        rows = parts + others
