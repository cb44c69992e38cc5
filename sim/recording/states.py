"""Records as the checkers read them, with a dot for each write."""

from collections.abc import Container

import attrs

from dynacache.common.versioning import layout
from dynacache.common.versioning.actors import FLOOR, Dot
from dynacache.common.versioning.kernel import BLIND, COUNTER, EXPIRED, LEGACY, State, Version
from dynacache.common.versioning.layout import KIND_AT


def decode(record: bytes, collections: Container[Dot] = ()) -> State:
    """Decode a record, and name each subtotal after its latest increment.

    A cell keeps the dot of its first increment, while its actor's entry in the clock advances. The tombstone of a
    collection version can look like that of a cell, so the caller may name the dots of ``collections``.
    """
    state = layout.decode(record)
    if record[KIND_AT] != layout.MANY:
        return state
    dots = {dot if dot in collections else _latest(state, dot, each): each for dot, each in state.dots.items()}
    return attrs.evolve(state, dots=dots)


def _latest(state: State, dot: Dot, version: Version) -> Dot:
    is_cell = version.kind == COUNTER or (version.flags & (EXPIRED | BLIND | LEGACY) == EXPIRED and not state.cloud)
    if not is_cell or dot[0][0] < state.context.get(FLOOR, 0):
        return dot
    later = [n for (actor, n), each in state.dots.items() if actor == dot[0] and each.time > version.time]
    if later and version.kind != COUNTER:  # invalidated collection versions leave such tombstones too, one for each
        return dot
    return dot[0], max(dot[1], min(later, default=state.context.get(dot[0], 0) + 1) - 1)
