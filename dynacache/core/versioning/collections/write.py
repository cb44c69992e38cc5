"""Collection writes at the coordinator: mint dots, store the full record, and replicate a delta.

A write replaces the cells of some members and the collection's version (its type, TTL and tags). The new version
supersedes all that it saw, except tombstones that hide by timestamp. Because every write has a new version, a
concurrent delete does not remove the collection.

Removing the last member leaves a tombstone, unless this replica may have missed members (``may_lack_members``). Members
and versions have separate actors, because an expiry forgets only the dots of members.

The size of a delta does not depend on the size of the collection. A replica that has nothing to apply it to asks for
the full record (``coordinator.write.group``). A write that leaves only a few members sends the full record instead:
its clock covers the others, so a merge removes them.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.actors import Actor, ActorIssuer, Dot, active_actor
from dynacache.common.versioning.attachments import may_lack_a_tag, packed_tags, value_start
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.kernel import (
    BLIND,
    COLLECTION,
    EXPIRED,
    MAY_BE_OUTLIVED,
    STAMPED,
    TAGGED,
    TOMBSTONE,
    UNEVEN,
    State,
    Version,
)
from dynacache.common.versioning.layout import ENTRY, ENTRY_BYTES, ENTRY_LIMIT, N_LIMIT, OWN_BASE, OWN_MEMBERS
from dynacache.core.versioning.collections.cells import Cells, cell_dot, continued_cell, listed, make_cell
from dynacache.core.versioning.collections.merge import without_hidden
from dynacache.core.versioning.collections.pages import pages_of
from dynacache.core.versioning.collections.record import Collection, delta, encode_collection, flat

HIDES_FOR_MS: Final = 24 * 3600 * 1000
"""The longest time that a tombstone is kept."""


class Edit(NamedTuple):
    """A member's new payload (None removes it) and the dots of the cells it replaces.

    ``is_cumulative`` means that the payload builds on those cells. With ``keeps_dot`` it takes the dot of the first, so
    that whatever has superseded that cell supersedes this one. A mask gets no tags: an invalidation that removed it
    would bring back what it hides.
    """

    member: bytes
    payload: bytes | None
    replaces: tuple[Dot, ...]
    is_cumulative: bool = False
    keeps_dot: bool = False
    is_mask: bool = False


@attrs.define(unsafe_hash=True)
class Shape:
    """The fields of a write's collection ``Version``, and the packed ``tags`` of the members it writes."""

    flags: int
    expire_ms: int
    created_ms: int
    payload: bytes
    tags: bytes = b""
    ttl_time: int = 0


def initial_tags(version: Version) -> bytes:
    """Return the packed tags that a collection was created with. If it is UNEVEN, they precede the type."""
    if not version.flags & UNEVEN:
        return packed_tags(version.flags, version.payload)
    return version.payload[value_start(version.flags, version.payload, 0) : -1]


def member_actor(before: Collection, is_own: bool, issuer: ActorIssuer) -> Actor | None:
    """Return this process's actor for the members of a key, or None if it needs a new one.

    ``is_own`` means that it has held the key continuously (byte 0 of the record).
    """
    context = before.state.context
    actor = active_actor(context, issuer.member_writer) if is_own and before.own_members else None
    return actor if actor is not None and context[actor] < N_LIMIT // 2 else None


def resumed(collection: Collection, local: int) -> Collection:
    """Restore ``own_members`` from byte 0 of a record whose last member has gone."""
    is_held = local & OWN_BASE and local & OWN_MEMBERS
    return attrs.evolve(collection, own_members=1) if is_held else collection


def may_lack_members(held: Collection, is_own: bool, issuer: ActorIssuer, unasked: bool) -> bool:
    """Return whether this replica may have lost a delta and applied a later one. The arguments are those of ``write``.

    A dot cloud proves a loss. Nothing reveals it if the later delta came from another writer, so only a quorum read or
    being the sole writer rules it out.
    """
    if held.state.cloud:
        return True
    is_sole_writer = len(held.state.context) == 2 and member_actor(held, is_own, issuer) is not None
    return unasked and not is_sole_writer


def write(
    before: Collection,
    is_own: bool,
    issuer: ActorIssuer,
    time: int,
    now_ms: int,
    shape: Shape,
    edits: Sequence[Edit],
    history_unknown: bool = False,
    unasked: bool = False,
    gone: Sequence[bytes] = (),
    actor: Actor | None = None,
    only: Sequence[bytes] | None = None,
) -> tuple[bytes, bytes]:
    """Apply ``edits``, remove the members in ``gone``, and return (record to store, record to send).

    ``before`` must have nothing expired. ``history_unknown`` means that it may lack earlier versions. ``unasked`` means
    that there was no quorum read. ``actor`` is the result of ``member_actor``, if the caller has it. With ``only``,
    all members but those are removed.
    """
    old = before.state
    actor = actor or member_actor(before, is_own, issuer) or issuer.new_actor(issuer.member_writer, time, old.context)
    dot = _next_dot(old, is_own, issuer, time)
    visible = without_hidden(before)
    if only is not None:
        visible = attrs.evolve(visible, pages=pages_of(visible.pages.select(only)))
    kept = _hiding_tombstones(old, now_ms)
    minted, last_n = _mint(actor, old.context.get(actor, 0), edits)
    seen = {ENTRY.pack(birth, writer, n) for edit in edits for (birth, writer), n in edit.replaces}
    replaced = frozenset(seen)
    listing: dict[bytes, Cells] = {member: [] for member in gone} if gone else {}

    def change(member: bytes, cells: Cells | None) -> Cells | None:
        held = listed(cells)
        left = []
        for each, edit in minted[member]:
            cell = _cell(each, time, edit, held, shape.tags)
            left.append(cell)
            seen.add(cell[:ENTRY_BYTES])
        listing[member] = left[0] if len(left) == 1 else sorted(left)
        left += [cell for cell in held if cell[:ENTRY_BYTES] not in replaced]
        return left[0] if len(left) == 1 else sorted(left) or None

    left, taken = visible.pages.without(gone) if gone else (visible.pages, [])
    pages = left.changed(minted, change)
    if pages.count:
        version = _version(shape, time, now_ms, old, history_unknown)
    elif may_lack_members(before, is_own, issuer, unasked):
        # Date the empty version just after the one it replaces, so that it hides no concurrent write.
        replaced_time = max((each.time for each in old.dots.values()), default=time)
        version = _version(shape, min(time, replaced_time + 1), now_ms, old, history_unknown)
    else:
        version = _tombstone(time, now_ms)
    context = {**old.context, dot[0]: dot[1]}
    if last_n:
        context[actor] = last_n
    state = State(context, old.cloud, {**kept, dot: version})
    local = encode_collection(Collection(state, pages, int(last_n > 0)), OWN_BASE)
    if not before.pages.count or visible is not before or len(context) > ENTRY_LIMIT:
        return local, flat(encode_collection(Collection(state, pages), 0))
    for (birth, writer), n in (dot, *old.dots):
        seen.add(ENTRY.pack(birth, writer, n))
    for cell in taken:
        seen.add(cell[:ENTRY_BYTES])
    return local, delta(state.dots, seen, listing)


def _next_dot(state: State, is_own: bool, issuer: ActorIssuer, time: int) -> Dot:
    """Return the dot of the new version."""
    context = state.context
    actor = active_actor(context, issuer.writer) if is_own else None
    if actor is None or context[actor] == N_LIMIT:
        return issuer.new_actor(issuer.writer, time, context), 1
    return actor, context[actor] + 1


def _mint(actor: Actor, last_n: int, edits: Sequence[Edit]) -> tuple[dict[bytes, list[tuple[Dot, Edit]]], int]:
    """Return the new dots and edits of each member, and the actor's last counter."""
    minted: dict[bytes, list[tuple[Dot, Edit]]] = {}
    for edit in edits:
        given = minted.setdefault(edit.member, [])
        if edit.keeps_dot and edit.replaces:
            given.append((edit.replaces[0], edit))
        elif edit.payload is not None:
            last_n += 1
            given.append(((actor, last_n), edit))
    return minted, last_n


def _cell(dot: Dot, time: int, edit: Edit, held: list[bytes], tags: bytes) -> bytes:
    """Return a new cell. If it builds on ``held`` cells, it keeps their oldest time and their tags."""
    assert edit.payload is not None, "only a payload has a dot"
    if not (edit.is_cumulative and edit.replaces):
        return make_cell(dot, time, edit.payload, b"" if edit.is_mask else tags)
    return continued_cell(dot, time, edit.payload, tags, [cell for cell in held if cell_dot(cell) in edit.replaces])


def _hiding_tombstones(state: State, now_ms: int) -> dict[Dot, Version]:
    """Return the newest blind delete and the newest expiry, while they may still have something to hide."""
    hiding = [
        (v.time, dot)
        for dot, v in state.dots.items()
        if v.kind == TOMBSTONE and v.flags & BLIND and now_ms - (v.time >> COUNTER_BITS) <= HIDES_FOR_MS
    ]
    newest = {state.dots[dot].flags & EXPIRED: dot for _, dot in sorted(hiding)}
    return {dot: state.dots[dot] for dot in newest.values()}


def _tombstone(time: int, now_ms: int) -> Version:
    return Version(TOMBSTONE, 0, time, 0, now_ms, b"")


def _version(shape: Shape, time: int, now_ms: int, state: State, history_unknown: bool) -> Version:
    flags = shape.flags
    versions = state.dots
    if shape.expire_ms:  # any later write may extend the TTL, without a quorum read (``records.ttl_extension``)
        flags |= MAY_BE_OUTLIVED
    if flags & TAGGED and (
        history_unknown or flags & UNEVEN or may_lack_a_tag(flags, shape.payload, versions.values())
    ):
        flags |= MAY_BE_OUTLIVED
    if shape.ttl_time:
        flags |= STAMPED
    return Version(COLLECTION, flags, time, shape.expire_ms, shape.created_ms or now_ms, shape.payload, shape.ttl_time)
