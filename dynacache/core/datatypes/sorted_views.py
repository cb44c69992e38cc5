"""An LRU cache of the sorted or counted views (``members.Index``) of large collections.

Records store members by hash, which suits writes and repair. A view costs memory only on nodes that are asked for it.
Pages are immutable, so a view is updated by comparing its pages with the current ones, and needs no notification of
writes.

A view with many changed pages takes several turns to update (``NotYet``). Each turn advances at most one such view, and
at most ``_UNFINISHED_LIMIT`` are in progress. The node makes room for each step.

A view is charged to the store and to its collection's namespace, and is freed with its collection. Views are otherwise
dropped only when they exceed their memory. A new view that displaces others is usually the next to go, unless it is
used again first (bimodal insertion). Plain LRU would miss every time when one collection too many is read in turn.
"""

import math
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Mapping
from itertools import compress, count, repeat
from operator import ne
from typing import Any, Final, Protocol

import attrs

from dynacache.common.namespaces.names import is_in_named_namespace, namespace_prefix
from dynacache.core.datatypes.members import Index, NotYet
from dynacache.core.versioning.collections.cells import Cells
from dynacache.core.versioning.collections.pages import NO_PAGES, Pages, unpack_page
from dynacache.core.versioning.untracked import StartupDict, untrack

PAGES_AT_ONCE: Final = 48
"""The number of pages applied to a view per turn. It can be exceeded if members have moved between pages."""

SORTING_TIMED_OUT: Final = "timed out while sorting the collection; it is too large or the node is busy"
"""A request waits for a view only until its timeout, because a collection may change faster than it can be sorted."""

_UNFINISHED_LIMIT: Final = 16
"""The maximum number of views in progress. They are not evicted, or none might ever finish."""

_ABANDON_TURNS: Final = 100
"""An unfinished view that is not requested for this many turns is no longer in progress."""

_SMALL_COUNT: Final = 64
"""The view of a collection up to this size is built on every call."""

_MEMBER_BYTES: Final = 100
"""What a member takes in a view, beyond its size in a page."""

_STEP_TURNS: Final = 3
"""While the node lacks room, a view advances once in this many turns. Waiting longer could time its request out."""

_FAVORED_EVERY: Final = 8
"""One in this many new views that displace others counts as recently used, so that views no longer in use leave."""

_RUN_PAGES: Final = 64
"""The number of pages that are compared at a time."""

_Changed = list[tuple[Any, bytes | None, bytes | None]]
"""(page start, old page, new page), with None where no page starts."""


class ViewMemory(Protocol):
    """The part of a node's ``Workspace`` that views use."""

    def views_limit_bytes(self) -> float:
        """Return how much memory all views may take."""

    def grow(self, size_bytes: int) -> None:
        """Account for the bytes that views have taken, or given back if negative."""

    def has_room(self) -> bool:
        """Return whether the store has shrunk by as much."""


@attrs.frozen
class _FixedMemory:
    limit_bytes: float

    def views_limit_bytes(self) -> float:
        return self.limit_bytes

    def grow(self, size_bytes: int) -> None:
        pass

    def has_room(self) -> bool:
        return True


@attrs.define(eq=False)
class _CachedView:
    """A view, and the pages it reflects."""

    key: bytes
    index: Index[Any]
    view: Any
    pages: Pages = NO_PAGES
    requested_turn: int = 0
    """The last turn in which it was requested while unfinished."""
    size_bytes: int = 0
    has_displaced: bool = False
    """Whether other views were dropped to build it."""
    final_bytes: int = 0
    """What it will take when it is finished. Its collection and namespace are charged this from the start."""


@attrs.define
class NamespaceViews:
    """The views of one namespace."""

    count: int = 0
    size_bytes: int = 0


@attrs.define(eq=False)
class SortedViews:
    """The views of one node."""

    memory: ViewMemory
    size_bytes: int = 0
    by_key: dict[bytes, dict[Index[Any], _CachedView]] = attrs.field(factory=StartupDict)
    by_prefix: dict[bytes, NamespaceViews] = attrs.field(factory=dict)
    """By the key prefix of their namespace, which is empty for the default one."""
    _droppable: OrderedDict[_CachedView, None] = attrs.field(factory=OrderedDict)
    """The views that are not in progress, the next to be dropped first."""
    _unfinished: dict[_CachedView, None] = attrs.field(factory=dict)
    _displacements: int = 0
    _turn: int = 0
    _has_advanced: bool = False
    """Whether this turn has already advanced an unfinished view."""
    _extra_pages: int = 0
    counts_turns: bool = False
    """Whether ``next_turn`` has to be called."""

    @classmethod
    def standalone(cls, limit_bytes: float = math.inf) -> "SortedViews":
        """Return views for use outside a node, where no store has to make room."""
        return cls(_FixedMemory(limit_bytes))

    def next_turn(self) -> None:
        """Allow the next step of an unfinished view."""
        self._turn += 1
        self._has_advanced = False
        self._extra_pages = 0
        self.counts_turns = bool(self._unfinished)

    def allow_for(self, members: int) -> None:
        """Let views follow this turn's uncommitted changes at once. They would be different ones in the next turn."""
        self._extra_pages += 2 * members
        self.counts_turns = True

    def forget(self, key: bytes) -> None:
        """Drop the views of a collection."""
        for cached in list(self.by_key.get(key, {}).values()):
            self._drop(cached)

    def shrink_to(self, size_bytes: float, kept_count: int = 0) -> None:
        """Drop views until they fit in a size, or only ``kept_count`` are left beside those in progress."""
        self._note_abandoned()
        while self.size_bytes > size_bytes and len(self._droppable) > kept_count:
            self._drop(next(iter(self._droppable)))

    def shrink_namespace(self, prefix: bytes, size_bytes: float) -> None:
        """Drop views of a namespace until they fit in a size, or only one is left."""
        held = self.by_prefix[prefix]
        if held.size_bytes <= size_bytes or held.count == 1:
            return
        for cached in [cached for cached in self._droppable if cached.key.startswith(prefix)]:
            if held.size_bytes > size_bytes and held.count > 1:
                self._drop(cached)

    def bytes_of(self, key: bytes) -> int:
        """Return the memory of a collection's views."""
        return sum(cached.final_bytes for cached in self.by_key.get(key, {}).values())

    def of(self, key: bytes, index: Index[Any], pages: Pages, type_code: bytes) -> Any:
        """Return the view of a key's members of one type, valid until the next call. Raises ``NotYet``."""
        if pages.count <= _SMALL_COUNT:
            if key in self.by_key:
                self.forget(key)
            return index.build(_of_type(dict(pages.items()), type_code))
        cached = self.by_key.get(key, {}).get(index) or _CachedView(key, index, index.build({}))
        self._droppable.pop(cached, None)
        self._unfinished.pop(cached, None)
        if cached.pages is not pages:
            try:
                self._advance(cached, index, pages, type_code)
            except Exception:  # the view may be half updated
                self.forget(key)
                raise
        if cached.pages is not pages:
            if cached.pages is not NO_PAGES:
                cached.requested_turn = self._turn
                self._unfinished[cached] = None
            raise NotYet
        self._droppable[cached] = None
        if cached.has_displaced:
            cached.has_displaced = False
            self._displacements += 1
            self._droppable.move_to_end(cached, last=self._displacements % _FAVORED_EVERY == 0)
        return cached.view

    def _drop(self, cached: _CachedView) -> None:
        self._droppable.pop(cached, None)
        self._unfinished.pop(cached, None)
        del self.by_key[cached.key][cached.index]
        if not self.by_key[cached.key]:
            del self.by_key[cached.key]
        self._charge(cached, 0)
        self._count(cached.key, -1, -cached.final_bytes)

    def _count(self, key: bytes, views: int, size_bytes: int) -> None:
        """Add to the figures of a key's namespace."""
        prefix = _prefix_of(key)
        held = self.by_prefix.setdefault(prefix, NamespaceViews())
        held.count += views
        held.size_bytes += size_bytes
        if not held.count:
            del self.by_prefix[prefix]

    def _charge(self, cached: _CachedView, size_bytes: int) -> None:
        growth = size_bytes - cached.size_bytes
        cached.size_bytes = size_bytes
        self.size_bytes += growth
        self.memory.grow(growth)

    def _add(self, cached: _CachedView) -> None:
        """Keep a new view, and drop as many others as it will displace."""
        before_bytes = self.size_bytes
        missing_bytes = sum(each.final_bytes - each.size_bytes for each in (cached, *self._unfinished))
        self.shrink_to(self.memory.views_limit_bytes() - missing_bytes)
        cached.has_displaced = self.size_bytes < before_bytes
        self.by_key.setdefault(cached.key, {})[cached.index] = cached
        self._count(cached.key, 1, cached.final_bytes)

    def _advance(self, cached: _CachedView, index: Index[Any], pages: Pages, type_code: bytes) -> None:
        """Update a view to ``pages``, or advance it by one step if this turn allows."""
        self.counts_turns = True
        at_once = PAGES_AT_ONCE + self._extra_pages
        if self._has_advanced and abs(len(pages.pages) - len(cached.pages.pages)) > at_once:
            return  # at least as many pages have changed, and listing them would be slow
        changed = _changed_pages(cached.pages, pages)
        size_bytes = pages.size_bytes + _MEMBER_BYTES * pages.count
        if len(changed) > at_once:
            if self._has_advanced or (cached.pages is NO_PAGES and not self._may_begin(size_bytes)):
                return
            self._has_advanced = True
            may_wait = self._turn % _STEP_TURNS != 0
            if may_wait and not self.memory.has_room():
                return
        growth = size_bytes - cached.final_bytes
        cached.final_bytes = size_bytes
        if cached.pages is NO_PAGES:
            self._add(cached)
        elif growth:
            self._count(cached.key, 0, growth)
        page_bytes = size_bytes // len(pages.pages)
        if len(changed) > max(at_once, len(pages.pages)):  # most of it is gone
            cached.view = index.build({})
            cached.pages = NO_PAGES
            changed = _changed_pages(cached.pages, pages)
        if len(changed) > at_once:
            pages = _intermediate(cached.pages, pages, changed)
            changed = _changed_pages(cached.pages, pages)
        cached.view = index.changed(cached.view, *_difference(changed, type_code))
        cached.pages = pages
        untrack((cached, pages, self.by_key.get(cached.key), *index.containers(cached.view)))
        current_bytes = page_bytes * len(pages.pages)
        if abs(current_bytes - cached.size_bytes) >= page_bytes:
            self._charge(cached, current_bytes)

    def _may_begin(self, size_bytes: int) -> bool:
        """Return whether there is room for another unfinished view. There always is for the first."""
        self._note_abandoned()
        if not self._unfinished:
            return True
        size_bytes += sum(cached.final_bytes for cached in self._unfinished)
        return len(self._unfinished) < _UNFINISHED_LIMIT and size_bytes <= self.memory.views_limit_bytes()

    def _note_abandoned(self) -> None:
        """Let abandoned views be dropped. Until they are, a later request continues them."""
        for cached in list(self._unfinished):
            if cached.requested_turn < self._turn - _ABANDON_TURNS:
                del self._unfinished[cached]
                self._droppable[cached] = None


def _prefix_of(key: bytes) -> bytes:
    return namespace_prefix(key) if is_in_named_namespace(key) else b""


def _changed_pages(old: Pages, new: Pages) -> _Changed:
    """Return the pages that differ, by value: pages with hidden members are rebuilt on every call."""
    changed: _Changed = []
    old_at = new_at = 0
    while old_at < len(old.pages) and new_at < len(new.pages):
        old_start = old.starts[old_at]
        new_start = new.starts[new_at]
        if old_start < new_start:
            changed.append((old_start, old.pages[old_at], None))
            old_at += 1
        elif new_start < old_start:
            changed.append((new_start, None, new.pages[new_at]))
            new_at += 1
        else:
            step = _equal_count(old.pages[old_at : old_at + _RUN_PAGES], new.pages[new_at : new_at + _RUN_PAGES])
            if not step:
                changed.append((old_start, old.pages[old_at], new.pages[new_at]))
            old_at += step or 1
            new_at += step or 1
    changed += zip(old.starts[old_at:], old.pages[old_at:], repeat(None))
    changed += zip(new.starts[new_at:], repeat(None), new.pages[new_at:])
    return changed


def _equal_count(old: tuple[bytes, ...], new: tuple[bytes, ...]) -> int:
    """Return how many leading pages are equal. Comparing whole tuples is fastest, because most pages are shared."""
    return len(old) if old == new else next(compress(count(), map(ne, old, new)), min(len(old), len(new)))


def _intermediate(old: Pages, new: Pages, changed: _Changed) -> Pages:
    """Return an intermediate state: the new pages up to some address, and the old ones after it.

    The address must start a page in both, or a member could appear on both sides. The empty page of ``NO_PAGES`` can be
    split anywhere.
    """
    for start in sorted([start for start, _, after in changed if after is not None])[PAGES_AT_ONCE:]:
        place = bisect_right(old.starts, start) - 1
        new_place = bisect_left(new.starts, start)
        if old.starts[place] == start or old.pages[place] is NO_PAGES.pages[0]:
            starts = (*new.starts[:new_place], start, *old.starts[place + 1 :])
            return attrs.evolve(new, starts=starts, pages=(*new.pages[:new_place], *old.pages[place:]))
    return new


def _difference(changed: _Changed, type_code: bytes) -> tuple[dict[bytes, Cells], dict[bytes, Cells]]:
    """Return the old and new cells of the changed members of one type."""
    gone: dict[bytes, Cells] = {}
    added: dict[bytes, Cells] = {}
    for _, before, after in changed:
        held = unpack_page(before) if before else {}
        incoming = unpack_page(after) if after else {}
        gone.update([item for item in held.items() if incoming.get(item[0]) != item[1]])
        added.update([item for item in incoming.items() if held.get(item[0]) != item[1]])
    for member in gone.keys() & added.keys():
        if gone[member] == added[member]:  # it only moved to another page
            del gone[member], added[member]
    return _of_type(gone, type_code), _of_type(added, type_code)


def _of_type(members: Mapping[bytes, Cells], type_code: bytes) -> dict[bytes, Cells]:
    """Return the members of one type, without the type code."""
    return {member[1:]: cells for member, cells in members.items() if member.startswith(type_code)}
