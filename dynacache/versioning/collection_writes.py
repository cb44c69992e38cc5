"""Writes of a collection at its coordinator: mint the dots, keep the whole, send what changed.

What: ``write`` replaces cells of some members and the collection's own version (its type, life and tags), and returns
one record for this store and a delta for the others. A collection that loses its last member becomes a tombstone,
unless this copy may have missed a change (``may_lack_members``): the tombstone would cover what that had added.

Invariants: the version that a write mints supersedes all versions that it saw, but for deletes that hide by time; it is
minted anew by every write, so a delete that did not know of the write does not end the collection. Dots of members come
from an actor of their own, since at an expiry they are forgotten and those of versions are not. Both actors are new
whenever this process has not held the key without a break (``actors``).

Why a delta: it costs the same whatever the collection has. Whoever holds nothing to apply it to says so, and is sent
the whole (``coordinator.write.group``).
"""

from collections.abc import Sequence
from typing import NamedTuple

import attrs

from dynacache import fast_paths
from dynacache.versioning.actors import Actor, ActorIssuer, Dot, active_actor
from dynacache.versioning.attachments import may_lack_a_tag, packed_tags, value_start
from dynacache.versioning.cells import Cells, cell_dot, continued_cell, listed, make_cell
from dynacache.versioning.collected import Collection, delta, flat, sealed
from dynacache.versioning.collecting import without_hidden
from dynacache.versioning.kernel import (
    BLIND,
    COLLECTION,
    EXPIRED,
    MAY_BE_OUTLIVED,
    TAGGED,
    TOMBSTONE,
    UNEVEN,
    YIELDING,
    State,
    Version,
)
from dynacache.versioning.layout import ENTRY, ENTRY_BYTES, ENTRY_LIMIT, N_LIMIT, OWN_BASE, OWN_MEMBERS

__all__ = ["Edit", "Shape", "begun_tags", "may_lack_members", "member_actor", "resumed", "write"]

_HIDES_FOR_MS = 24 * 3600 * 1000
"""The longest that a tombstone is kept."""


class Edit(NamedTuple):
    """A member's new payload, None for none, and the dots of the cells that it replaces. ``takes_over``: what these had
    is in it as well."""

    member: bytes
    payload: bytes | None
    replaces: tuple[Dot, ...]
    takes_over: bool = False


@attrs.define(unsafe_hash=True)
class Shape:
    """What a write says of the collection as a whole; fields as those of a ``Version``. ``tags``: those of the members
    that it writes, packed."""

    flags: int
    expire_ms: int
    created_ms: int
    payload: bytes
    tags: bytes = b""


def begun_tags(version: Version) -> bytes:
    """Return the packed tags that a collection was begun with. Where members have others as well, these stand between
    all tags and the type."""
    if not version.flags & UNEVEN:
        return packed_tags(version.flags, version.payload)
    return version.payload[value_start(version.flags, version.payload, 0) : -1]


def member_actor(before: Collection, is_own: bool, issuer: ActorIssuer) -> Actor | None:
    """Return the actor under which this process goes on writing members of a key, None if it begins a new one;
    ``is_own``: it has held the key without a break (byte 0 of its record)."""
    context = before.state.context
    actor = active_actor(context, issuer.member_writer) if is_own and before.own_members else None
    return actor if actor is not None and context[actor] < N_LIMIT // 2 else None


def resumed(collection: Collection, local: int) -> Collection:
    """Restore ``own_members`` from byte 0 of a record whose last member has gone."""
    is_held = local & OWN_BASE and local & OWN_MEMBERS
    return attrs.evolve(collection, own_members=1) if is_held else collection


def may_lack_members(held: Collection, is_own: bool, issuer: ActorIssuer, unasked: bool) -> bool:
    """Tell whether others may have members of the very version that is held: a delta was lost, and a later one came.

    Dots beyond the vector prove the loss. Where the later delta was another writer's nothing shows it, so only who has
    asked a quorum is sure, or has been the one writer since it holds the collection. Arguments as of ``write``.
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
) -> tuple[bytes, bytes]:
    """Change members of what is held, remove those that are ``gone``, and return (record to keep, record to send).

    ``before`` has nothing that has expired. ``history_unknown``: it may not be all there was.
    ``unasked``: no quorum was asked whether there is more; what begins so yields to that (YIELDING) until a write asks.
    """
    visible = without_hidden(before)
    actor, dot = _actors(before, is_own, issuer, time)
    old = before.state
    kept = _still_hiding(old, now_ms)
    minted, last_n = _mint(actor, old.context.get(actor, 0), edits)
    replaced = {each for edit in edits for each in edit.replaces}
    fresh: dict[bytes, list[bytes]] = {}

    def change(member: bytes, cells: Cells | None) -> Cells | None:
        held = listed(cells)
        fresh[member] = [_cell(each, time, edit, held, shape.tags) for each, edit in minted[member]]
        left = [cell for cell in held if cell_dot(cell) not in replaced] + fresh[member]
        return (left[0] if len(left) == 1 else sorted(left)) if left else None

    left, taken = visible.pages.without(gone) if gone else (visible.pages, [])
    pages = left.changed(minted, change)
    if pages.count:
        version = _version(shape, time, now_ms, old, history_unknown, unasked)
    elif may_lack_members(before, is_own, issuer, unasked):
        # Dated just after what it replaces: having nothing to show, it must hide nothing that was written elsewhere.
        replaced_time = max((each.time for each in old.dots.values()), default=time)
        version = _version(shape, min(time, replaced_time + 1), now_ms, old, history_unknown, unasked)
    else:
        version = _gone(time, now_ms)
    context = {**old.context, dot[0]: dot[1]}
    if last_n:
        context[actor] = last_n
    state = State(context, old.cloud, {**kept, dot: version})
    local = sealed(Collection(state, pages, int(last_n > 0)), OWN_BASE)
    if not before.pages.count or visible is not before or len(context) > ENTRY_LIMIT:
        return local, flat(sealed(Collection(state, pages), 0))
    listing: dict[bytes, Cells] = {member: [] for member in gone}
    for member, cells in fresh.items():
        listing[member] = cells[0] if len(cells) == 1 else sorted(cells)
        taken += cells
    seen = {ENTRY.pack(*actor, n) for actor, n in (dot, *replaced, *(old.dots.keys() - kept.keys()))}
    seen.update([cell[:ENTRY_BYTES] for cell in taken])
    return local, delta(dot, version, seen, listing)


def _actors(before: Collection, is_own: bool, issuer: ActorIssuer, time: int) -> tuple[Actor, Dot]:
    """Return the actor of members and the dot of the new version: our own where we still hold the key, else new."""
    context = before.state.context
    members = member_actor(before, is_own, issuer) or issuer.new_actor(issuer.member_writer, time, context)
    versions = active_actor(context, issuer.writer) if is_own else None
    if versions is None or context[versions] == N_LIMIT:
        return members, (issuer.new_actor(issuer.writer, time, context), 1)
    return members, (versions, context[versions] + 1)


def _mint(actor: Actor, last_n: int, edits: Sequence[Edit]) -> tuple[dict[bytes, list[tuple[Dot, Edit]]], int]:
    """Return of every member that is edited what it is given, with new dots, and the actor's last n."""
    minted: dict[bytes, list[tuple[Dot, Edit]]] = {}
    for edit in edits:
        given = minted.setdefault(edit.member, [])
        if edit.payload is not None:
            last_n += 1
            given.append(((actor, last_n), edit))
    return minted, last_n


def _cell(dot: Dot, time: int, edit: Edit, held: list[bytes], tags: bytes) -> bytes:
    """Return a new cell of a member that has some. What it takes over from these is as old as it was, and keeps its
    tags."""
    assert edit.payload is not None, "only a payload has a dot"
    if not (edit.takes_over and edit.replaces):
        return make_cell(dot, time, edit.payload, tags)
    return continued_cell(dot, time, edit.payload, tags, [cell for cell in held if cell_dot(cell) in edit.replaces])


def _still_hiding(state: State, now_ms: int) -> dict[Dot, Version]:
    """Return the newest blind delete and the newest expiry, while a replica may bring something older to hide."""
    if len(state.dots) == 1 and next(iter(state.dots.values())).kind != TOMBSTONE and fast_paths.enabled:
        return {}
    hiding = [
        (v.time, dot)
        for dot, v in state.dots.items()
        if v.kind == TOMBSTONE and v.flags & BLIND and now_ms - (v.time >> 16) <= _HIDES_FOR_MS
    ]
    newest = {state.dots[dot].flags & EXPIRED: dot for _, dot in sorted(hiding)}
    return {dot: state.dots[dot] for dot in newest.values()}


def _gone(time: int, now_ms: int) -> Version:
    return Version(TOMBSTONE, 0, time, 0, now_ms, b"")


def _version(shape: Shape, time: int, now_ms: int, state: State, history_unknown: bool, unasked: bool) -> Version:
    flags, versions = shape.flags, state.dots
    if unasked and all(version.flags & YIELDING for version in versions.values() if version.kind == COLLECTION):
        flags |= YIELDING
    if shape.expire_ms:  # any later write may extend the TTL, without a quorum read (``extension``)
        flags |= MAY_BE_OUTLIVED
    if flags & TAGGED and (
        history_unknown or flags & UNEVEN or may_lack_a_tag(flags, shape.payload, versions.values())
    ):
        flags |= MAY_BE_OUTLIVED
    return Version(COLLECTION, flags, time, shape.expire_ms, shape.created_ms or now_ms, shape.payload)
