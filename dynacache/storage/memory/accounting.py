"""Computes the memory that CPython uses for ``bytes`` objects and dictionaries from their lengths.

Calling ``sys.getsizeof`` would cost more than the rest of a write. Objects up to 512 bytes come from pools in steps of
16 bytes, and larger ones from ``malloc``, which adds 8. A dictionary has 2**k index slots and room for two thirds as
many 24-byte entries; when full, it grows to the next power of two above three times its live entries. Header sizes are
measured at import, so they follow the interpreter version.
"""

import sys
from collections.abc import Sequence
from typing import TypeVar

import attrs

__all__ = [
    "Budget",
    "Usage",
    "capacity",
    "dictionary_bytes",
    "grown_dictionary_bytes",
    "object_bytes",
    "objects_bytes",
    "stored_bytes",
]

_V = TypeVar("_V")

_STEP = 16
_WHOLE_STEPS = -_STEP
"""The mask that rounds down to them."""

_POOL_LIMIT = 512
_MALLOC_HEADER = 8
_BYTES_HEADER = sys.getsizeof(b"")
_SMALL = _POOL_LIMIT - _BYTES_HEADER
_SMALL_SURPLUS = _BYTES_HEADER + _STEP - 1
_LARGE_SURPLUS = _SMALL_SURPLUS + _MALLOC_HEADER

_SLOT_BYTES = 24
_LEAST_LOG = 3
_MOST_LOG = 40


def object_bytes(length: int) -> int:
    """Return the memory that a ``bytes`` object of ``length`` bytes occupies."""
    return (length + _SMALL_SURPLUS if length <= _SMALL else length + _LARGE_SURPLUS) & _WHOLE_STEPS


_BYTES_OF_SMALL = list(map(object_bytes, range(_SMALL + 1)))


def stored_bytes(key: bytes, record: bytes) -> int:
    """Return the memory that a key and its record occupy."""
    length = len(record)
    try:
        return _BYTES_OF_SMALL[len(key)] + (
            length + (_SMALL_SURPLUS if length <= _SMALL else _LARGE_SURPLUS) & _WHOLE_STEPS
        )
    except IndexError:
        return object_bytes(len(key)) + object_bytes(length)


def objects_bytes(objects: Sequence[bytes]) -> int:
    """Return the memory that some ``bytes`` objects occupy; none of them the same twice."""
    lengths = list(map(len, objects))
    if max(lengths, default=0) <= _SMALL:
        return sum([length + _SMALL_SURPLUS & _WHOLE_STEPS for length in lengths])
    return sum(map(object_bytes, lengths))


def _room(log: int) -> int:
    return (2 << log) // 3


def _index_bytes(log: int) -> int:
    return (1 if log < 8 else 2 if log < 16 else 4 if log < 32 else 8) << log


_HEADER_BYTES = sys.getsizeof({b"": b""}) - _index_bytes(_LEAST_LOG) - _SLOT_BYTES * _room(_LEAST_LOG)

_BYTES_OF_LOG = [_HEADER_BYTES + _index_bytes(log) + _SLOT_BYTES * _room(log) for log in range(_MOST_LOG)]
_ROOM_OF_BYTES = {_BYTES_OF_LOG[log]: _room(log) for log in range(_LEAST_LOG, _MOST_LOG)}


def dictionary_bytes(entries: dict[bytes, _V]) -> int:
    """Return what a dictionary occupies, without what it refers to."""
    return sys.getsizeof(entries)


def capacity(size_bytes: int) -> int:
    """Return how many insertions a dictionary of ``size_bytes`` takes in all before it grows (0 when empty)."""
    return _ROOM_OF_BYTES.get(size_bytes, 0)


def grown_dictionary_bytes(count: int) -> int:
    """Return what a full dictionary with ``count`` live entries will occupy once one more comes."""
    return _BYTES_OF_LOG[max(_LEAST_LOG, (3 * count - 1).bit_length())] if count else _BYTES_OF_LOG[_LEAST_LOG]


@attrs.define(eq=False)
class Budget:
    """The memory limit in force, and the running total that every part of the engine adds to."""

    limit_bytes: int
    used_bytes: int = 0


@attrs.frozen
class Usage:
    """Bytes by share. Their sum is what the limit bounds."""

    base_bytes: int
    """Memory used by an empty store: dictionaries and the eviction policy's cells."""

    entries_bytes: int
    """Keys and records of live entries, and their dictionaries."""

    tombstones_bytes: int
    """Keys and records of tombstones, and their dictionaries."""

    expiry_bytes: int
    """The wheel. The keys in it are those of the entries."""

    ghosts_bytes: int
    """Ghosts."""

    trees_bytes: int
    """The leaves of the Merkle trees."""

    @property
    def total_bytes(self) -> int:
        """All shares together."""
        held = self.base_bytes + self.entries_bytes + self.tombstones_bytes
        return held + self.expiry_bytes + self.ghosts_bytes + self.trees_bytes
