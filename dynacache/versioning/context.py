"""Contexts: the opaque version tokens that readers carry back to writers.

What: ``first byte | fingerprint of the key, 8 B | packed clock``. A write with a context supersedes exactly what the
context covers; a conditional write demands that its context is current. The first byte is the format, and says whether
there was a value to read: what a value leaves when it expires or is invalidated has the clock of the value.

Invariant: a token taken for one key is refused for every other, and no bytes from outside make anything but a Context
or an InvalidContext that names what is wrong with them.

Why bound to the key: a clock of one key covers dots of another only by chance, and then a write would silently
supersede what its writer never read. Why opaque: clients that cannot look inside cannot come to depend on the layout.
"""

import struct

import attrs

from dynacache.errors import InvalidContext
from dynacache.versioning.actors import Actor
from dynacache.versioning.cells import cell_dot, listed
from dynacache.versioning.collected import opened
from dynacache.versioning.kernel import clock_covers, clock_includes
from dynacache.versioning.layout import (
    ENTRY_BYTES,
    ENTRY_LIMIT,
    HEADER_BYTES,
    MANY,
    decode,
    decode_clock,
)

__all__ = [
    "CONTEXT_LIMIT_BYTES",
    "Context",
    "covers",
    "current",
    "make_context",
    "may_end",
    "parse_context",
    "reaches",
]

_OF_A_MISS, _OF_A_VALUE = range(2)
"""First byte of every token; another format takes other numbers."""

_PREFIX = struct.Struct(">BQ")

CONTEXT_LIMIT_BYTES = _PREFIX.size + ENTRY_BYTES * ENTRY_LIMIT
"""Length of the longest token."""


@attrs.frozen
class Context:
    """What a reader had seen of one key: a version vector, and the same vector packed; ``found``: there was a value."""

    clock: dict[Actor, int]
    packed: bytes
    found: bool = True


def make_context(record: bytes | None, fingerprint: int, found: bool = True) -> bytes:
    """Return the token for what ``record`` holds of the key with this 64-bit fingerprint; None is a key never seen.
    ``found``: its reader is shown a value."""
    entries = b"" if record is None else record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[3]]
    return _PREFIX.pack(_OF_A_VALUE if found else _OF_A_MISS, fingerprint) + entries


def parse_context(token: bytes, fingerprint: int) -> Context:
    """Read a token back. Raises InvalidContext if it is malformed or was made for a key of another fingerprint."""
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
    """Return whether the reader had seen every version that lives in the record."""
    if record[1] == MANY:
        return all(clock_covers(context.clock, dot) for dot in decode(record).dots)
    start = HEADER_BYTES + ENTRY_BYTES * record[4]
    (dot,) = decode_clock(record[start : start + ENTRY_BYTES]).items()
    return clock_covers(context.clock, dot)


def reaches(record: bytes, context: Context) -> bool:
    """Return whether the record includes all that the reader had seen (a session's reads must not go back)."""
    entries = record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[3]]
    if entries == context.packed:
        return True
    return clock_includes(decode_clock(entries), context.clock)


def current(context: Context, record: bytes, found: bool = True) -> bool:
    """Return whether the record is the very version that was read: nothing in it is newer, it misses nothing, and a
    value is ``found`` in it if there was one. What has ended by its time or an epoch is superseded by nothing."""
    return context.found == found and covers(context, record) and reaches(record, context)


def may_end(context: Context, record: bytes) -> bool:
    """Return whether a delete with this context may end anything: a version or a member in the record, or what the
    record has never seen, which another replica may hold."""
    if not reaches(record, context) or covers(context, record):
        return True
    if record[1] != MANY:
        return False
    collection = opened(record)
    if any(clock_covers(context.clock, dot) for dot in collection.state.dots):
        return True
    cells = (cell_dot(cell) for _, cells in collection.pages.items() for cell in listed(cells))
    return any(clock_covers(context.clock, dot) for dot in cells)
