"""Lists the entries under some leaves, so that replicas can find out which ones differ.

Entries that expire or leave the tree within ``NEAR_MS`` are left out, because the other replica may already have
removed them. There are two exceptions. A value that leaves a tombstone has the same hash as that tombstone. An overdue
tombstone exists only on a stale replica, where it will not go by itself.
"""

from collections.abc import Iterable
from operator import itemgetter
from typing import Final

import attrs

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.layout import KIND_AT, MANY
from dynacache.core.storage.eviction.ghost_shard import Ghost
from dynacache.core.storage.merkle.contributions import (
    DELETED,
    LEAVES_TOMBSTONE,
    PREFIX_BITS,
    contribution,
    fingerprint,
)
from dynacache.core.storage.merkle.trees import Trees
from dynacache.core.storage.primitives import key_hash, read_times
from dynacache.core.storage.records import deleted_s, due_of, is_tombstone

RESIDENT, TOMBSTONE, GHOST, REAPED = range(4)
"""Kinds of a listed entry: a value held, a tombstone held, a value remembered, a tombstone remembered."""

NEAR_MS: Final = 2_000
"""What leaves sooner than this is not listed."""

Listed = tuple[int, int, int, int, int, int, bytes | None]
"""(leaf, fingerprint, version hash, kind, time_ms, expire_ms or 0, key or None for a ghost)."""

ListedGhost = tuple[int, int, int, int, bool]
"""(fingerprint, version hash, timestamp, due second or 0, whether it stands for a tombstone)."""


@attrs.define(eq=False)
class Listing:
    """One listing of leaves at ``level``."""

    trees: Trees
    hash_seed: int
    grace_s: int
    level: int
    now_ms: int
    _listed: list[Listed] = attrs.field(init=False, factory=list)

    def records(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Add some (key, record) pairs."""
        for key, record in records:
            hashed = key_hash(key)
            self._add(key, record, hashed, self.trees.prefix(hashed))

    def _add(self, key: bytes, record: bytes, hashed: int, prefix: int) -> None:
        version_hash = contribution(record, hashed ^ self.hash_seed)
        time, expire_ms = read_times(record)
        if is_tombstone(record):
            departure_ms = 1000 * (deleted_s(record) + self.grace_s)
            kind = TOMBSTONE
            ends_ms = departure_ms if departure_ms > self.now_ms else 0
        else:
            kind = RESIDENT
            ends_ms = 0 if record[KIND_AT] == MANY else 1000 * due_of(record)
        if not version_hash & LEAVES_TOMBSTONE or kind == TOMBSTONE:
            near_ms = self.now_ms + NEAR_MS
            if 0 < ends_ms <= near_ms or 0 < expire_ms <= near_ms:
                return
        leaf = prefix >> (PREFIX_BITS - self.level)
        self._listed.append((leaf, fingerprint(key, prefix), version_hash, kind, time >> COUNTER_BITS, ends_ms, key))

    def ghosts(self, ghosts: Iterable[Ghost]) -> None:
        """Add some ghosts."""
        drop = 64 - self.level
        near_ms = self.now_ms + NEAR_MS
        for number, time, added, second in ghosts:
            if 0 < second * 1000 <= near_ms and (added & DELETED or not added & LEAVES_TOMBSTONE):
                continue
            kind = REAPED if added & DELETED else GHOST
            self._listed.append(
                (number >> drop, number, added & ~DELETED, kind, time >> COUNTER_BITS, second * 1000, None)
            )

    def sorted(self) -> list[Listed]:
        """Return what was found, by leaf and fingerprint."""
        return sorted(self._listed, key=itemgetter(0, 1, 2))
