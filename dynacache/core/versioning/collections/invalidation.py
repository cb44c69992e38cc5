"""Invalidation of collections: the rules for versions (``invalidation_rules``), extended to members.

The collection has all the tags of its members, and tags appear literally in the bytes of a page and of a cell. Most
pages therefore need no decoding. A large collection can lose its invalidated members some pages at a time.
"""

from collections.abc import Callable, Iterator
from itertools import filterfalse, starmap
from typing import Final

import attrs

from dynacache.common.versioning.attachments import ANY_TAG, join_tags, tags_of
from dynacache.common.versioning.kernel import COLLECTION, TAGGED, UNEVEN, Version
from dynacache.core.versioning import invalidation_rules
from dynacache.core.versioning.collections.cells import NEVER_OLD, Cells, cell_dated_tags, cell_origin, listed
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, NO_PAGES, Pages, unpack_page, without_cells
from dynacache.core.versioning.collections.record import Collection
from dynacache.core.versioning.invalidation_rules import ALIVE, DEAD, Fate

_ANY_BLOCK: Final = join_tags((ANY_TAG,))
_TAGS_LIMIT: Final = 1_024
"""After this many tag invalidations, the cache of checked pages is cleared."""
_UNKNOWN: Final = -1


@attrs.define(eq=False)
class CheckedPages:
    """A cache of pages and whole collections, by digest, that have no member with an invalidated tag.

    ``invalidated_tags`` has those since the first entry, encoded as in pages. Each entry records how many of them
    it was checked against, so that only later ones are searched for.
    """

    pages: dict[bytes, int] = attrs.field(factory=dict)
    wholes: dict[int, int] = attrs.field(factory=dict)
    invalidated_tags: list[bytes] = attrs.field(factory=list)

    def rise(self, tag: bytes) -> None:
        """Record that a tag was invalidated."""
        if len(self.invalidated_tags) >= _TAGS_LIMIT:
            self.clear()
        elif self.pages or self.wholes:
            self.invalidated_tags.append(bytes((len(tag),)) + tag)

    def clear(self) -> None:
        self.pages.clear()
        self.wholes.clear()
        self.invalidated_tags.clear()

    def has(self, page: bytes) -> bool:
        """Return whether a page is known to have no invalidated member."""
        met = self.pages.get(page[:DIGEST_BYTES], _UNKNOWN)
        count = len(self.invalidated_tags)
        if met == count:
            return True
        if met == _UNKNOWN or any(tag in page for tag in self.invalidated_tags[met:]):
            return False
        self.pages[page[:DIGEST_BYTES]] = count
        return True

    def has_whole(self, pages: Pages) -> bool:
        """Return whether a collection is known to have no invalidated member."""
        return self.wholes.get(pages.digest) == len(self.invalidated_tags)

    def add(self, page: bytes, members: dict[bytes, Cells]) -> None:
        """Record a page with no invalidated member, unless a cell has ANY_TAG, which the next invalidation matches.

        ``members`` may be empty if the page has no such cell.
        """
        cells = (cell for held in members.values() for cell in listed(held)) if _ANY_BLOCK in page else ()
        if not any(cell_origin(cell)[1] == _ANY_BLOCK for cell in cells):
            self.pages[page[:DIGEST_BYTES]] = len(self.invalidated_tags)


def invalidate(collection: Collection, fate: Fate, outlasting: CheckedPages | None = None) -> Collection:
    """Apply invalidations to versions and members. Returns the argument if nothing changes.

    A member has the tags of its own cells. A tag removes the collection itself once no member is left, or at once if
    all members have the same tags. ``outlasting`` is read and updated.
    """
    versions = _versions(collection)
    if not versions:
        state = invalidation_rules.invalidate(collection.state, fate)
        return collection if state is collection.state else attrs.evolve(collection, state=state, pages=NO_PAGES)

    if _has_valid_part(versions, fate):
        pages = _valid_pages(collection, versions, fate, CheckedPages() if outlasting is None else outlasting)
    else:
        pages = NO_PAGES
    # If this replica missed a delta, members with other tags may exist elsewhere.
    has_more = pages.count > 0 or collection.is_partial or bool(collection.state.cloud)
    state = invalidation_rules.invalidate(
        collection.state, lambda each: ALIVE if has_more and _is_partly_invalidated(each, fate) else fate(each)
    )
    if state is collection.state and pages is collection.pages:
        return collection
    return attrs.evolve(collection, state=state, pages=pages)


def invalidate_pages(collection: Collection, fate: Fate, outlasting: CheckedPages, indexes: range) -> Collection:
    """Do a part of what `invalidate` would: remove the members with invalidated tags from some pages.

    Returns the argument if there are none, or if the collection would be left without members.
    """
    versions = _versions(collection)
    if not _has_valid_part(versions, fate) or outlasting.has_whole(collection.pages):
        return collection
    pages = collection.pages.rewritten(_valid_contents(collection, versions, fate, outlasting, indexes))
    return collection if pages is collection.pages or not pages.count else attrs.evolve(collection, pages=pages)


def _versions(collection: Collection) -> list[Version]:
    return [version for version in collection.state.dots.values() if version.kind == COLLECTION]


def _is_partly_invalidated(version: Version, fate: Fate) -> bool:
    """Return whether a version is invalidated by a tag that only some members have."""
    return version.kind == COLLECTION and version.flags & UNEVEN != 0 and fate(version) == DEAD


def _has_valid_part(versions: list[Version], fate: Fate) -> bool:
    return any(fate(version) == ALIVE or _is_partly_invalidated(version, fate) for version in versions)


def _valid_pages(collection: Collection, versions: list[Version], fate: Fate, outlasting: CheckedPages) -> Pages:
    """Return the pages without invalidated members, or the same pages if there are none."""
    pages = collection.pages
    if not pages.count:
        return pages
    if fate(_with_tags(pages.oldest, b"")) != ALIVE:
        return without_cells(pages, _invalidated_predicate(fate), collection.is_partial)
    if outlasting.has_whole(pages):
        return pages
    valid = pages.rewritten(_valid_contents(collection, versions, fate, outlasting, range(len(pages.starts))))
    if valid is pages:
        outlasting.wholes[pages.digest] = len(outlasting.invalidated_tags)
    return valid


def _valid_contents(
    collection: Collection, versions: list[Version], fate: Fate, outlasting: CheckedPages, indexes: range
) -> Iterator[tuple[int, dict[bytes, Cells]]]:
    """Yield the index and the valid members of each of some pages that has a member with an invalidated tag."""
    pages = collection.pages
    tags = {tag for version in versions for tag in tags_of(version.flags, version.payload)}
    ended = [tag for tag in sorted(tags) if fate(_with_tags(pages.oldest, join_tags((tag,)))) != ALIVE]
    ended = [bytes((len(tag),)) + tag for tag in ended]
    is_dead = _invalidated_predicate(fate)
    for index in indexes if ended else ():
        page = pages.pages[index]
        if outlasting.has(page):
            continue
        present = [tag for tag in ended if tag in page]
        members = unpack_page(page) if present else {}
        suspects = {name for tag in present for name, cells in members.items() if type(cells) is list or tag in cells}
        if _remove_cells(members, sorted(suspects), is_dead, collection.is_partial):
            yield index, members
        else:
            outlasting.add(page, members)


def _remove_cells(
    members: dict[bytes, Cells], names: list[bytes], is_dead: Callable[[bytes], bool], keeps_empty: bool
) -> bool:
    """Remove the dead cells of some members, and return whether there were any."""
    has_changed = False
    for name in names:
        cells = listed(members[name])
        left = list(filterfalse(is_dead, cells))
        if len(left) < len(cells):
            has_changed = True
            if left or keeps_empty:
                members[name] = left[0] if len(left) == 1 else left
            else:
                del members[name]
    return has_changed


def _invalidated_predicate(fate: Fate) -> Callable[[bytes], bool]:
    """Return a predicate for invalidated cells.

    Among cells with the same tags, those older than an invalidated one are invalidated too, which saves most calls of
    ``fate``.
    """
    bounds: dict[bytes, tuple[int, int]] = {}

    def is_invalidated(oldest: int, tags: bytes) -> bool:
        ended, alive = bounds.get(tags, (-1, NEVER_OLD))
        if ended < oldest < alive:
            if fate(_with_tags(oldest, tags)) == ALIVE:
                alive = oldest
            else:
                ended = oldest
            bounds[tags] = ended, alive
        return oldest <= ended

    return lambda cell: any(starmap(is_invalidated, cell_dated_tags(cell)))


def _with_tags(time: int, tags: bytes) -> Version:
    """Return a version that represents a cell for ``fate``."""
    return Version(COLLECTION, TAGGED if tags else 0, time, 0, 0, tags)
