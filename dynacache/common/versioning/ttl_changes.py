"""Which TTL a key has when replicas disagree: the rules, each with an example and the places that apply it.

A value or counter changes its TTL in place, so the change supersedes no concurrent write. A collection writes a new
version. Either way the change has a *date*, ``ttl_time``. In old stored records it may be missing. Below, A and B
are the sides of a network partition, and the numbers are seconds.

1. The later change wins, and at equal dates the longer TTL (``ttl_rank``). A sets an hour at 1, and B a minute at 2:
   the key gets the minute. ``kernel.merge`` applies this, and so do the fast paths ``packed._by_stamps`` and
   ``counters._has_later_ttl``. ``addition_checks`` and ``checked_writes`` ask ``has_change_after``.
2. A new change is dated after those that it has seen (``next_ttl_time``). A node whose clock shows 4 replaces a change
   from 5: it dates its own just after 5. ``datatypes.counter`` and ``datatypes.collections`` call this, and the fast
   paths ``counters.count_on`` and ``Settled._written`` repeat it.
3. A value's write counts as a change, and a collection's default TTL as the oldest one (``date_of_ttl``,
   ``DEFAULT_TTL_TIME``). A touches a hash at 1, and B creates it at 2 with its namespace's default: A's TTL holds.
   Increments and appends pass that date on (``inherited_ttl_time``, and the fast path ``counters.count_on``).
4. A TTL merges apart from the content, unless it was over before that was written (``with_later_ttl``). A touches a
   counter at 1, and B increments it at 2: the sum has A's TTL. The subtotals of a counter share one TTL, and so do the
   versions of a collection (``ttl_source``). ``kernel`` and ``expiry`` apply this.
5. A sliding renewal lengthens the change that it continues, and keeps its date (``renews``). A read on A moves the
   expiry from 30 to 50, and B adds a member: all members live until 50. The fast path ``Settled.merge`` declines.
6. The later change also wins against an expiry. A moves the expiry from 30 to 90, and B adds a member and lets the key
   expire: A's members live until 90. A tombstone keeps its TTL's date, so rule 1 decides under one dot.
   ``collections.merge`` asks ``undoes_expiry`` for the tombstone of another write, unless that may have removed a
   member (HAD_REMOVALS).
7. A confirmed expiry is final (``is_confirmed``). A strict read on B misses that key at 40: it stays expired.
   ``records.ttl_extension`` confirms, and ``coordinator.read.final_expiry`` says which reads may.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs
import msgpack

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.version import (
    BLIND,
    COLLECTION,
    COUNTER,
    EXPIRED,
    MAY_BE_OUTLIVED,
    REGISTER,
    SLIDING,
    STAMPED,
    TOMBSTONE,
    State,
    Version,
)

DEFAULT_TTL_TIME: Final = 1
"""The date of a collection's default TTL. Without one, its tombstone would look like that of a plain value."""

_NEVER: Final = 1 << 64
_APPEND_TICKS: Final = 1 << COUNTER_BITS
"""An append advances the timestamp by one tick, so its version stays this close to the one that it continues."""


def set_expiry(state: State, parts: Sequence[Dot], expire_ms: int, time: int) -> State:
    """Change the expiry of some versions (0 for never) at the hybrid time ``time``."""
    versions = [state.dots[dot] for dot in parts]
    return with_expiry(state, parts, expire_ms, next_ttl_time(last_ttl_time(versions), time), STAMPED)


def with_expiry(state: State, parts: Sequence[Dot], expire_ms: int, ttl_time: int, flags: int = 0) -> State:
    """Give versions one TTL. If that shortens any, they leave tombstones for the replicas that miss the change."""
    versions = {dot: state.dots[dot] for dot in parts}
    if _shortens(versions.values(), expire_ms):
        flags |= MAY_BE_OUTLIVED
    changed = {
        dot: Version(
            version.kind, version.flags | flags, version.time, expire_ms, version.created_ms, version.payload, ttl_time
        )
        for dot, version in versions.items()
        if (version.expire_ms, version.ttl_time) != (expire_ms, ttl_time) or flags & ~version.flags & STAMPED
    }
    return State(state.context, state.cloud, {**state.dots, **changed}) if changed else state


def last_ttl_time(versions: Iterable[Version]) -> int:
    """Return the time of the latest dated TTL change, or 0."""
    return max([version.ttl_time for version in versions], default=0)


def has_change_after(versions: Iterable[Version], ttl_time: int) -> bool:
    """Return whether one of these versions has a TTL change that wins over one of this date (rule 1)."""
    return last_ttl_time(versions) > ttl_time


def date_of_ttl(version: Version) -> int:
    """Return when a version got its TTL (rule 3): by a change, or else by its write. An increment decides no TTL."""
    if version.ttl_time > DEFAULT_TTL_TIME:
        return version.ttl_time
    return 0 if version.kind == COUNTER else version.time


def inherited_ttl_time(versions: Iterable[Version]) -> int:
    """Return the date of the TTL that an increment or append keeps."""
    return max([date_of_ttl(each) if each.kind == REGISTER else each.ttl_time for each in versions], default=0)


def next_ttl_time(last_time: int, time: int) -> int:
    """Return the date of a change at ``time``, which must win over the last one that it has seen (rule 2)."""
    return max(time, last_time + 1)


def _shortens(versions: Iterable[Version], expire_ms: int) -> bool:
    return any(longest(version.expire_ms, expire_ms) != expire_ms for version in versions)


def longest(first_ms: int, second_ms: int) -> int:
    """Return the later of two expiries, where 0 means never."""
    if first_ms == 0 or second_ms == 0:
        return 0
    return max(first_ms, second_ms)


def end_of(version: Version) -> int:
    """Return when a version expires or did expire, or 0 for never."""
    return version.created_ms if version.flags & EXPIRED else version.expire_ms


def ttl_rank(version: Version) -> tuple[int, int]:
    """Return a key by which the winning TTL sorts last (rule 1)."""
    return version.ttl_time, end_of(version) or _NEVER


def _ends_before(ttl: Version, written: Version) -> bool:
    """Return whether ``ttl`` had expired before ``written`` was written."""
    return 0 < end_of(ttl) <= written.time >> COUNTER_BITS


def with_later_ttl(version: Version, other: Version) -> Version:
    """Return a version with the TTL of another, if that is the later change and still applies to its content.

    The TTL of a STAMPED version merges apart from its content, so an increment or append does not undo a concurrent TTL
    change. An expired subtotal keeps its number for that, which makes the merge of such versions converge without being
    strictly associative.

    A later TTL restores an expired subtotal. If that TTL has run out too, the subtotal expires again when it is stored.
    """
    if ttl_rank(other) <= ttl_rank(version) or _ends_before(other, version):
        return version
    added = other.flags & MAY_BE_OUTLIVED | STAMPED
    if version.kind == TOMBSTONE:
        if is_confirmed(version):
            return version
        if not version.payload:
            return attrs.evolve(version, flags=version.flags | added, created_ms=end_of(other), ttl_time=other.ttl_time)
        version = unexpired(version)
    return attrs.evolve(version, flags=version.flags | added, expire_ms=end_of(other), ttl_time=other.ttl_time)


def with_continued_ttls(dots: Mapping[Dot, Version], dropped: Iterable[Version]) -> dict[Dot, Version]:
    """Apply the TTL changes that were made under one dot to the versions that continue it under another.

    An appended value follows a change to the value that it has replaced. An expired subtotal follows a change that was
    made to its counter in time. A collection follows a renewal of the version that it has replaced.
    """
    changed = [version for version in dropped if version.flags & STAMPED]
    source = ttl_source(dots)
    result = dict(dots)
    for dot, version in dots.items():
        if version.kind == REGISTER and version.flags & STAMPED:
            for replaced in changed:
                if 0 < version.time - replaced.time < _APPEND_TICKS:
                    result[dot] = with_later_ttl(result[dot], replaced)
        elif version.kind == COLLECTION:
            for replaced in changed:
                if replaced.created_ms == version.created_ms and renews(replaced, result[dot]):
                    result[dot] = attrs.evolve(version, expire_ms=replaced.expire_ms)
        elif has_subtotal(version) and source is not None and _extends_in_time(source, version):
            result[dot] = with_later_ttl(version, source)
    return result


def _extends_in_time(change: Version, expired: Version) -> bool:
    """Return whether a TTL change was made before a version expired, and makes it last longer."""
    return 0 < change.ttl_time >> COUNTER_BITS < end_of(expired) < (end_of(change) or _NEVER)


def has_subtotal(version: Version) -> bool:
    """Return whether a version is the tombstone of an expired subtotal that a longer TTL can still bring back."""
    return version.kind == TOMBSTONE and bool(version.payload)


def unexpired(tombstone: Version) -> Version:
    """Return the subtotal that such a tombstone was."""
    tagged, created_ms, payload = msgpack.unpackb(tombstone.payload)
    flags = tombstone.flags & (MAY_BE_OUTLIVED | STAMPED) | tagged
    return Version(COUNTER, flags, tombstone.time, tombstone.created_ms, created_ms, payload, tombstone.ttl_time)


def shared_expiry(dots: Mapping[Dot, Version], kind: int = COUNTER) -> int:
    """Return the shared expiry of the subtotals or collection versions, or 0 if there is none."""
    source = ttl_source(dots, kind)
    return 0 if source is None else end_of(source)


def ttl_source(dots: Mapping[Dot, Version], kind: int = COUNTER) -> Version | None:
    """Return the version whose TTL the subtotals or collection versions share, or None if there are none.

    It has the latest TTL change. Subtotals also follow a change that was made to the rest of their counter. Hidden
    versions count only if there are no others.
    """
    versions = [version for version in dots.values() if version.kind == kind]
    if len(dots) < 2 or not versions:
        return versions[0] if versions else None
    others: list[Version] = []
    if len(versions) < len(dots):
        until = _hidden_until(dots, kind)
        visible = [version for dot, version in dots.items() if (version.time, dot) > until]
        versions = [version for version in visible if version.kind == kind] or versions
        if kind == COUNTER:
            others = [version for version in visible if version.flags & STAMPED and version.kind < COUNTER]
    newest = max(versions, key=lambda version: version.time)
    current = [each for each in (*versions, *others) if not (each.flags & STAMPED and _ends_before(each, newest))]
    return max(current or versions, key=ttl_rank)


def _hidden_until(dots: Mapping[Dot, Version], kind: int) -> tuple[int, Dot]:
    """Return the (time, dot) up to which a blind delete hides versions of a kind. An expiry hides collections too."""
    hidden = (-1, ((0, 0), 0))
    for dot, version in dots.items():
        if version.kind == TOMBSTONE and version.flags & BLIND and (kind == COLLECTION or not version.flags & EXPIRED):
            hidden = max(hidden, (version.time, dot))
    return hidden


def renews(sliding: Version, other: Version) -> bool:
    """Return whether a collection version has the same TTL change as another, and reads have lengthened it (rule 5)."""
    is_same_change = 0 < sliding.ttl_time == other.ttl_time
    return bool(sliding.flags & SLIDING) and is_same_change and outlasts(sliding, other)


def undoes_expiry(version: Version, tombstone: Version, *, was_seen: bool) -> bool:
    """Return whether a collection version wins against the tombstone of another write's expiry (rule 6).

    ``was_seen`` means that the tombstone's replica knew the version, so that only a renewal can be news to it.
    """
    if is_confirmed(tombstone) or not outlasts(version, tombstone):
        return False
    if was_seen:
        return renews(version, tombstone)
    if not tombstone.ttl_time:  # it may be a plain value's, which has replaced all that was written before it
        return version.time > tombstone.time
    return ttl_rank(version) > ttl_rank(tombstone)


def outlasts(version: Version, other: Version) -> bool:
    """Return whether a version belongs to a collection that existed when ``other`` was written, and expires later."""
    if version.kind != COLLECTION:
        return False
    return version.created_ms <= other.time >> COUNTER_BITS < end_of(other) < (version.expire_ms or _NEVER)


def is_confirmed(version: Version) -> bool:
    """Return whether a version is the tombstone of an expiry that a quorum has confirmed (rule 7)."""
    return version.kind == TOMBSTONE and 0 < version.created_ms <= version.ttl_time >> COUNTER_BITS
