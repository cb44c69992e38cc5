"""The effect of invalidations on the versions of a key.

``invalidate`` commutes with ``kernel.merge`` as long as invalidated versions leave tombstones. Replicas that know the
same invalidations therefore agree, whatever arrived first.

A subtotal is dated by its first increment. An actor that missed an invalidation keeps adding to it, which
would otherwise return under the time of the latest increment.

A counter or member that gains more than 64 tags through merges is removed by any tag invalidation.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.expiry import remains
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.kernel import BLIND, COLLECTION, COUNTER, MAY_BE_OUTLIVED, TOMBSTONE, State, Version
from dynacache.common.versioning.ttl_changes import has_subtotal, unexpired

ALIVE: Final = 0
DEAD: Final = 1
GUARDED: Final = 2
WIPED: Final = 3
"""Unaffected; removed as by expiry; removed with a tombstone; removed without a trace, like all it superseded."""

Fate = Callable[[Version], int]
"""Returns the outcome for a version."""


def invalidate(state: State, fate: Fate) -> State:
    """Apply ``fate`` to every version. Returns the argument if nothing changes.

    A DEAD version leaves the tombstone that its expiry would, so that no older version takes its place. The tombstone
    of a GUARDED version is kept until it is reaped (``is_spent``). A WIPED version leaves only its dot in the context.
    """
    dots: dict[Dot, Version] = {}
    changed = False
    for dot, held in state.dots.items():
        version = unexpired(held) if has_subtotal(held) else held
        outcome = fate(version if version.kind != COUNTER else attrs.evolve(version, time=oldest_of(version)))
        if outcome == WIPED:
            changed = True
            continue
        if outcome != ALIVE and version.kind != TOMBSTONE:
            changed = True
            dots[dot] = _tombstone_of(version, outcome)
        else:
            dots[dot] = held
    return State(state.context, state.cloud, dots) if changed else state


def oldest_of(version: Version) -> int:
    """Return the hybrid time of a version's oldest content. For a subtotal, that is its first increment."""
    began = version.created_ms << COUNTER_BITS
    return began if version.kind == COUNTER and began < version.time >> COUNTER_BITS << COUNTER_BITS else version.time


def _tombstone_of(version: Version, outcome: int) -> Version:
    left = remains(version)
    if outcome == GUARDED:
        return attrs.evolve(left, flags=left.flags | MAY_BE_OUTLIVED)
    if version.kind == COLLECTION:
        # Members that this replica has not seen may have other tags, so the tombstone must not hide by timestamp.
        return attrs.evolve(left, flags=left.flags & ~BLIND)
    return left
