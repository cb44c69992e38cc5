"""The `last_write_wins` mode: keep only the newest of several concurrent versions.

Versions are totally ordered by (not a fill, time, dot), and the context still covers the losers. Replicas therefore
converge in any merge order, even while some do not know the mode yet.

Deletes compete like values. Subtotals and collections merge instead. Their tombstones (EXPIRED without BLIND) hide
nothing and do not compete either: beating a delete would restore what it hid, and beating a value would drop one that
was never replaced. A delete stays beside a newer expiry, which may be that of a collection that lives on elsewhere.

A winner that may expire before a loser gets MAY_BE_OUTLIVED. It then leaves a tombstone, so that a replica that never
saw it cannot bring the loser back.
"""

import attrs

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.attachments import may_lack_a_tag
from dynacache.common.versioning.kernel import (
    BLIND,
    COUNTER,
    EXPIRED,
    FILL,
    MAY_BE_OUTLIVED,
    REGISTER,
    TAGGED,
    State,
    Version,
)
from dynacache.common.versioning.layout import LOCAL_AT, decode, encode
from dynacache.core.versioning.collections.record import decode_collection, encode_collection, is_collected


def keep_newest(record: bytes) -> tuple[bytes, int]:
    """Return the record without the losing versions, and the number of values dropped."""
    state = decode(record)
    reduced, lost = newest_of(state)
    if reduced is state:
        return record, 0
    if is_collected(record):
        return encode_collection(attrs.evolve(decode_collection(record), state=reduced), record[LOCAL_AT]), lost
    return encode(reduced, record[LOCAL_AT]), lost


def newest_of(state: State) -> tuple[State, int]:
    """Like ``keep_newest``, on a decoded state. Returns the same state if there is no conflict."""
    competing = {dot: version for dot, version in state.dots.items() if _competes(version)}
    if len(competing) < 2:
        return state, 0
    winner = max(competing, key=lambda dot: _order(dot, competing[dot]))
    losers = {dot: version for dot, version in competing.items() if dot != winner}
    if competing[winner].flags & EXPIRED:
        losers = {
            dot: version for dot, version in losers.items() if version.kind == REGISTER or version.flags & EXPIRED
        }
    if not losers:
        return state, 0
    kept = {dot: version for dot, version in state.dots.items() if dot not in losers}
    kept[winner] = _marked(competing[winner], losers)
    return State(state.context, state.cloud, kept), sum(version.kind == REGISTER for version in losers.values())


def _competes(version: Version) -> bool:
    hides_nothing = version.flags & EXPIRED and not version.flags & BLIND
    return version.kind < COUNTER and not hides_nothing


def _order(dot: Dot, version: Version) -> tuple[bool, int, Dot]:
    return not version.flags & FILL, version.time, dot


def _marked(winner: Version, losers: dict[Dot, Version]) -> Version:
    """Return the winner, with MAY_BE_OUTLIVED if a loser may expire later or lacks one of its tags."""
    end_ms = winner.created_ms if winner.flags & EXPIRED else winner.expire_ms
    if not kernel.outlives(losers, end_ms):
        tagged = winner.kind == REGISTER and winner.flags & TAGGED
        if not tagged or not may_lack_a_tag(winner.flags, winner.payload, losers.values()):
            return winner
    return attrs.evolve(winner, flags=winner.flags | MAY_BE_OUTLIVED)
