"""Compares a Redis database with its copy: the names of all keys, and the content of a sample.

Keys expire while the names are listed. So a difference counts only if it shows when the key is read on both sides.
"""

import enum
import random
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

import attrs

from dynacache.cli.backup.export import Exporter
from dynacache.cli.backup.format import Item
from dynacache.cli.backup.redis_source import GONE, Destination, RedisSource, Skipped, read_keys
from dynacache.common.datatypes.operations import LIST
from dynacache.core.backup.entries import Entry, unpack_entry

DIFFERENCES_LIMIT: Final = 1_000
"""The search for differences stops at this many."""
_SAMPLE_COUNT: Final = 1_000
_SAMPLE_BYTES: Final = 32 * 1024 * 1024
_READS_AT_ONCE: Final = 50
_SCAN_COUNT: Final = 1_000
_EXPIRING_MS: Final = 2_000
"""A key with less time left may have expired on the other side."""


class Difference(enum.Enum):
    """What is wrong with a key."""

    MISSING = "missing from the copy"
    CHANGED = "with other content than in Redis"
    EXTRA = "that Redis does not have"


@attrs.frozen
class Comparison:
    """One database, whose writers have stopped."""

    source: RedisSource
    server: Any
    exporter: Exporter
    into: Destination

    def run(self, left_out: Collection[bytes], advance: Callable[[int], None]) -> dict[Difference, list[bytes]]:
        """Return the keys that differ, apart from those that were knowingly left out."""
        originals = set(chain.from_iterable(self.source.pages(self.server)))
        namespace = self.exporter.cluster.client.namespace(self.into.namespace)
        listing = namespace.scan(pattern=self.source.pattern, level="quorum", count=_SCAN_COUNT)
        is_served = self.source.key_filter(self.server)
        copies: set[bytes] = set()
        while page := list(islice(listing, _SCAN_COUNT)):
            copies.update(filter(is_served, page))
            advance(len(page))
        common = list((originals & copies).difference(left_out))
        sample = random.sample(common, min(len(common), _SAMPLE_COUNT))
        unmatched = list((originals ^ copies).difference(left_out))
        found: dict[Difference, list[bytes]] = {}
        for differences in (self._differences(sample, _SAMPLE_BYTES), self._differences(unmatched)):
            for difference, key in islice(differences, DIFFERENCES_LIMIT):
                found.setdefault(difference, []).append(key)
        return found

    def _differences(self, keys: Sequence[bytes], limit_bytes: int | None = None) -> Iterator[tuple[Difference, bytes]]:
        read_bytes = 0
        for start in range(0, len(keys), _READS_AT_ONCE):
            batch = keys[start : start + _READS_AT_ONCE]
            originals = list(read_keys(self.server, batch, self.into))
            copies = {item.key: unpack_entry(item.entry) for item in self.exporter.read(self.into.namespace, batch)}
            for original in originals:
                if difference := self._difference(original, copies.get(original.key)):
                    yield difference, original.key
            read_bytes += sum(len(each.entry) for each in originals if isinstance(each, Item))
            if limit_bytes is not None and read_bytes >= limit_bytes:
                return

    def _difference(self, original: Item | Skipped, copy: Entry | None) -> Difference | None:
        if isinstance(original, Skipped):
            if original.reason != GONE:
                return Difference.MISSING if copy is None else Difference.CHANGED
            return None if copy is None or self._is_expiring(copy) else Difference.EXTRA
        entry = unpack_entry(original.entry)
        if copy is None:
            return None if self._is_expiring(entry) else Difference.MISSING
        return None if _content(entry) == _content(copy) else Difference.CHANGED

    def _is_expiring(self, entry: Entry) -> bool:
        return 0 < entry.values[0].expire_ms <= self.into.now_ms() + _EXPIRING_MS


def _content(entry: Entry) -> object:
    members = [tuple(member[:2]) for member in entry.members]
    return entry.type_code, entry.values[0].payload, members if entry.type_code == LIST else sorted(members)
