"""Writes and deletes of packed records at the coordinator, which mint dots.

The common cases (no old record, or one live version) are decided on the bytes, and the rest by the kernel. Both paths
give the same canonical bytes. A process reuses its actor only while byte 0 says that it has held the key continuously.

``bytes.replace`` changes byte 0 with one copy of the record, where slicing and joining would make two.
"""

import struct
from typing import Final

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import ACTIVE_ACTORS, Actor, ActorIssuer, Dot, active_actor
from dynacache.common.versioning.attachments import has_all_tags, may_lack_a_tag
from dynacache.common.versioning.kernel import (
    BLIND,
    EMPTY,
    MAY_BE_OUTLIVED,
    TAGGED,
    State,
    Version,
)
from dynacache.common.versioning.layout import (
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    ENTRY_LIMIT,
    FLOOR_MARK,
    HEADER,
    HEADER_BYTES,
    LOCAL_AT,
    MANY,
    N_LIMIT,
    OWN_BASE,
    OWN_MEMBERS,
    TOMBSTONE,
    VALUE,
    closed,
    decode,
    decode_clock,
    encode,
    encode_clock,
    has_dots_below_floor,
)
from dynacache.core.versioning.collections.merge import uncovered
from dynacache.core.versioning.collections.record import (
    Collection,
    decode_collection,
    encode_collection,
    flat,
    is_collected,
)
from dynacache.core.versioning.records.context import Context
from dynacache.core.versioning.records.horizons import HORIZON_MARK

# bytes 0 to 3, (index and time), expire_ms, created_ms with the birth of the first actor, its writer and its counter
_read_first = struct.Struct(">4s9xQ16sII").unpack_from
_pack_next = struct.Struct(">x4sQQ16sII").pack
# the flags of a single value whose actor this process holds, by bytes 0 to 3
_OWN_VALUES: Final = {
    bytes((own, VALUE, flags, 1)): flags for own in (OWN_BASE, OWN_BASE | OWN_MEMBERS) for flags in range(256)
}
_VALUE_HEADS: Final = [bytes((VALUE, flags, 1, 0)) for flags in range(256)]
# a clear byte 0, kind, flags, entry_count, index, time, expire_ms, created_ms, and the only entry
_pack_single = struct.Struct(">xBBBBQQQQII").pack
# the same with a horizon before that entry
_pack_anew = struct.Struct(">xBBBBQQQQ8sQII").pack
_N = struct.Struct(">I")
_WRITER_AT: Final = 8
_N_AT: Final = 12
_OWN: Final = b"\x01"
_WIRE: Final = b"\x00"
_SHARED_ABOVE_BYTES: Final = 256 * 1024
"""A new key with a larger value is stored as it is sent. That saves a copy, and costs its next write a new actor."""


def write(
    old: bytes | None,
    issuer: ActorIssuer,
    time: int,
    expire_ms: int,
    flags: int,
    payload: bytes,
    now_ms: int,
    context: Context | None = None,
    history_unknown: bool = False,
) -> tuple[bytes, bytes]:
    """Write a value over ``old`` and return (record to store, record to send).

    It supersedes what ``context`` covers, or all of ``old`` without one. ``history_unknown`` means that ``old`` may
    lack earlier versions. The version gets MAY_BE_OUTLIVED if it may expire or be invalidated before one that it
    supersedes. Raises TooManySiblings or Overloaded, with no visible effect.
    """
    if old is None:
        if context is not None:
            return _write_state(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, context, history_unknown)
        if history_unknown and (expire_ms or flags & TAGGED):
            flags |= MAY_BE_OUTLIVED
        issuer.last_birth = birth = time if time > issuer.last_birth else issuer.last_birth + 1
        sent = _pack_single(1, flags, 1, 0, time, expire_ms, now_ms, birth, issuer.writer, 1) + payload
        if len(sent) > _SHARED_ABOVE_BYTES:
            return sent, sent
        return sent.replace(_WIRE, _OWN, 1), sent
    if context is not None and context.packed != old[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * old[ENTRY_COUNT_AT]]:
        return _write_state(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, context, history_unknown)
    head, held_expire, origin, writer, n = _read_first(old)
    held_flags = _OWN_VALUES.get(head)
    if (
        held_flags is not None
        and writer == issuer.writer
        and n < N_LIMIT
        and not (held_expire and held_expire <= now_ms)
    ):
        if expire_ms and (history_unknown or held_flags & 2 or held_expire == 0 or held_expire > expire_ms):
            flags |= MAY_BE_OUTLIVED
        if flags & TAGGED and _may_lack_a_tag(flags, payload, history_unknown, held_flags, old, 1):
            flags |= MAY_BE_OUTLIVED
        sent = _pack_next(_VALUE_HEADS[flags], time, expire_ms, origin, writer, n + 1) + payload
        return sent.replace(_WIRE, _OWN, 1), sent
    return _supersede(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, history_unknown)


def write_anew(
    issuer: ActorIssuer, time: int, expire_ms: int, flags: int, payload: bytes, now_ms: int, horizon: int
) -> tuple[bytes, bytes]:
    """As ``write`` to an absent key, with a context of only a horizon, which is before ``time``."""
    if expire_ms or flags & TAGGED:
        flags |= MAY_BE_OUTLIVED
    issuer.last_birth = birth = max(time, issuer.last_birth + 1)
    head = _pack_anew(VALUE, flags, 2, 1, time, expire_ms, now_ms, horizon, HORIZON_MARK, birth, issuer.writer, 1)
    sent = head + payload
    if len(sent) > _SHARED_ABOVE_BYTES:
        return sent, sent
    return sent.replace(_WIRE, _OWN, 1), sent


def delete(
    old: bytes | None, issuer: ActorIssuer, time: int, now_ms: int, context: Context | None = None, blind: bool = False
) -> tuple[bytes, bytes]:
    """Write a tombstone over ``old`` and return (record to store, record to send).

    A ``blind`` delete does not know the key's clock, and competes by timestamp. Raises like ``write``.
    """
    flags = BLIND if blind else 0
    if old is None and context is None:
        sent = _pack_single(TOMBSTONE, flags, 1, 0, time, 0, now_ms, *issuer.new_actor(issuer.writer, time, {}), 1)
        return sent.replace(_WIRE, _OWN, 1), sent
    if old is None or (
        context is not None and context.packed != old[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * old[ENTRY_COUNT_AT]]
    ):
        return _write_state(TOMBSTONE, old, issuer, time, 0, flags, b"", now_ms, context, False)
    return _supersede(TOMBSTONE, old, issuer, time, 0, flags, b"", now_ms, False)


def delete_anew(issuer: ActorIssuer, time: int, now_ms: int, horizon: int) -> tuple[bytes, bytes]:
    """As a blind ``delete`` of an absent key, with a context of only a horizon, which is before ``time`` or 0."""
    if not horizon:
        return delete(None, issuer, time, now_ms, blind=True)
    issuer.last_birth = birth = max(time, issuer.last_birth + 1)
    sent = _pack_anew(TOMBSTONE, BLIND, 2, 1, time, 0, now_ms, horizon, HORIZON_MARK, birth, issuer.writer, 1)
    return sent.replace(_WIRE, _OWN, 1), sent


def mint(old: bytes | None, state: State, context: dict[Actor, int] | None, issuer: ActorIssuer, time: int) -> Dot:
    """Return a new dot, from our actor if we still hold it, or else from a new one. ``state`` is ``old`` decoded."""
    clock = state.context if context is None else kernel.join_context(state.context, context)
    own = active_actor(clock, issuer.writer) if old is not None and old[LOCAL_AT] & OWN_BASE else None
    # If the context has later dots of our actor than we do, we have not held the key continuously.
    if own is not None and clock[own] == state.context.get(own, 0) < N_LIMIT:
        return own, clock[own] + 1
    return issuer.new_actor(issuer.writer, time, clock), 1


def split(state: State, own: int = OWN_BASE) -> tuple[bytes, bytes]:
    """Pack a state that this process coordinated as (record to store, record to send)."""
    local = encode(state, own)
    return local, local.replace(local[:1], _WIRE, 1)


def _may_lack_a_tag(flags: int, payload: bytes, unknown: bool, held_flags: int, old: bytes, count: int) -> bool:
    """Return whether the value in ``old``, or one that it superseded, may lack a tag of the new value."""
    return (
        unknown
        or held_flags & MAY_BE_OUTLIVED != 0
        or not has_all_tags(flags, payload, held_flags, old, HEADER_BYTES + ENTRY_BYTES * count)
    )


def _supersede(
    kind: int,
    old: bytes,
    issuer: ActorIssuer,
    time: int,
    expire_ms: int,
    flags: int,
    payload: bytes,
    now_ms: int,
    history_unknown: bool,
) -> tuple[bytes, bytes]:
    """Replace everything in ``old``. Only its clock, expiry and tags matter."""
    local, held_kind, held_flags, count, _, _, held_expire, created = HEADER.unpack_from(old)
    if held_kind == MANY or count == ENTRY_LIMIT or has_dots_below_floor(old):
        return _write_state(kind, old, issuer, time, expire_ms, flags, payload, now_ms, None, history_unknown)
    outlived = history_unknown or held_kind == TOMBSTONE or held_flags & MAY_BE_OUTLIVED
    if expire_ms and (outlived or held_expire == 0 or held_expire > expire_ms):
        flags |= MAY_BE_OUTLIVED
    if flags & TAGGED and _may_lack_a_tag(flags, payload, bool(outlived), held_flags, old, count):
        flags |= MAY_BE_OUTLIVED
    if kind == TOMBSTONE or held_kind == TOMBSTONE or 0 < held_expire <= now_ms:
        created = now_ms
    entries, index = _advance(old[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * count], local & OWN_BASE, issuer, time)
    count = len(entries) // ENTRY_BYTES
    sent = HEADER.pack(0, kind, flags, count, index, time, expire_ms, created) + entries + payload
    return sent.replace(_WIRE, _OWN, 1), sent


def _advance(entries: bytes, own: int, issuer: ActorIssuer, time: int) -> tuple[bytes, int]:
    """Like ``mint``, on a packed clock. Returns the new clock and the index of the dot's entry."""
    if own:
        # We hold our youngest actor. Older ones came back in a merge.
        writer = _N.pack(issuer.writer)
        inactive = len(entries) - ENTRY_BYTES * (ACTIVE_ACTORS + 1)
        too_old = entries[inactive : inactive + _WRITER_AT] if inactive >= 0 else FLOOR_MARK
        for position in range(len(entries) - ENTRY_BYTES, -1, -ENTRY_BYTES):
            if entries.startswith(writer, position + _WRITER_AT):
                n = _N.unpack_from(entries, position + _N_AT)[0]
                if n == N_LIMIT or entries[position : position + _WRITER_AT] <= too_old:
                    break
                advanced = entries[: position + _N_AT] + _N.pack(n + 1) + entries[position + ENTRY_BYTES :]
                return advanced, position // ENTRY_BYTES
    clock = decode_clock(entries)
    actor = issuer.new_actor(issuer.writer, time, clock)
    return encode_clock({**clock, actor: 1}), sum(other < actor for other in clock)


def _holds_member_actor(old: bytes) -> bool:
    """Return whether this process may reuse the actor that last wrote members of the key."""
    return bool(
        old[LOCAL_AT] & OWN_BASE
        and (old[LOCAL_AT] & OWN_MEMBERS or (is_collected(old) and decode_collection(old).own_members))
    )


def _write_state(
    kind: int,
    old: bytes | None,
    issuer: ActorIssuer,
    time: int,
    expire_ms: int,
    flags: int,
    payload: bytes,
    now_ms: int,
    context: Context | None,
    history_unknown: bool,
) -> tuple[bytes, bytes]:
    """The general path of ``write`` and ``delete``."""
    state = EMPTY if old is None else decode(old)
    clock = None if context is None else context.clock
    unseen = clock is not None and not kernel.clock_includes(state.context, clock)
    if expire_ms and (history_unknown or unseen or kernel.outlives(state.dots, expire_ms)):
        flags |= MAY_BE_OUTLIVED
    if flags & TAGGED and (history_unknown or unseen or may_lack_a_tag(flags, payload, state.dots.values())):
        flags |= MAY_BE_OUTLIVED
    created_ms = now_ms
    if kind == VALUE:
        seen = kernel.resolve(state.dots, now_ms)
        parts = [part for part in (seen.winner, seen.base, *seen.subtotals) if part is not None]
        created_ms = min([state.dots[part].created_ms for part in parts], default=now_ms)
    dot = mint(old, state, clock, issuer, time)
    version = Version(kind, flags, time, expire_ms, created_ms, payload)
    written = kernel.write(state, dot, version, clock)
    if clock is not None and old is not None and is_collected(old):
        kept = uncovered(decode_collection(old).pages, State(clock, frozenset(), {}))
        local = encode_collection(Collection(written, kept), OWN_BASE)
        return local, _WIRE + flat(local)[1:]
    goes_on = old is not None and dot[1] > 1 and _holds_member_actor(old)
    return split(closed(written), OWN_BASE | OWN_MEMBERS if goes_on else OWN_BASE)
