"""What happens to collections: they are merged, expire, are invalidated, and lose what a stale copy may not keep.

What: functions from ``Collection`` to ``Collection``, each the kernel's rule of the same name extended to members.

Invariants: ``merge`` gives what the kernel's merge would give if every cell were a version: a cell lives if both sides
have it, or one has it and the other never saw its dot. A delta concerns the members that it lists and no others. Pages
that are equal on both sides are not looked into, so a merge costs what differs.

When a collection expires its members go *without* the memory of their dots: on a copy that has heard of a longer life
they live on, and the two must agree on them again. What keeps older members from coming back is the tombstone that the
last write leaves (``kernel.expire``), which hides by time. For the same reason members have actors of their own.

A collection that was begun without asking others (YIELDING) may not hide by time: there may be an older one that nobody
here has seen. Its dots stay in the memory instead, and end exactly what was seen, until a copy is met that has heard of
a longer life.
"""

from collections.abc import Callable
from itertools import starmap
from typing import Final

import attrs

from dynacache.versioning import fates, kernel
from dynacache.versioning.actors import Dot, may_write_members
from dynacache.versioning.attachments import ANY_TAG, join_tags, tags_of
from dynacache.versioning.cells import Cells, cell_dated_tags, cell_dot, cell_origin, cell_time, listed
from dynacache.versioning.collected import Collection
from dynacache.versioning.fates import ALIVE, DEAD, Fate
from dynacache.versioning.kernel import BLIND, COLLECTION, TAGGED, TOMBSTONE, UNEVEN, YIELDING, State, Version
from dynacache.versioning.layout import closed
from dynacache.versioning.pages import DIGEST_BYTES, NEVER_OLD, NO_PAGES, Pages, pages_of, unpack_page

__all__ = [
    "NOTHING_HIDDEN",
    "Outlasting",
    "expire",
    "hidden_until",
    "invalidate",
    "merge",
    "merge_members",
    "newer",
    "uncovered",
    "without_hidden",
]

_ANY_BLOCK: Final = join_tags((ANY_TAG,))
_RISEN_COUNT: Final = 1_024
"""So many tags are looked for in a page at most; then all is looked through anew."""
_UNKNOWN: Final = -1

NOTHING_HIDDEN: Final = (-1, ((0, 0), 0))
"""What `hidden_until` returns where nothing hides a member."""


def merge(first: Collection, second: Collection) -> Collection:
    """Join what two replicas know of a key. The result is a delta only if both are."""
    if first.is_partial and not second.is_partial:
        first, second = second, first
    first, second = _expired_as(first, second), _expired_as(second, first)
    first, second = _corrected(first, second), _corrected(second, first)
    state = kernel.merge(first.state, second.state)
    if not first.is_partial and all(version.kind != COLLECTION for version in state.dots.values()):
        return Collection(state)  # members that a delta did not list: who replaced their collection had seen them
    if second.is_partial:
        pages = merge_members(first, dict(second.pages.items()), second.state)
    else:
        pages = _merge_all(first, second)
    return Collection(state, pages, is_partial=first.is_partial)


def expire(collection: Collection, now_ms: int) -> Collection:
    """Let versions expire; the same collection if none does. Members go with the last write of the collection."""
    state = kernel.expire(collection.state, now_ms)
    if state is collection.state:
        return collection
    if any(version.kind == COLLECTION for version in state.dots.values()):
        return attrs.evolve(collection, state=state)
    state = State(state.context, frozenset(dot for dot in state.cloud if dot in state.dots), state.dots)
    ended = [version for version in collection.state.dots.values() if version.kind == COLLECTION]
    if ended and all(version.flags & YIELDING for version in ended):
        return attrs.evolve(collection, state=state, pages=NO_PAGES)
    return Collection(_without_members(state), is_partial=collection.is_partial)


@attrs.define(eq=False)
class Outlasting:
    """Pages of members that no invalidation of a tag has ended anything in, by their digests; and whole collections.

    ``risen`` has the tags that were invalidated since the first was noted, as they stand in pages. With each page
    stands how many of these it has met, so that only younger ones are looked for in it.
    """

    pages: dict[bytes, int] = attrs.field(factory=dict)
    wholes: dict[int, int] = attrs.field(factory=dict)
    risen: list[bytes] = attrs.field(factory=list)

    def rise(self, tag: bytes) -> None:
        """Take note that a tag was invalidated."""
        if len(self.risen) >= _RISEN_COUNT:
            self.clear()
        elif self.pages or self.wholes:
            self.risen.append(bytes((len(tag),)) + tag)

    def clear(self) -> None:
        """Forget everything."""
        self.pages.clear()
        self.wholes.clear()
        self.risen.clear()

    def has(self, page: bytes) -> bool:
        """Tell whether nothing in a page has ended, as far as is known."""
        met, count = self.pages.get(page[:DIGEST_BYTES], _UNKNOWN), len(self.risen)
        if met == count:
            return True
        if met == _UNKNOWN or any(tag in page for tag in self.risen[met:]):
            return False
        self.pages[page[:DIGEST_BYTES]] = count
        return True

    def add(self, page: bytes, members: dict[bytes, Cells]) -> None:
        """Note a page in which nothing has ended; not one that has a cell with ANY_TAG, which the next tag may end.
        ``members``: those of the page, none if it has no such cell."""
        if not any(cell_origin(cell)[1] == _ANY_BLOCK for cells in members.values() for cell in listed(cells)):
            self.pages[page[:DIGEST_BYTES]] = len(self.risen)


def invalidate(collection: Collection, fate: Fate, outlasting: Outlasting | None = None) -> Collection:
    """Let every version and every member meet its fate; the same collection if all stay.

    A member has the tags of its own cells. The collection itself ends by one of its tags when no member is left, or at
    once if all have the same. ``outlasting``: pages in which no tag has ended anything, to be added to.
    """
    versions = [version for version in collection.state.dots.values() if version.kind == COLLECTION]
    if not versions:
        state = fates.invalidate(collection.state, fate)
        return collection if state is collection.state else attrs.evolve(collection, state=state, pages=NO_PAGES)

    def spares_some(version: Version) -> bool:
        """Tell whether members may outlast what ends their collection: one of several tags."""
        return version.kind == COLLECTION and version.flags & UNEVEN != 0 and fate(version) == DEAD

    if any(fate(version) == ALIVE or spares_some(version) for version in versions):
        pages = _living(collection, versions, fate, Outlasting() if outlasting is None else outlasting)
    else:
        pages = NO_PAGES
    # Where a change was missed, the members that it wrote may be elsewhere, and have other tags.
    has_more = pages.count > 0 or collection.is_partial or bool(collection.state.cloud)
    state = fates.invalidate(collection.state, lambda each: ALIVE if has_more and spares_some(each) else fate(each))
    if state is collection.state and pages is collection.pages:
        return collection
    return attrs.evolve(collection, state=state, pages=pages)


def _living(collection: Collection, versions: list[Version], fate: Fate, outlasting: Outlasting) -> Pages:
    """Return the members that have not ended; the same pages if none has."""
    pages = collection.pages
    if not pages.count:
        return pages
    is_dead = _judge(fate)
    if fate(_with_tags(pages.oldest, b"")) != ALIVE:
        return _kept(pages, is_dead, collection.is_partial)
    if outlasting.wholes.get(pages.digest) == len(outlasting.risen):
        return pages
    # All tags of members are among those of the collection, and stand in the bytes of their pages: most need not be
    # taken apart.
    tags = {tag for version in versions for tag in tags_of(version.flags, version.payload)}
    ended = [tag for tag in sorted(tags) if fate(_with_tags(pages.oldest, join_tags((tag,)))) != ALIVE]
    ended = [bytes((len(tag),)) + tag for tag in ended]
    changes: dict[bytes, Cells | None] = {}
    for page in pages.pages if ended else ():
        if not outlasting.has(page):
            count = len(changes)
            members = unpack_page(page) if any(tag in page for tag in ended) else {}
            for member, cells in members.items():
                left = [cell for cell in listed(cells) if not is_dead(cell)]
                if len(left) < len(listed(cells)):
                    changes[member] = left[0] if len(left) == 1 else left or ([] if collection.is_partial else None)
            if len(changes) == count:
                outlasting.add(page, members)
    if not changes:
        outlasting.wholes[pages.digest] = len(outlasting.risen)
    return pages.updated(changes) if changes else pages


def _judge(fate: Fate) -> Callable[[bytes], bool]:
    """Return what tells whether a cell has ended. Of cells with the same tags, all that are older than one that has
    ended have as well, so that few meet their fate themselves."""
    borders: dict[bytes, tuple[int, int]] = {}

    def has_ended(oldest: int, tags: bytes) -> bool:
        ended, alive = borders.get(tags, (-1, NEVER_OLD))
        if ended < oldest < alive:
            if fate(_with_tags(oldest, tags)) == ALIVE:
                alive = oldest
            else:
                ended = oldest
            borders[tags] = ended, alive
        return oldest <= ended

    return lambda cell: any(starmap(has_ended, cell_dated_tags(cell)))


def _with_tags(time: int, tags: bytes) -> Version:
    """Return a version as invalidations see a cell."""
    return Version(COLLECTION, TAGGED if tags else 0, time, 0, 0, tags)


def newer(collection: Collection, time: int) -> Collection | None:
    """Return what is not older than a hybrid time, with a context of exactly that; the same collection if that is all,
    None if it is nothing.

    What is left of a whole collection is whole, though the rest may be elsewhere: where it is not, nobody could
    complete a delta, and no reader would be shown what is left. If no version of a collection is left, an ordinary
    record may be all that is, whose clock covers the earlier dots of its actors; where such a dot would be left out,
    nothing is.
    """
    state = collection.state
    versions = {dot: version for dot, version in state.dots.items() if version.time >= time}
    if len(versions) == len(state.dots) and collection.pages.oldest >= time:
        return collection
    if not versions:
        return None
    pages = _kept(collection.pages, lambda cell: cell_time(cell) < time, False)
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
    """Return the (time, dot) up to which a delete or an expiry, whose writer did not see everything, hides members."""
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


def _expired_as(collection: Collection, other: Collection) -> Collection:
    """Apply an expiry that a replica skipped because it missed the delta that set the TTL.

    Such a replica keeps the version from before that delta, which keeps its later versions alive. Merged as they are,
    these would replace their tombstones and bring expired members into the next collection under the key.
    """
    dots, known = collection.state.dots, other.state
    if len(dots) < 2:
        return collection
    live = [dot for dot, version in dots.items() if version.kind == COLLECTION]
    current = [dot for dot in live if dot in known.dots or not kernel.covers(known, dot)]
    if len(current) == len(live):
        return collection
    expired = {dot: known.dots[dot] for dot in current if known.dots.get(dot) == kernel.remains(dots[dot])}
    end_ms = max([dots[dot].expire_ms for dot in expired], default=0)
    # Another version may have extended the TTL, unless it belongs to a collection created after the expiry.
    if not end_ms or any(dots[dot].created_ms < end_ms for dot in current if dot not in expired):
        return collection
    return attrs.evolve(collection, state=attrs.evolve(collection.state, dots={**dots, **expired}))


def _corrected(collection: Collection, other: Collection) -> Collection:
    """Return the collection without the memory of members if it has ended, yielding, and lives on in another."""
    if collection.pages.count:
        return collection
    for dot, version in collection.state.dots.items():
        if version.kind == TOMBSTONE and version.flags & YIELDING and kernel.covers(other.state, dot):
            held = other.state.dots.get(dot)
            lives_on = _has_any(other, collection.state) if held is None else held.kind != TOMBSTONE
            if lives_on:
                return attrs.evolve(collection, state=_without_members(collection.state))
    return collection


def _has_any(collection: Collection, seen: State) -> bool:
    """Tell whether a collection may have members that a context covers. If not, whoever replaced what had ended there
    had seen it end, and the memory of it, and of all that ended beside it, still holds."""
    cells = (cell for _, cells in collection.pages.items() for cell in listed(cells))
    return collection.is_partial or any(kernel.covers(seen, cell_dot(cell)) for cell in cells)


def merge_members(first: Collection, coming: dict[bytes, Cells], delta: State) -> Pages:
    """Merge the members that a delta lists."""
    seen = delta.cloud

    def join(member: bytes, held: Cells | None) -> Cells | None:
        cells = coming[member]
        if not cells and type(held) is bytes and cell_dot(held) in seen:
            joined = None  # as of nearly all that are removed
        else:
            joined = _join(held, first.state, cells, delta)
        return [] if joined is None and first.is_partial else joined

    return first.pages.changed(coming, join)


def _merge_all(first: Collection, second: Collection) -> Pages:
    """Merge two whole collections, page by page of the first."""
    mine, theirs = first.pages, second.pages
    if mine.digest == theirs.digest and mine.count == theirs.count:
        return mine
    if not theirs.count and _includes(second.state, first.state):
        return NO_PAGES
    if not mine.count and _includes(first.state, second.state):
        return NO_PAGES
    if not mine.count:
        return uncovered(theirs, first.state)
    aligned = mine.starts == theirs.starts
    regrouped = {} if aligned else _regrouped(mine, theirs)
    changes: dict[bytes, Cells | None] = {}
    for place, page in enumerate(mine.pages):
        if aligned:
            other = theirs.pages[place]
            if page[:DIGEST_BYTES] == other[:DIGEST_BYTES]:
                continue
            coming = unpack_page(other)
        else:
            coming = regrouped.get(place, {})
        held = unpack_page(page)
        for member in [*held, *[member for member in coming if member not in held]]:
            cells = held.get(member)
            joined = _join(cells, first.state, coming.get(member), second.state)
            if joined != cells:
                changes[member] = joined
    return mine.updated(changes) if changes else mine


def _regrouped(mine: Pages, theirs: Pages) -> dict[int, dict[bytes, Cells]]:
    """Return the members of other pages by the place that they would have in ours."""
    members = dict(theirs.items())
    return {place: {name: members[name] for name in names} for place, names in mine.grouped(members).items()}


def _join(first: Cells | None, first_state: State, second: Cells | None, second_state: State) -> Cells | None:
    """Join the cells of one member: what both have, and what one has and the other never saw."""
    if first == second:
        return first
    if first is None and type(second) is bytes:
        return None if kernel.covers(first_state, cell_dot(second)) else second
    if type(first) is bytes and type(second) is bytes:
        replaced = kernel.covers(second_state, cell_dot(first)) and not kernel.covers(first_state, cell_dot(second))
        if replaced:
            return second
    mine = {cell_dot(cell): cell for cell in listed(first)}
    theirs = {cell_dot(cell): cell for cell in listed(second)}
    kept = [cell for dot, cell in theirs.items() if dot not in mine and not kernel.covers(first_state, dot)]
    for dot, cell in mine.items():
        if dot in theirs:  # they differ only where pruning has added increments to one
            kept.append(max(cell, theirs[dot], key=lambda each: (cell_time(each), each)))
        elif not kernel.covers(second_state, dot):
            kept.append(cell)
    if not kept:
        return None
    return kept[0] if len(kept) == 1 else sorted(kept)


def without_hidden(collection: Collection) -> Collection:
    """Return the collection as it is seen, without members that a delete hides; the same one if none is hidden."""
    pages = collection.pages
    until = hidden_until(collection.state)
    if pages.oldest > until[0]:
        return collection
    seen = _kept(pages, lambda cell: (cell_time(cell), cell_dot(cell)) <= until, False)
    return collection if seen.digest == pages.digest else attrs.evolve(collection, pages=seen)


def uncovered(pages: Pages, seen: State) -> Pages:
    """Return the pages without the cells whose dots a context covers."""
    return _kept(pages, lambda cell: kernel.covers(seen, cell_dot(cell)), False)


def _kept(pages: Pages, is_gone: Callable[[bytes], bool], keeps_empty: bool) -> Pages:
    """Return the pages without some cells."""
    kept: dict[bytes, Cells] = {}
    for member, cells in pages.items():
        left = [cell for cell in listed(cells) if not is_gone(cell)]
        if left or keeps_empty:
            kept[member] = left[0] if len(left) == 1 else left
    return pages_of(kept)


def _includes(larger: State, smaller: State) -> bool:
    """Tell whether one context covers all of another."""
    return kernel.clock_includes(larger.context, smaller.context) and all(
        kernel.covers(larger, dot) for dot in smaller.cloud
    )
