"""Invalidation markers: the timestamps up to which a namespace, a tag, a pattern or all tagged values are invalid.

``without_invalidated`` returns what the markers leave of a record. It depends only on the record and the markers, so
replicas that know the same markers hold the same data, in whatever order they received them. It costs one dictionary
lookup per tag, one per distinct prefix length (patterns such as ``user:7:*``), and a few for all other patterns
(``pattern_index``).

A version invalidated by a tag leaves nothing, unless it superseded one that may lack the tag (``MAY_BE_OUTLIVED``).
Then it leaves a tombstone, so that the older version cannot return from another replica. A flush or a pattern covers
the older versions too, so it removes even tombstones (``WIPED``). Within ``margin`` of the marker it leaves a tombstone
(``GUARDED``), because a version there may have superseded one that a faster clock dated above the marker.
"""

import struct
from collections import Counter
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common import fast_paths
from dynacache.common.namespaces.names import NAME_AT, bare, prefix_length
from dynacache.common.versioning.attachments import ANY_TAG, SLIDING_BYTES, tags_of, value_start
from dynacache.common.versioning.kernel import Version
from dynacache.common.versioning.layout import (
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER_BYTES,
    KIND_AT,
    LOCAL_AT,
    MANY,
    RECORD_FLAGS_AT,
    TOMBSTONE,
)
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG, marker_name
from dynacache.common.wire.patterns import compile_pattern, whole_prefix
from dynacache.core.storage.pattern_index import PatternIndex
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.collections.invalidation import CheckedPages, invalidate_pages
from dynacache.core.versioning.collections.record import Collected, encode_collection
from dynacache.core.versioning.invalidation_rules import ALIVE, DEAD, GUARDED, WIPED, Fate
from dynacache.core.versioning.records.invalidate import invalidate, remains
from dynacache.core.versioning.records.packed import MAY_BE_OUTLIVED, SLIDING, TAGGED
from dynacache.core.versioning.records.summaries import age_and_tags
from dynacache.errors import InvalidRequest

PAGES_COUNT: Final = 16_384
"""At least this many pages of members are cached as unaffected by any tag."""

_BLOCKS_COUNT: Final = 2_048
_BLOCK_BYTES: Final = 128
"""The markers of this many packed tag lists, up to this size, are cached. Parsing one dominates the cost of a check."""

_unpack_time = struct.Struct(">5xQ").unpack_from


@attrs.define(eq=False)
class _NamespaceMarkers:
    """The markers of one namespace."""

    flush: int = 0
    all_tags: int = 0
    tags: dict[bytes, int] = attrs.field(factory=dict)
    patterns: PatternIndex = attrs.field(factory=PatternIndex)
    """The patterns that are not prefixes."""
    prefixes: dict[bytes, int] = attrs.field(factory=dict)
    """By prefix, the markers of patterns that are a prefix followed by a star."""
    prefix_lengths: Counter[int] = attrs.field(factory=Counter)
    """How many prefixes there are of each length."""
    newest_tag: int = 0
    newest_pattern: int = 0
    """The newest marker of any pattern or prefix."""
    newest_by_block: dict[bytes, int] = attrs.field(factory=dict)
    """The cache of ``newest_for_block``."""
    unaffected: CheckedPages = attrs.field(factory=CheckedPages)
    """Pages of members that no tag affects. Every write to a collection checks them."""

    @property
    def is_empty(self) -> bool:
        return not any((self.flush, self.all_tags, self.tags, self.patterns, self.prefixes))

    def get(self, kind: int, argument: bytes) -> int:
        """Return the timestamp of a marker, or 0."""
        if kind == TAG:
            return self.tags.get(argument, 0)
        if kind == PATTERN:
            return self._get_pattern(argument)
        return self.flush if kind == FLUSH else self.all_tags

    def put(self, kind: int, argument: bytes, stamp: int) -> None:
        """Add or renew a marker. Raises ``InvalidRequest``."""
        self.newest_by_block.clear()
        if kind == FLUSH:
            self.flush = stamp
        elif kind == ALL_TAGS:
            self.all_tags = stamp
            self.unaffected.clear()
            self.newest_tag = max(self.newest_tag, stamp)
        elif kind == TAG:
            self.tags[argument] = stamp
            self.unaffected.rise(argument)
            self.newest_tag = max(self.newest_tag, stamp)
        elif kind == PATTERN:
            self._put_pattern(argument, stamp)
            self.newest_pattern = max(self.newest_pattern, stamp)
        else:
            raise InvalidRequest(f"kind of epoch: got {kind!r}")

    def remove(self, kind: int, argument: bytes) -> None:
        """Remove a marker that exists."""
        self.newest_by_block.clear()
        if kind == FLUSH:
            self.flush = 0
        elif kind == ALL_TAGS:
            self.all_tags = 0
        elif kind == TAG:
            del self.tags[argument]
        else:
            self._remove_pattern(argument)

    def _get_pattern(self, glob: bytes) -> int:
        prefix = whole_prefix(glob)
        if prefix is not None:
            return self.prefixes.get(prefix, 0)
        return self.patterns.stamps.get(glob, 0)

    def _put_pattern(self, glob: bytes, stamp: int) -> None:
        prefix = whole_prefix(glob)
        if prefix is None:
            self.patterns.put(glob, stamp)
            return
        if prefix not in self.prefixes:
            self.prefix_lengths[len(prefix)] += 1
        self.prefixes[prefix] = stamp

    def _remove_pattern(self, glob: bytes) -> None:
        prefix = whole_prefix(glob)
        if prefix is None:
            self.patterns.remove(glob)
            return
        del self.prefixes[prefix]
        self.prefix_lengths[len(prefix)] -= 1
        if not self.prefix_lengths[len(prefix)]:
            del self.prefix_lengths[len(prefix)]

    def recompute_newest(self) -> None:
        """Recompute ``newest_tag`` and ``newest_pattern``."""
        self.newest_tag = max(self.all_tags, max(self.tags.values(), default=0))
        of_patterns = max(self.patterns.stamps.values(), default=0)
        self.newest_pattern = max(of_patterns, max(self.prefixes.values(), default=0))

    @property
    def newest(self) -> int:
        return max(self.flush, self.newest_tag, self.newest_pattern)

    def newest_for_key(self, key: bytes, time: int) -> int:
        """Return the newest flush or pattern marker of a key. Patterns older than ``time`` may be ignored."""
        marker = self.flush
        if time <= self.newest_pattern:
            if self.prefix_lengths:
                find = self.prefixes.get
                marker = max(marker, max([find(key[:length], 0) for length in self.prefix_lengths]))
            if self.patterns.stamps:
                marker = max(marker, self.patterns.newest_for(key, max(marker, time)))
        return marker

    def spares(self, key: bytes, time: int, blocks: list[bytes]) -> bool:
        """Return whether all markers of a key, and of some packed lists of tags, are older than ``time``."""
        if time <= self.newest_for_key(key, time):
            return False
        return not blocks or time > max(map(self.newest_for_block, blocks))

    def cause_of(self, key: bytes, time: int, tags: list[bytes]) -> tuple[int, bytes] | None:
        """Return the kind and argument of a marker that is at least as late as ``time``."""
        if time <= self.flush:
            return FLUSH, b""
        if time <= self.newest_pattern:
            for length in self.prefix_lengths:
                if time <= self.prefixes.get(key[:length], 0):
                    return PATTERN, key[:length] + b"*"
            if newest := self.patterns.newest_for(key, time):
                return PATTERN, next(glob for glob, stamp in self.patterns.stamps.items() if stamp == newest)
        for tag in tags:
            if time <= self.tags.get(tag, 0):
                return TAG, tag
        return (ALL_TAGS, b"") if tags and time <= self.all_tags else None

    def newest_for_block(self, block: bytes) -> int:
        """Return the newest marker of a packed list of tags, or 0."""
        tags = tags_of(TAGGED, block)
        if ANY_TAG in tags:
            newest = self.newest_tag
        else:
            stamps = [self.tags.get(tag, 0) for tag in tags]
            newest = max(self.all_tags, *stamps)
        if len(block) <= _BLOCK_BYTES:
            if len(self.newest_by_block) >= _BLOCKS_COUNT:
                self.newest_by_block.clear()
            self.newest_by_block[block] = newest
        return newest


@attrs.define(eq=False)
class Markers:
    """The markers that a node knows. False while there are none.

    ``margin`` is twice the allowed clock skew, in hybrid time. ``newest`` is the latest marker.
    """

    margin: int = 0
    newest: int = 0
    count: int = 0
    tag_count: int = 0
    """How many of the markers are those of single tags."""

    pages_limit: int = PAGES_COUNT
    on_raised: Callable[[int, bytes, bytes], None] = lambda kind, namespace, argument: None
    """Called for each marker that is added or renewed."""

    _spaces: dict[bytes, _NamespaceMarkers] = attrs.field(factory=dict)
    _default: _NamespaceMarkers | None = None

    def __bool__(self) -> bool:
        return self.count > 0

    @property
    def check_cost(self) -> int:
        """The most that checking one record costs, in units of a check against a few markers."""
        lookups = [len(space.prefix_lengths) + space.patterns.most_steps for space in self._spaces.values()]
        return 1 + max(lookups, default=0) // 8

    def raise_to(self, kind: int, namespace: bytes, argument: bytes, stamp: int) -> bool:
        """Set a marker unless one as late is known, and return whether it was set. Raises ``InvalidRequest``."""
        space = self._spaces.get(namespace)
        if space is None:
            if kind == PATTERN:
                compile_pattern(argument)  # a malformed pattern must raise before anything is changed
            space = _NamespaceMarkers()
            self._spaces[namespace] = space
            if not namespace:
                self._default = space
        previous = space.get(kind, argument)
        if previous >= stamp:
            return False
        space.put(kind, argument, stamp)
        if not previous:
            self.count += 1
            if kind == TAG:
                self.tag_count += 1
        self.newest = max(self.newest, stamp)
        self.on_raised(kind, namespace, argument)
        return True

    def drop(self, kind: int, namespace: bytes, argument: bytes) -> None:
        """Remove a marker, if it exists."""
        if not self.get(kind, namespace, argument):
            return
        space = self._spaces[namespace]
        space.remove(kind, argument)
        self.count -= 1
        if kind == TAG:
            self.tag_count -= 1
        if space.is_empty:
            del self._spaces[namespace]
            if not namespace:
                self._default = None

    def recompute_newest(self) -> None:
        """Recompute the newest markers after some were dropped."""
        for space in self._spaces.values():
            space.recompute_newest()
        self.newest = max((space.newest for space in self._spaces.values()), default=0)

    def get(self, kind: int, namespace: bytes, argument: bytes = b"") -> int:
        """Return the timestamp of a marker, or 0 if there is none."""
        space = self._spaces.get(namespace)
        return 0 if space is None else space.get(kind, argument)

    def tags(self, namespace: bytes) -> dict[bytes, int]:
        """Return the markers of single tags. The caller must not change the result."""
        space = self._spaces.get(namespace)
        return {} if space is None else space.tags

    def patterns(self, namespace: bytes) -> dict[bytes, int]:
        """Return the markers of patterns that are not prefixes."""
        space = self._spaces.get(namespace)
        return {} if space is None else dict(space.patterns.stamps)

    def prefixes(self, namespace: bytes) -> dict[bytes, int]:
        """Return the markers of prefix patterns, by prefix. The caller must not change the result."""
        space = self._spaces.get(namespace)
        return {} if space is None else space.prefixes

    def namespaces(self) -> list[bytes]:
        """Return the namespaces that have markers, in order."""
        return sorted(self._spaces)

    def without_invalidated(self, key: bytes, record: bytes) -> bytes | None:
        """Return what is left of a record: the same object if nothing in it is invalidated, None if nothing remains."""
        # This runs for every read and write while there are markers, so it reads the packed record directly.
        kind = record[KIND_AT]
        (time,) = _unpack_time(record)
        if time > self.newest and kind != MANY:
            return record
        if key[0]:  # only keys of other namespaces than the default begin with a zero byte
            space = self._default
        else:
            namespace, key = _split_namespace(key)
            space = self._spaces.get(namespace)
        if space is None:
            return record
        if kind == MANY:
            oldest, blocks = age_and_tags(record)
            if fast_paths.enabled and (oldest > self.newest or space.spares(key, oldest, blocks)):
                return record
            if max(len(space.unaffected.pages), len(space.unaffected.wholes)) >= self.pages_limit:
                space.unaffected.clear()
            return invalidate(record, self._fate(space, key), space.unaffected)
        marker = space.newest_for_key(key, time) if time <= space.newest_pattern else space.flush
        if time <= marker:
            if time <= marker - self.margin:
                return None
            return record if kind == TOMBSTONE else remains(record, guarded=True)
        flags = record[RECORD_FLAGS_AT]
        if flags & TAGGED and time <= space.newest_tag and kind != TOMBSTONE:
            start = HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]
            if flags & SLIDING:
                start += SLIDING_BYTES
            block = record[start : start + 2 + (record[start] << 8 | record[start + 1])]
            marker_of_tags = space.newest_by_block.get(block)
            if marker_of_tags is None:
                marker_of_tags = space.newest_for_block(block)
            if time <= marker_of_tags:
                return remains(record) if flags & MAY_BE_OUTLIVED else None
        return record

    def may_affect(self, key: bytes, record: Collected) -> bool:
        """Return whether a marker of a collection's key or tags is as late as its oldest member."""
        namespace, key = (b"", key) if key[0] else _split_namespace(key)
        space = self._spaces.get(namespace)
        return space is not None and not space.spares(key, *age_and_tags(record))

    def without_members(self, key: bytes, record: Collected, indexes: range) -> bytes:
        """Return a collection that `may_affect` without the invalidated members of some pages, or else itself."""
        namespace, key = (b"", key) if key[0] else _split_namespace(key)
        space = self._spaces[namespace]
        left = invalidate_pages(record.content, self._fate(space, key), space.unaffected, indexes)
        return record if left is record.content else encode_collection(left, record[LOCAL_AT])

    def is_dead(self, key: bytes, record: bytes) -> bool:
        """Return whether the markers leave no value in a record."""
        remainder = self.without_invalidated(key, record)
        if remainder is record:
            return False
        return remainder is None or is_tombstone(remainder)

    def newest_for_key(self, key: bytes) -> int:
        """Return the newest flush or pattern marker that applies to a qualified key."""
        namespace, key = (b"", key) if key[0] else _split_namespace(key)
        space = self._spaces.get(namespace)
        return 0 if space is None else space.newest_for_key(key, 0)

    def flushed_at(self, prefix: bytes) -> int:
        """Return the flush marker of a qualified prefix's namespace, or 0."""
        space = self._spaces.get(_split_namespace(prefix)[0] if prefix[:1] == b"\0" else b"")
        return 0 if space is None else space.flush

    def newest_for_tags(self, key: bytes, tags: tuple[bytes, ...]) -> int:
        """Return the newest marker of some tags in the namespace of a key."""
        namespace = b"" if key[0] else _split_namespace(key)[0]
        space = self._spaces.get(namespace)
        if space is None or not tags:
            return 0
        return max(space.all_tags, *(space.tags.get(tag, 0) for tag in tags))

    def cause_of(self, key: bytes, record: bytes) -> bytes | None:
        """Return the name of the widest marker that covers the oldest part of a record, if it can be told."""
        namespace, key = (b"", key) if key[0] else _split_namespace(key)
        space = self._spaces.get(namespace)
        if space is None:
            return None
        if record[KIND_AT] == MANY:
            time, blocks = age_and_tags(record)
            tags = [tag for block in blocks for tag in tags_of(TAGGED, block)]
        else:
            (time,) = _unpack_time(record)
            tags = [*tags_of(record[RECORD_FLAGS_AT], record, HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT])]
        found = space.cause_of(key, time, tags)
        return None if found is None else marker_name(found[0], namespace, found[1])

    def _fate(self, space: _NamespaceMarkers, key: bytes) -> Fate:
        """Return a function that decides what the markers do to each version of a key."""
        margin = self.margin

        def fate(version: Version) -> int:
            time = version.time
            marker = space.newest_for_key(key, time)
            if time <= marker:
                return WIPED if time <= marker - margin else GUARDED
            flags = version.flags
            if flags & TAGGED and time <= space.newest_tag:
                start = SLIDING_BYTES if flags & SLIDING else 0
                end = value_start(flags, version.payload, 0)
                if time <= space.newest_for_block(version.payload[start:end]):
                    return DEAD
            return ALIVE

        return fate


def _split_namespace(key: bytes) -> tuple[bytes, bytes]:
    """Return (namespace, the user's key) of a qualified key that begins with a zero byte."""
    end = prefix_length(key)
    return bare(key[NAME_AT:end]), key[end:]
