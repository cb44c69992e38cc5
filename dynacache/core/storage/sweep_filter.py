"""Selects the entries that a sweep must check, by looking at them in their segments.

A marker can only match an entry whose key or tag list contains a certain substring: a literal part of its pattern,
its namespace or its tag. The filter passes those entries, and all records with several versions, whose tags have no
fixed position. It keeps nothing about the store, so reads and writes do no work for it.
"""

import re
import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Any, Final

import attrs

from dynacache.common.versioning import layout
from dynacache.common.versioning.attachments import ANY_TAG, SLIDING_BYTES
from dynacache.common.wire.marker_names import ALL_TAGS, PATTERN, TAG
from dynacache.common.wire.patterns import literals_of
from dynacache.core.storage.formats import ENTRY_KEY_AT, HEADER_BYTES
from dynacache.core.storage.segments import WORK_BYTES_LOG, Entry
from dynacache.core.storage.tables import Table
from dynacache.core.versioning.records.packed import MANY, SLIDING, TAGGED

_SUBSTRINGS_LIMIT: Final = 128
"""Compiling a search for more substrings would stall the node."""

_SUBSTRING_BYTES: Final = 16
"""Only the end of a longer substring is searched for, because that is where similar ones differ."""

_NAMESPACES_LIMIT: Final = 16
"""The markers of more namespaces are taken to concern all keys."""

_WIDE_COUNT: Final = 512
"""Entries in one step while few pass."""

_read_sizes = struct.Struct(">3xHI").unpack_from

_Search = Callable[[Any, int, int], object]


def _any_of(substrings: list[bytes]) -> bytes:
    """Return a regular expression for sorted substrings. It is a trie, so a byte of input follows only one branch."""
    if len(substrings) == 1 or not substrings[0]:  # where one is found, its extensions do not matter
        return re.escape(substrings[0])
    branches = [
        re.escape(first) + _any_of([substring[1:] for substring in group])
        for first, group in groupby(substrings, key=lambda substring: substring[:1])
    ]
    return branches[0] if len(branches) == 1 else b"(?:%b)" % b"|".join(branches)


@attrs.define(eq=False)
class _Substrings:
    """Substrings to search for, each until the sweep of its generation has finished. The empty one is always found."""

    _generations: dict[bytes, int] = attrs.field(factory=dict)
    _search: _Search | None = None

    def add(self, substring: bytes, generation: int) -> None:
        self._generations[substring[-_SUBSTRING_BYTES:]] = generation
        if len(self._generations) > _SUBSTRINGS_LIMIT:
            self._generations = {b"": generation}
        self._search = None

    def drop_until(self, generation: int) -> None:
        self._generations = {substring: own for substring, own in self._generations.items() if own > generation}
        self._search = None

    def compiled(self) -> _Search | None:
        """Return a function that searches a range of a buffer, or None if there are no substrings."""
        if self._search is None and self._generations:
            substrings = [b""] if b"" in self._generations else self._generations
            self._search = re.compile(_any_of(sorted(substrings))).search
        return self._search


@attrs.define(eq=False)
class SweepFilter:
    """The scope of the markers that have not been swept yet."""

    has_key_markers: bool = False
    """Whether one is a flush or a pattern. Otherwise an untagged value needs no check."""

    namespaces: dict[bytes, int] = attrs.field(factory=dict)
    """The newest generation of each namespace's markers. The default namespace also stands for all."""

    _in_keys: _Substrings = attrs.field(factory=_Substrings)
    _in_tags: _Substrings = attrs.field(factory=_Substrings)

    def add(self, kind: int, namespace: bytes, argument: bytes, generation: int) -> None:
        """Pass the entries that a marker may match."""
        self.namespaces[namespace] = generation
        if len(self.namespaces) > _NAMESPACES_LIMIT:
            self.namespaces = {b"": generation}
        if kind == TAG:
            for tag in (argument, ANY_TAG):
                self._in_tags.add(bytes((len(tag),)) + tag, generation)
        elif kind == ALL_TAGS:
            self._in_tags.add(b"", generation)
        else:
            literal = literals_of(argument).longest if kind == PATTERN else b""
            self._in_keys.add(literal or namespace, generation)
            self.has_key_markers = True

    def drop_until(self, generation: int) -> None:
        """Forget the markers up to a generation."""
        self.namespaces = {namespace: own for namespace, own in self.namespaces.items() if own > generation}
        self._in_keys.drop_until(generation)
        self._in_tags.drop_until(generation)
        self.has_key_markers = self._in_keys.compiled() is not None

    def batches(self, table: Table, shard: int, count: int) -> Iterator[tuple[list[Entry], int]]:
        """As ``Table.batches``, but yield only the entries that pass, and the cost of skipping the others.

        A skipped entry costs 1, or 2 if its tags were searched.
        """
        count = max(1, count // (1 + (table.size_bytes // max(1, table.count) >> WORK_BYTES_LOG)))
        index = table.shards[shard]
        first = 0
        most = 0
        step_count = count
        while first < table.span and index.count:
            most = max(most, index.count)
            end = min(table.span, first + max(1, table.span * step_count // most))
            slots = list(index.between(first, end))
            entries, searched = self._select(table, slots)
            first = end
            step_count = max(count, min(_WIDE_COUNT, count * len(slots) // (1 + len(entries))))
            later = [entry[ENTRY_KEY_AT] for entry in entries[2 * count :]]  # Entries may move between two steps.
            yield entries[: 2 * count], len(slots) - len(entries) + searched
            for at in range(0, len(later), count):
                yield [entry for key in later[at : at + count] if (entry := table.find(shard, key))], 0

    def _select(self, table: Table, slots: Iterable[tuple[int, int, int]]) -> tuple[list[Entry], int]:
        """Return the entries that pass, and how many others had their tags searched."""
        segments = table.log.segments
        search_key = self._in_keys.compiled()
        search_tags = self._in_tags.compiled()
        found = []
        searched = 0
        for _, number, offset in slots:
            data = segments[number].data
            key_size, size = _read_sizes(data, offset)
            start = offset + HEADER_BYTES + key_size
            if search_key and search_key(data, start - key_size, start):
                may_match: object = True
            elif not size or data[start + 1] == MANY:  # An empty record stands for one on the heap.
                may_match = search_tags
            elif (flags := data[start + 2]) & TAGGED and search_tags:
                at = start + layout.HEADER_BYTES + layout.ENTRY_BYTES * data[start + 3] + 2
                if flags & SLIDING:
                    at += SLIDING_BYTES
                may_match = search_tags(data, at, at + (data[at - 2] << 8 | data[at - 1]))
                searched += not may_match
            else:
                continue
            if may_match:
                found.append(segments[number].entry(offset))
        return found, searched
