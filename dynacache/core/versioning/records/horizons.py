"""Horizons: how a key that is stored anew supersedes the versions that its coordinator has forgotten.

A coordinator that has evicted a key has lost its clock too. Its next write would be concurrent with whatever another
replica still holds, even with a value that was deleted long ago. That write therefore gets a *horizon*, the timestamp
up to which the coordinator may have forgotten versions. In a merge, it replaces any record that ends before its horizon
and has no actor in common with it. A counter that has been incremented since then loses only its earlier subtotals.

A horizon is the birth of an actor that never writes. As an entry of the clock it passes to every later version, and
needs no format of its own. Unlike the floor of a pruned clock, it spares the later writes of old actors.

The horizon is the timestamp of the key's ghost or watermark, and at least the clock skew before the write.

The miss before a fill may have asked no other owner. So a replica keeps a value that a client stored, if it has missed
no write up to the fill's horizon. It sends both versions to the other owners, and the fill loses as usual.
"""

from typing import Final

import attrs

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import WRITER_LIMIT, Actor
from dynacache.common.versioning.layout import (
    ENTRY,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    EXPIRY_AT,
    HEADER_BYTES,
    LOCAL_AT,
    N_LIMIT,
    TIME_AT,
    decode,
    encode,
    encode_clock,
)
from dynacache.core.versioning.collections.record import is_collected, is_partial
from dynacache.core.versioning.records.context import Context

BIRTH_BYTES: Final = 8
HORIZON_MARK: Final = ENTRY.pack(0, WRITER_LIMIT, N_LIMIT)[BIRTH_BYTES:]
"""What follows the timestamp in a horizon's clock entry."""


def horizon_of(record: bytes) -> int:
    """Return the latest horizon in a record's clock, or 0."""
    end = HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]
    if record.find(HORIZON_MARK, HEADER_BYTES, end) < 0:
        return 0
    for start in range(end - ENTRY_BYTES, HEADER_BYTES - 1, -ENTRY_BYTES):
        if record.startswith(HORIZON_MARK, start + BIRTH_BYTES):
            return int.from_bytes(record[start : start + BIRTH_BYTES])
    return 0


def is_horizon(actor: Actor, counter: int) -> bool:
    """Return whether an entry of a decoded clock is a horizon."""
    _, writer = actor
    return writer == WRITER_LIMIT and counter == N_LIMIT


def with_horizon(context: Context | None, horizon: int) -> Context | None:
    """Return the context for a write to an absent key. A horizon of 0 changes nothing."""
    if not horizon:
        return context
    clock = {} if context is None else dict(context.clock)
    clock[horizon, WRITER_LIMIT] = N_LIMIT
    return Context(clock, encode_clock(clock))


def replaces(record: bytes, other: bytes) -> bool:
    """Return whether ``other`` is unrelated to a record, and ends before its horizon."""
    horizon = horizon_of(record)
    if not horizon or int.from_bytes(other[TIME_AT:EXPIRY_AT]) >= horizon:
        return False
    return not is_partial(record) and _writers(record).isdisjoint(_writers(other))


def without_forgotten(merged: bytes, first: bytes, second: bytes) -> bytes:
    """Return the union of two records without the subtotals of one that end before the later horizon of the other.

    They would add to a value that has replaced them. They go as if the write had seen them, so with whatever is added
    to them concurrently. A fill replaces none, but its tombstone does, like that of any expired value.
    """
    horizon = horizon_of(merged)
    if not horizon or horizon_of(first) == horizon_of(second) or is_collected(merged):
        return merged
    anew = decode(max(first, second, key=horizon_of))
    if not kernel.fills_yield(anew.dots):
        return merged
    state = decode(merged)
    kept = {
        dot: version
        for dot, version in state.dots.items()
        if version.kind != kernel.COUNTER or version.time >= horizon or dot in anew.dots
    }
    if not kept or len(kept) == len(state.dots):
        return merged
    return encode(kernel.trimmed(attrs.evolve(state, dots=kept)), merged[LOCAL_AT])


def _writers(record: bytes) -> set[Actor]:
    if is_partial(record):
        return {actor for actor, _ in decode(record).cloud}
    entries = ENTRY.iter_unpack(record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]])
    return {(birth, writer) for birth, writer, _ in entries if birth and writer != WRITER_LIMIT}
