"""Merge and expiry of collections: the kernel's rules, extended to members.

``merge`` treats each cell as the kernel treats a version: it survives if both sides have it, or if the other side has
not seen its dot. A delta affects only the members it lists. Equal pages are skipped, so the cost follows the
difference.

When a collection expires, the dots of its members are forgotten too. The members may survive on a replica that has seen
a longer TTL, and must then be able to merge back. This is why members have their own actors. Older members cannot
return, because the tombstone of the last write hides them by timestamp (``expiry.expire``).

A later change of the TTL wins against that tombstone, until a quorum has confirmed it (``ttl_changes``).

Forgetting those dots also forgets which members were removed. A replica that has missed a removal and renewed the
collection would bring the member back. The tombstone of a collection with LOST_MEMBERS, or of a sliding one that has
lost a cell, is therefore marked HAD_REMOVALS, and wins against every replica that has not seen its write. A collection
in a ``noeviction`` namespace never gets LOST_MEMBERS: it may be a queue, and a lost job is worse than a repeated one.
"""

from collections.abc import Iterable
from typing import Final

import attrs

from dynacache.common.versioning import expiry, kernel, ttl_changes
from dynacache.common.versioning.actors import WRITER_LIMIT, Dot, may_write_members
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.versioning.kernel import (
    BLIND,
    COLLECTION,
    EXPIRED,
    HAD_REMOVALS,
    LEGACY,
    LOST_MEMBERS,
    SLIDING,
    TOMBSTONE,
    State,
    Version,
)
from dynacache.common.versioning.layout import closed
from dynacache.core.versioning.collections.cells import (
    Cells,
    cell_dot,
    cell_origin,
    cell_time,
    listed,
)
from dynacache.core.versioning.collections.pages import (
    DIGEST_BYTES,
    NO_PAGES,
    Pages,
    pages_of,
    unpack_page,
    without_cells,
)
from dynacache.core.versioning.collections.record import Collection

NOTHING_HIDDEN: Final = (-1, ((0, 0), 0))
"""The result of `hidden_until` if no member is hidden."""


def merge(first: Collection, second: Collection) -> Collection:
    """Merge two replicas of a key. The result is a delta only if both are."""
    if first.is_partial and not second.is_partial:
        first, second = second, first
    first, second = _with_missed_expiry(first, second), _with_missed_expiry(second, first)
    first, second = _without_legacy_dots(first, second), _without_legacy_dots(second, first)
    state = kernel.merge(first.state, second.state)
    for side, other in ((first.state, second.state), (second.state, first.state)):
        for dot, version in side.dots.items():
            if version.ttl_time and dot not in state.dots:
                state = _with_confirmed_expiry(state, version)
            elif version.flags & EXPIRED and not kernel.covers(other, dot):
                state = _without_undone_expiry(state, dot, side, other)
    if not first.is_partial and all(version.kind != COLLECTION for version in state.dots.values()):
        return Collection(state)  # the write that replaced the collection had seen the unlisted members
    if second.is_partial:
        pages = _merge_members(first, dict(second.pages.items()), second.state)
    else:
        pages = _merge_all(first, second)
        if pages.oldest <= hidden_until(state)[0] < second.pages.oldest and pages.digest == second.pages.digest:
            pages = pages.with_oldest(second.pages.oldest)  # or every call would look for members from before a delete
    return Collection(state, pages, is_partial=first.is_partial)


def expire(collection: Collection, now_ms: int) -> Collection:
    """Expire versions. Members go with the last COLLECTION version. Returns the argument if nothing expires."""
    state = expiry.expire(collection.state, now_ms)
    if state is collection.state:
        return collection
    if any(version.kind == COLLECTION for version in state.dots.values()):
        return attrs.evolve(collection, state=state)
    dots = dict(state.dots)
    for dot, version in collection.state.dots.items():
        if version.kind == COLLECTION and _keeps_removals(version, collection):
            dots[dot] = attrs.evolve(dots[dot], flags=dots[dot].flags | HAD_REMOVALS)
    state = State(state.context, frozenset(dot for dot in state.cloud if dot in dots), dots)
    return Collection(_without_members(state), is_partial=collection.is_partial)


def _keeps_removals(version: Version, collection: Collection) -> bool:
    """Return whether no renewal may undo a version's expiry. That carries over from an expired collection before it."""
    if any(map(_had_removals, collection.state.dots.values())):
        return True
    return bool(version.flags & (SLIDING | LOST_MEMBERS)) and _has_lost_cells(collection)


def _has_lost_cells(collection: Collection) -> bool:
    """Return whether a member may have been removed or overwritten."""
    state = collection.state
    written_count = sum(n for actor, n in state.context.items() if may_write_members(actor))
    written_count += sum(may_write_members(actor) for actor, _ in state.cloud)
    return written_count > collection.pages.count


def _had_removals(version: Version) -> bool:
    return version.kind == TOMBSTONE and version.flags & HAD_REMOVALS == HAD_REMOVALS


def is_extended_by(collection: Collection, other: Collection) -> bool:
    """Return whether a merge with ``other`` would discard the tombstones that a collection leaves when it expires."""
    own = collection.state
    versions = [version for version in own.dots.values() if version.kind == COLLECTION]
    return all(_extensions(expiry.remains(version), own, other.state) for version in versions)


def newer(collection: Collection, time: int) -> Collection | None:
    """Return the part written at or after ``time``, with a context of exactly its dots, or None if it is empty.

    The part of a full collection is not a delta: if the rest exists nowhere, a delta could never be completed or read.
    Without a COLLECTION version, the result may become an ordinary record, whose clock covers the earlier dots of its
    actors. If one of those would be dropped, or if nothing would, the argument is returned.
    """
    state = collection.state
    versions = {dot: version for dot, version in state.dots.items() if version.time >= time}
    if len(versions) == len(state.dots) and collection.pages.oldest >= time:
        return collection
    if not versions:
        return None
    pages = without_cells(collection.pages, lambda cell: cell_time(cell) < time, False)
    if len(versions) == len(state.dots) and pages.digest == collection.pages.digest:
        return collection
    dots = {cell_dot(cell) for _, cells in pages.items() for cell in listed(cells)}
    left = State({}, frozenset(dots | versions.keys()), versions)
    if all(version.kind != COLLECTION for version in versions.values()):
        seen = closed(left)
        if any(kernel.covers(seen, dot) for dot in state.dots if dot not in versions):
            return collection
    return Collection(left, pages, is_partial=collection.is_partial)


def hidden_until(state: State) -> tuple[int, Dot]:
    """Return the (time, dot) up to which a blind delete or an expiry hides members."""
    hidden = NOTHING_HIDDEN
    for dot, version in state.dots.items():
        if version.flags & BLIND and version.kind == TOMBSTONE:
            hidden = max(hidden, (version.time, dot))
    return hidden


def _without_members(state: State) -> State:
    """Return the state without the clock entries that may cover members."""
    live = {actor for actor, _ in state.dots}
    context = {actor: n for actor, n in state.context.items() if actor in live or not may_write_members(actor)}
    return State(context, state.cloud, state.dots)


def _with_missed_expiry(collection: Collection, other: Collection) -> Collection:
    """Apply an expiry that a replica skipped because it missed the delta that set the TTL.

    Such a replica keeps the version from before that delta, which keeps its later versions alive. Merged as they are,
    these would replace their tombstones and bring expired members into the next collection under the key.
    """
    dots = collection.state.dots
    known = other.state
    if len(dots) < 2:
        return collection
    live = [dot for dot, version in dots.items() if version.kind == COLLECTION]
    current = [dot for dot in live if dot in known.dots or not kernel.covers(known, dot)]
    if len(current) == len(live):
        return collection
    expired = {dot: known.dots[dot] for dot in current if _is_tombstone_of(known.dots.get(dot), dots[dot])}
    end_ms = max([dots[dot].expire_ms for dot in expired], default=0)
    # Another version may have extended the TTL, unless it belongs to a collection created after the expiry.
    if not end_ms or any(dots[dot].created_ms < end_ms for dot in current if dot not in expired):
        return collection
    return attrs.evolve(collection, state=attrs.evolve(collection.state, dots={**dots, **expired}))


def _is_tombstone_of(tombstone: Version | None, version: Version) -> bool:
    plain = expiry.remains(version)
    return tombstone in (plain, attrs.evolve(plain, flags=plain.flags | HAD_REMOVALS))


def _extensions(tombstone: Version, own: State, other: State) -> dict[Dot, Version]:
    """Return the versions of ``other`` that win against an expiry in ``own``."""
    return {
        dot: version
        for dot, version in other.dots.items()
        if ttl_changes.undoes_expiry(version, tombstone, was_seen=kernel.covers(own, dot))
    }


def _without_undone_expiry(merged: State, dot: Dot, own: State, other: State) -> State:
    """Drop a tombstone of ``own`` if ``other`` has extended the collection, whose older members it would hide."""
    tombstone = own.dots[dot]
    extensions = _extensions(tombstone, own, other)
    if not extensions or _had_removals(tombstone):
        return merged
    dots = {each: version for each, version in merged.dots.items() if each != dot}
    if extensions.keys().isdisjoint(dots):  # the expired write has superseded the renewed version, and takes its place
        renewed = max(extensions.values(), key=ttl_changes.ttl_rank)
        dots[dot] = attrs.evolve(renewed, time=tombstone.time)
    return attrs.evolve(merged, dots=dots)


def _with_confirmed_expiry(state: State, replaced: Version) -> State:
    """Keep the members of a collection expired if a write that extended its TTL has arrived too late.

    That write supersedes the tombstone, so it is added again, under a dot that every replica derives alike.
    """
    end_ms = replaced.created_ms
    is_extended = any(each.kind == COLLECTION and each.created_ms < end_ms for each in state.dots.values())
    if not (is_extended and ttl_changes.is_confirmed(replaced) and replaced.flags & BLIND):
        return state
    actor = timestamp_at(end_ms), WRITER_LIMIT
    return kernel.merge(state, State({actor: 1}, frozenset(), {(actor, 1): replaced}))


def _without_legacy_dots(collection: Collection, other: Collection) -> Collection:
    """Forget the member dots that a LEGACY tombstone has kept, if they would remove the members of an extension."""
    if collection.pages.count:
        return collection
    own = collection.state
    for dot, version in own.dots.items():
        if version.kind != TOMBSTONE or version.flags & (BLIND | LEGACY) != LEGACY or ttl_changes.is_confirmed(version):
            continue
        is_outlasted = any(ttl_changes.outlasts(each, version) for each in other.state.dots.values())
        if is_outlasted and (kernel.covers(other.state, dot) or _extensions(version, own, other.state)):
            return attrs.evolve(collection, state=_without_members(own))
    return collection


def _merge_members(first: Collection, incoming: dict[bytes, Cells], delta: State) -> Pages:
    """Merge the members that a delta lists."""
    seen = delta.cloud

    def join(member: bytes, held: Cells | None) -> Cells | None:
        cells = incoming[member]
        if not cells and type(held) is bytes and cell_dot(held) in seen:
            joined = None  # the usual removal
        else:
            joined = _join(held, first.state, cells, delta)
        return [] if joined is None and first.is_partial else joined

    return first.pages.changed(incoming, join)


def _merge_all(first: Collection, second: Collection) -> Pages:
    """Merge two full collections, following the pages of the first."""
    mine = first.pages
    theirs = second.pages
    if mine.digest == theirs.digest and mine.count == theirs.count:
        return mine
    if not mine.count and _includes(first.state, second.state):
        return NO_PAGES
    if not mine.count:
        return uncovered(theirs, first.state)
    if (few := _few_survivors(first, second)) is not None:
        return few
    unmatched = dict(zip(theirs.ranges(), theirs.pages, strict=True))
    matches = [unmatched.pop(addresses, None) for addresses in mine.ranges()]
    regrouped = _regrouped(mine, unmatched.values()) if unmatched else {}
    changes: dict[bytes, Cells | None] = {}
    for index, (page, other) in enumerate(zip(mine.pages, matches, strict=True)):
        if other is None:
            incoming = regrouped.get(index, {})
        elif page[:DIGEST_BYTES] == other[:DIGEST_BYTES]:
            continue
        else:
            incoming = unpack_page(other)
        held = unpack_page(page)
        for member in [*held, *[member for member in incoming if member not in held]]:
            cells = held.get(member)
            joined = _join(cells, first.state, incoming.get(member), second.state)
            if joined != cells:
                changes[member] = joined
    return mine.updated(changes) if changes else mine


def _few_survivors(first: Collection, second: Collection) -> Pages | None:
    """Build the merged pages anew if ``second`` has removed most members of ``first``, or else return None."""
    few_count = first.pages.count // 2
    if second.pages.count > few_count:
        return None
    incoming = dict(second.pages.items())
    held = first.pages.select(incoming)
    if not _includes(second.state, first.state):
        for member, cells in first.pages.items():
            if not (type(cells) is bytes and kernel.covers(second.state, cell_dot(cells))):
                held[member] = cells
                if len(held) > few_count:
                    return None
    joined = {name: _join(held.get(name), first.state, incoming.get(name), second.state) for name in held | incoming}
    return pages_of({name: cells for name, cells in joined.items() if cells is not None})


def _regrouped(mine: Pages, pages: Iterable[bytes]) -> dict[int, dict[bytes, Cells]]:
    """Group the members of some pages by the index of the page they would have in ``mine``."""
    members: dict[bytes, Cells] = {}
    for page in pages:
        members.update(unpack_page(page))
    return {index: {name: members[name] for name in names} for index, names in mine.grouped(members).items()}


def _join(first: Cells | None, first_state: State, second: Cells | None, second_state: State) -> Cells | None:
    """Merge the cells of one member: keep those that both have, and those that the other side has not seen."""
    if first == second:
        return first
    if type(first) is bytes and type(second) is bytes:
        first_dot = cell_dot(first)
        second_dot = cell_dot(second)
        if first_dot == second_dot:
            return later(first, second)
        if kernel.covers(second_state, first_dot) and not kernel.covers(first_state, second_dot):
            return second
    mine = {cell_dot(cell): cell for cell in listed(first)}
    theirs = {cell_dot(cell): cell for cell in listed(second)}
    kept = [cell for dot, cell in theirs.items() if dot not in mine and not kernel.covers(first_state, dot)]
    for dot, cell in mine.items():
        if dot in theirs:
            kept.append(later(cell, theirs[dot]))
        elif not kernel.covers(second_state, dot):
            kept.append(cell)
    if not kept:
        return None
    return kept[0] if len(kept) == 1 else sorted(kept)


def later(first: bytes, second: bytes) -> bytes:
    """Choose between two cells of one dot. They differ only if increments were added to one."""
    return second if (cell_time(second), second) > (cell_time(first), first) else first


def is_hidden(cell: bytes, until: tuple[int, Dot]) -> bool:
    """Return whether a tombstone hides a cell, or something that it builds on and would bring back."""
    return (cell_origin(cell)[0], cell_dot(cell)) <= until


def without_hidden(collection: Collection) -> Collection:
    """Return the collection without members that a tombstone hides, or the argument if there are none."""
    pages = collection.pages
    until = hidden_until(collection.state)
    if pages.oldest > until[0]:
        return collection
    seen = without_cells(pages, lambda cell: is_hidden(cell, until), False)
    return collection if seen.digest == pages.digest else attrs.evolve(collection, pages=seen)


def uncovered(pages: Pages, seen: State) -> Pages:
    """Return the pages without the cells whose dots a context covers."""
    return without_cells(pages, lambda cell: kernel.covers(seen, cell_dot(cell)), False)


def _includes(larger: State, smaller: State) -> bool:
    """Return whether one context covers all of another."""
    return kernel.clock_includes(larger.context, smaller.context) and all(
        kernel.covers(larger, dot) for dot in smaller.cloud
    )
