"""The counter CRDT, after riak_dt's embedded counter and Almeida et al.

Each actor keeps one *subtotal*. The value is the sum of the visible subtotals, plus the winning register if
that is a number. An increment that would leave 64 signed bits is refused. A sum that leaves them in a merge is clamped
when read.

A set or delete supersedes the subtotals that it saw. An increment advances the clock but keeps its subtotal's dot, so
it is superseded with the number that it adds to. Under a new dot it would bring that number back. A subtotal that the
set or delete has not seen at all survives, so a coordinator begins one when it loses an owner
(``transaction.subtotals``).

A key has one TTL, which an increment sets on every subtotal and on the register (``ttl_changes``). A subtotal also
inherits the key's tags. After an invalidation, an actor's next subtotal starts at zero. If the actor missed the
invalidation, its whole subtotal is invalidated later (``invalidation_rules``).
"""

from collections.abc import Callable, Iterable, Sequence
from functools import reduce
from typing import Final

import msgpack

from dynacache.common import fast_paths
from dynacache.common.datatypes.register import number_of
from dynacache.common.versioning import expiry, kernel, ttl_changes
from dynacache.common.versioning.actors import ActorIssuer, Dot
from dynacache.common.versioning.attachments import may_lack_a_tag, packed_tags, tags_of, union_tags, value_start
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.kernel import (
    BLIND,
    COLLECTION,
    COUNTER,
    EMPTY,
    EXPIRED,
    FILL,
    MAY_BE_OUTLIVED,
    REGISTER,
    STAMPED,
    TAGGED,
    TOMBSTONE,
    Resolution,
    State,
    Version,
)
from dynacache.common.versioning.layout import (
    OWN_BASE,
    closed,
    decode,
)
from dynacache.common.versioning.totals import Number, total
from dynacache.core.datatypes.emptiness import is_emptied
from dynacache.core.datatypes.sums import bounded, bounded_total, check_increment
from dynacache.core.versioning.invalidation_rules import oldest_of
from dynacache.core.versioning.records.counters import count_on, first_subtotal
from dynacache.core.versioning.records.packed import mint, split
from dynacache.errors import WrongType

_unpack = msgpack.unpackb
_OWN: Final = bytes((OWN_BASE,))


def payload_of(base: Version | None, subtotals: Iterable[Version]) -> bytes:
    """Return the msgpack of the subtotals' sum, plus the base register if that is a number."""
    numbers = [_number(subtotal) for subtotal in subtotals]
    below = None if base is None else number_of(base.flags, base.payload)
    return pack(total(numbers if below is None else [below, *numbers]))


def increment(
    old: bytes | None,
    issuer: ActorIssuer,
    delta: int | float,
    time: int,
    expire_ms: int,
    now_ms: int,
    history_unknown: bool = False,
    *,
    persist: bool = False,
    ttl_yields: bool = False,
    spares_expired: bool = False,
    invalidated_until: Callable[[tuple[bytes, ...]], int] = lambda tags: 0,
) -> tuple[bytes, bytes, int | float]:
    """Add ``delta`` and return (record to store, record to send, new value).

    An ``expire_ms`` of 0 keeps the key's expiry, or removes it with ``persist``. ``invalidated_until`` returns the
    key's newest invalidation time for some tags.

    Two options are for a coordinator that cannot ask all owners. With ``ttl_yields`` the TTL gets no date, so that
    the TTL of an existing counter wins. With ``spares_expired``, the subtotals that have expired here are not
    superseded, because the other owners may have extended them.

    Raises InvalidRequest for a bad ``delta`` or an overflow, and WrongType if the value is not a number.
    """
    check_increment(delta)
    ttl = expire_ms if expire_ms or persist else None
    if type(delta) is int and fast_paths.enabled:
        if old is None:
            return _create(issuer, delta, time, ttl, history_unknown, ttl_yields)
        if not history_unknown and (counted := count_on(old, issuer.writer, delta, time, ttl, now_ms, False)):
            return counted
    state = EMPTY if old is None else decode(old)
    seen = kernel.resolve(state.dots, now_ms)
    if seen.winner in seen.collections and (state.cloud or not is_emptied(old)):
        raise WrongType("cannot increment: the key holds a collection")
    below = _base_number(state, seen)
    dot = mint(old, state, None, issuer, time)
    spared = _first_expired(state, now_ms) if spares_expired else {}
    if spared and any(actor == dot[0] for actor, _ in spared):  # an actor has one subtotal, and this one's may return
        dot = mint(None, state, None, issuer, time)
    parts = seen.parts if ttl is None or ttl_yields else seen.with_siblings
    if ttl is None:
        expire_ms = _held_expiry(state, seen)
    own_dot = next((subtotal for subtotal in seen.subtotals if subtotal[0] == dot[0]), None)
    own = None if own_dot is None else state.dots[own_dot]
    own_sum = bounded(delta if own is None else _number(own) + delta)
    others = [_number(state.dots[subtotal]) for subtotal in seen.subtotals if subtotal[0] != dot[0]]
    value = bounded_total([*([] if below is None else [below]), *others, own_sum])
    tags = _seen_tags(state, seen)
    flags = _flags_of_subtotal(state, expire_ms, tags, history_unknown)
    # Round up, so that an earlier invalidation in the same millisecond does not remove the subtotal.
    began_ms = time >> COUNTER_BITS if own is None else -(-oldest_of(own) >> COUNTER_BITS)
    if own is not None and tags and tags != packed_tags(own.flags, own.payload):
        # The subtotal gains tags, whose earlier invalidations must not cover it.
        began_ms = max(began_ms, (invalidated_until(tags_of(TAGGED, tags)) >> COUNTER_BITS) + 1)
    if len(seen.parts) < len(state.dots):  # what is visible has not expired
        state = expiry.expire(state, now_ms)
    state, ttl_time = _with_ttl(state, parts, expire_ms, time, ttl is None or ttl_yields)
    subtotal = Version(COUNTER, flags | STAMPED, time, expire_ms, began_ms, tags + pack(own_sum), ttl_time)
    is_in_place = own is not None and time > own.time
    return *split(_with_subtotal(state, dot, own_dot if own_dot and is_in_place else dot, subtotal, spared)), value


def _create(
    issuer: ActorIssuer, delta: int, time: int, expire_ms: int | None, history_unknown: bool, ttl_yields: bool
) -> tuple[bytes, bytes, int]:
    """The fast path of ``increment`` for a key without a record. ``expire_ms`` is None if no TTL is named."""
    actor = issuer.new_actor(issuer.writer, time, {})
    flags = STAMPED | MAY_BE_OUTLIVED if expire_ms and history_unknown else STAMPED
    ttl_time = 0 if expire_ms is None or ttl_yields else time
    sent = first_subtotal(actor, flags, time, expire_ms or 0, time >> COUNTER_BITS, delta, ttl_time)
    return _OWN + sent[1:], sent, delta


def _flags_of_subtotal(state: State, expire_ms: int, tags: bytes, history_unknown: bool) -> int:
    """Return a new subtotal's flags. It must leave a tombstone if an older version could outlast its TTL or tags."""
    flags = MAY_BE_OUTLIVED if expire_ms and (history_unknown or kernel.outlives(state.dots, expire_ms)) else 0
    if not tags:
        return flags
    if history_unknown or may_lack_a_tag(TAGGED, tags, state.dots.values()):
        return TAGGED | MAY_BE_OUTLIVED
    return TAGGED | flags


def _first_expired(state: State, now_ms: int) -> dict[Dot, Version]:
    """Return the tombstones of the earliest unconfirmed expiry.

    A later expiry is that of a counter that was started anew since then, which only this side has seen.
    """
    unconfirmed = {
        dot: version
        for dot, version in expiry.expire(state, now_ms).dots.items()
        if version.flags & EXPIRED and 0 < version.created_ms <= now_ms and not ttl_changes.is_confirmed(version)
    }
    first_ms = min((version.created_ms for version in unconfirmed.values()), default=0)
    return {dot: version for dot, version in unconfirmed.items() if version.created_ms == first_ms}


def _with_ttl(state: State, parts: Sequence[Dot], expire_ms: int, time: int, is_kept: bool) -> tuple[State, int]:
    """Give the other parts of a counter the expiry of an increment. Also return the date of that TTL."""
    versions = [state.dots[part] for part in parts]
    differing = [part for part in parts if state.dots[part].expire_ms != expire_ms]
    if is_kept:
        ttl_time = ttl_changes.inherited_ttl_time(versions)
        return ttl_changes.with_expiry(state, differing, expire_ms, ttl_time, STAMPED), ttl_time
    ttl_time = ttl_changes.next_ttl_time(ttl_changes.last_ttl_time(versions), time)
    return ttl_changes.with_expiry(state, parts, expire_ms, ttl_time, STAMPED), ttl_time


def _number(subtotal: Version) -> Number:
    number: Number = _unpack(subtotal.payload[value_start(subtotal.flags, subtotal.payload, 0) :])
    return number


def _seen_tags(state: State, seen: Resolution) -> bytes:
    """Return the packed tags of the visible number. A new subtotal inherits them, to be invalidated with it."""
    return union_tags([packed_tags(state.dots[part].flags, state.dots[part].payload) for part in seen.parts])


def _base_number(state: State, seen: Resolution) -> Number | None:
    """Return the register's number, or None. Raises WrongType if the visible value is not a number."""
    if seen.base is None:
        return None
    base = state.dots[seen.base]
    number = number_of(base.flags, base.payload)
    if number is None and seen.winner == seen.base:
        raise WrongType("cannot increment: the value is not a number")
    return number


def _held_expiry(state: State, seen: Resolution) -> int:
    """Return the expiry of the visible number, or 0."""
    expiries = [ttl_changes.shared_expiry(state.dots)] if seen.subtotals else []
    if seen.base is not None:
        expiries.append(state.dots[seen.base].expire_ms)
    return reduce(ttl_changes.longest, expiries) if expiries else 0


def _with_subtotal(state: State, minted: Dot, dot: Dot, subtotal: Version, spared: dict[Dot, Version]) -> State:
    """Advance the clock to ``minted``, replace the actor's subtotal, and drop the tombstones that no longer matter."""
    registers = any(version.kind == REGISTER for version in state.dots.values())
    fills = any(version.flags & FILL for version in state.dots.values())
    dots = {
        held: version
        for held, version in state.dots.items()
        if not (version.kind == COUNTER and held[0] == dot[0]) and _is_needed(version, registers, fills)
    }
    dots[dot] = subtotal
    return closed(State({**state.context, dot[0]: minted[1]}, state.cloud, spared | dots))


def _is_needed(version: Version, registers: bool, fills: bool) -> bool:
    """Return whether a version must be kept beside a new subtotal.

    A blind delete hides older versions, any delete hides concurrent fills, and an expired register hides only older
    registers. A collection is replaced.
    """
    if version.kind == COLLECTION:
        return False
    if version.kind != TOMBSTONE:
        return True
    if not version.flags & BLIND:
        return fills and not version.flags & EXPIRED
    return registers or not version.flags & EXPIRED
