"""Minting on packed records: what a coordinator makes of a write over what it holds.

What: ``write`` and ``delete`` take the bytes of ``layout`` and return one record for this store and one for the wire;
the old record is never changed. What most writes meet (no old record, one live version) is decided on the bytes, the
rest by the kernel.

Invariants: every result equals what the kernel says of the decoded states, in canonical form, whatever path was taken.
A writer goes on under its own actor only while byte 0 says that it held the key without a break since it created it.

Why apart from ``packed``: these functions mint dots and are called at coordinators alone; everything there merges and
compares, and is called everywhere.
"""

import struct

from dynacache.versioning import kernel
from dynacache.versioning.actors import ACTIVE_ACTORS, Actor, ActorIssuer, Dot, active_actor
from dynacache.versioning.attachments import has_all_tags, may_lack_a_tag
from dynacache.versioning.collected import Collection, flat, is_collected, opened, sealed
from dynacache.versioning.collecting import uncovered
from dynacache.versioning.context import Context
from dynacache.versioning.kernel import (
    BLIND,
    EMPTY,
    MAY_BE_OUTLIVED,
    TAGGED,
    State,
    Version,
)
from dynacache.versioning.layout import (
    ENTRY_BYTES,
    ENTRY_LIMIT,
    FLOOR_MARK,
    HEADER,
    HEADER_BYTES,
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

__all__ = ["delete", "mint", "split", "write"]

# local, kind, flags, entry_count, (index and time), expire_ms, created_ms, and the first entry
_read_first = struct.Struct(">BBBB9xQQQII").unpack_from
# kind, flags, entry_count, index, time, expire_ms, created_ms, and the only entry: all but byte 0
_pack_single = struct.Struct(">BBBBQQQQII").pack
_N = struct.Struct(">I")
_WRITER_AT = 8
_N_AT = 12
_OWN = b"\x01"
_WIRE = b"\x00"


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
    """Write a value over ``old`` and return (record to keep, record to send).

    Without context it supersedes all that ``old`` holds, with one exactly what that covers. ``flags`` are those of the
    value (RAW, FILL, TAGGED, SLIDING, COMPRESSED); ``history_unknown`` says that ``old`` may not be all there is.
    A version that may end before one that it supersedes, be it by its expiry or by a tag that the other lacks, is
    MAY_BE_OUTLIVED. Raises TooManySiblings or Overloaded; then nothing was minted that anyone has seen.
    """
    if old is None:
        if context is not None:
            return _write_state(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, context, history_unknown)
        if history_unknown and (expire_ms or flags & TAGGED):
            flags |= MAY_BE_OUTLIVED
        issuer.last_birth = birth = time if time > issuer.last_birth else issuer.last_birth + 1
        rest = _pack_single(1, flags, 1, 0, time, expire_ms, now_ms, birth, issuer.writer, 1) + payload
        return _OWN + rest, _WIRE + rest
    if context is not None and context.packed != old[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * old[3]]:
        return _write_state(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, context, history_unknown)
    local, kind, held_flags, count, held_expire, created, birth, writer, n = _read_first(old)
    if kind == 1 and count == 1 and local & 1 and writer == issuer.writer and n < N_LIMIT:
        if expire_ms and (history_unknown or held_flags & 2 or held_expire == 0 or held_expire > expire_ms):
            flags |= MAY_BE_OUTLIVED
        if flags & TAGGED and _may_lack_a_tag(flags, payload, history_unknown, held_flags, old, 1):
            flags |= MAY_BE_OUTLIVED
        if 0 < held_expire <= now_ms:
            created = now_ms
        rest = _pack_single(1, flags, 1, 0, time, expire_ms, created, birth, writer, n + 1) + payload
        return _OWN + rest, _WIRE + rest
    return _supersede(VALUE, old, issuer, time, expire_ms, flags, payload, now_ms, history_unknown)


def delete(
    old: bytes | None, issuer: ActorIssuer, time: int, now_ms: int, context: Context | None = None, blind: bool = False
) -> tuple[bytes, bytes]:
    """Write a tombstone over ``old`` and return (record to keep, record to send).

    ``blind`` says that the coordinator could not learn the key's clock: the tombstone then competes by time. Raises
    TooManySiblings or Overloaded; then nothing changed.
    """
    flags = BLIND if blind else 0
    if old is None and context is None:
        rest = _pack_single(TOMBSTONE, flags, 1, 0, time, 0, now_ms, *issuer.new_actor(issuer.writer, time, {}), 1)
        return _OWN + rest, _WIRE + rest
    if old is None or (
        context is not None and context.packed != old[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * old[3]]
    ):
        return _write_state(TOMBSTONE, old, issuer, time, 0, flags, b"", now_ms, context, False)
    return _supersede(TOMBSTONE, old, issuer, time, 0, flags, b"", now_ms, False)


def mint(old: bytes | None, state: State, context: dict[Actor, int] | None, issuer: ActorIssuer, time: int) -> Dot:
    """Return a dot never minted before: the next of our actor if ``old`` says that we still hold it, else the first of
    a new actor. ``state`` is ``old`` decoded."""
    clock = state.context if context is None else kernel.join_context(state.context, context)
    own = active_actor(clock, issuer.writer) if old is not None and old[0] & OWN_BASE else None
    # A context that knows more of our actor than we do is no proof that we held on to it.
    if own is not None and clock[own] == state.context.get(own, 0) < N_LIMIT:
        return own, clock[own] + 1
    return issuer.new_actor(issuer.writer, time, clock), 1


def split(state: State, own: int = OWN_BASE) -> tuple[bytes, bytes]:
    """Pack a state that this process coordinated: (record to keep, record to send)."""
    local = encode(state, own)
    return local, _WIRE + local[1:]


def _may_lack_a_tag(flags: int, payload: bytes, unknown: bool, held_flags: int, old: bytes, count: int) -> bool:
    """Tell whether the one value in ``old``, or one that it superseded, may lack a tag that a new value has."""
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
    """Replace everything in ``old``: only its clock and the life of what it held matter."""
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
    rest = HEADER.pack(0, kind, flags, count, index, time, expire_ms, created)[1:] + entries + payload
    return _OWN + rest, _WIRE + rest


def _advance(entries: bytes, own: int, issuer: ActorIssuer, time: int) -> tuple[bytes, int]:
    """Mint the next dot into a packed clock: (clock, index of the dot's entry). As ``mint``, on bytes."""
    if own:
        # The youngest of our actors is the one we hold; older ones came back by merge.
        writer, inactive = _N.pack(issuer.writer), len(entries) - ENTRY_BYTES * (ACTIVE_ACTORS + 1)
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
    """Return whether this process may go on with the actor that last wrote members of the key."""
    return bool(old[0] & OWN_BASE and (old[0] & OWN_MEMBERS or (is_collected(old) and opened(old).own_members)))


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
    """The general case of ``write`` and ``delete``, by the kernel."""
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
        parts = [part for part in (seen.winner, seen.base, *seen.cells) if part is not None]
        created_ms = min([state.dots[part].created_ms for part in parts], default=now_ms)
    dot = mint(old, state, clock, issuer, time)
    version = Version(kind, flags, time, expire_ms, created_ms, payload)
    written = kernel.write(state, dot, version, clock)
    if clock is not None and old is not None and is_collected(old):
        kept = uncovered(opened(old).pages, State(clock, frozenset(), {}))
        local = sealed(Collection(written, kept), OWN_BASE)
        return local, _WIRE + flat(local)[1:]
    goes_on = old is not None and dot[1] > 1 and _holds_member_actor(old)
    return split(closed(written), OWN_BASE | OWN_MEMBERS if goes_on else OWN_BASE)
