"""Causal contexts: the opaque version tokens that a read returns and a write passes back.

::

    format 1 B | fingerprint of the key 8 B | packed clock

A write with a context supersedes exactly what the context covers. A conditional write requires it to be current. The
first byte also says whether the read found a value, because expiry and invalidation do not change the clock.

A token is refused for any other key. Its clock could cover that key's dots by chance, and the write would supersede
versions that were never read.
"""

import struct
from typing import Final

import attrs

from dynacache.common.versioning.actors import Actor
from dynacache.common.versioning.kernel import COUNTER, clock_covers, clock_includes
from dynacache.common.versioning.layout import (
    DOT_INDEX_AT,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    ENTRY_LIMIT,
    HEADER_BYTES,
    KIND_AT,
    MANY,
    decode,
    decode_clock,
)
from dynacache.core.versioning.collections.cells import cell_dot, listed
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.errors import InvalidContext

_OF_A_MISS, _OF_A_VALUE = range(2)
"""The first byte of a token. A new format needs other numbers."""

_PREFIX: Final = struct.Struct(">BQ")

CONTEXT_LIMIT_BYTES: Final = _PREFIX.size + ENTRY_BYTES * ENTRY_LIMIT


@attrs.frozen
class Context:
    """The version vector that a reader saw, decoded and packed, and whether it found a value."""

    clock: dict[Actor, int]
    packed: bytes
    found: bool = True


def make_context(record: bytes | None, fingerprint: int, found: bool = True) -> bytes:
    """Return the token for ``record`` (None for an unknown key). ``fingerprint`` has 64 bits."""
    entries = b"" if record is None else record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]]
    return _PREFIX.pack(_OF_A_VALUE if found else _OF_A_MISS, fingerprint) + entries


def parse_context(token: object, fingerprint: int) -> Context:
    """Parse a token. Raises InvalidContext if it is malformed or belongs to another key."""
    if not isinstance(token, bytes):
        raise InvalidContext(f"invalid version: got {type(token).__name__}, expected bytes")
    if not _PREFIX.size <= len(token) <= CONTEXT_LIMIT_BYTES:
        raise InvalidContext(
            f"invalid version: got {len(token)} bytes, expected {_PREFIX.size} to {CONTEXT_LIMIT_BYTES}"
        )
    kind, made_for = _PREFIX.unpack_from(token)
    if kind not in (_OF_A_MISS, _OF_A_VALUE):
        raise InvalidContext(f"invalid version: got format {kind}, expected {_OF_A_MISS} or {_OF_A_VALUE}")
    if made_for != fingerprint:
        raise InvalidContext("the version was read from another key")
    packed = token[_PREFIX.size :]
    if len(packed) % ENTRY_BYTES:
        raise InvalidContext(f"invalid version: its clock has {len(packed)} bytes, not a multiple of {ENTRY_BYTES}")
    clock = decode_clock(packed)
    if len(clock) != len(packed) // ENTRY_BYTES or list(clock) != sorted(clock) or 0 in clock.values():
        raise InvalidContext("invalid version: its clock is not in canonical order or has a zero counter")
    return Context(clock, packed, kind == _OF_A_VALUE)


def covers(context: Context, record: bytes) -> bool:
    """Return whether the reader saw every live version of the record."""
    if record[KIND_AT] == MANY:
        state = decode(record)  # an increment keeps its cell's dot, and only advances the clock
        counted = [(dot[0], state.context[dot[0]]) for dot, each in state.dots.items() if each.kind == COUNTER]
        return all(clock_covers(context.clock, dot) for dot in [*state.dots, *counted])
    start = HEADER_BYTES + ENTRY_BYTES * record[DOT_INDEX_AT]
    (dot,) = decode_clock(record[start : start + ENTRY_BYTES]).items()
    return clock_covers(context.clock, dot)


def reaches(record: bytes, context: Context) -> bool:
    """Return whether the record includes everything that the reader saw."""
    entries = record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]]
    if entries == context.packed:
        return True
    return clock_includes(decode_clock(entries), context.clock)


def current(context: Context, record: bytes, found: bool = True) -> bool:
    """Return whether the record is exactly the version that was read, and has not expired or been invalidated since."""
    return context.found == found and covers(context, record) and reaches(record, context)


def may_end(context: Context, record: bytes) -> bool:
    """Return whether a delete with this context may remove a version or member, here or on another replica."""
    if not reaches(record, context) or covers(context, record):
        return True
    if record[KIND_AT] != MANY:
        return False
    collection = decode_collection(record)
    if any(clock_covers(context.clock, dot) for dot in collection.state.dots):
        return True
    members = collection.pages.items()
    return any(clock_covers(context.clock, cell_dot(cell)) for _, cells in members for cell in listed(cells))
