"""Removes records and ghosts from a whole partition: at once for every reader, and in steps from memory.

A *purge* condemns some of what a partition has when it starts. A walk removes that in the background. Until it ends,
code that is about to use a key, a ghost or a range applies the purge there first (the ``check`` methods). What arrives
after the start is spared, and so is its ghost.
"""

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from dynacache.core.storage.changes import Cause
from dynacache.core.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT, Ghost
from dynacache.core.storage.fingerprints import Fingerprints
from dynacache.core.storage.formats import ENTRY_KEY_AT
from dynacache.core.storage.store import Store
from dynacache.core.storage.walks import advance

LOOK_COST: Final = 2
REMOVAL_COST: Final = 12
"""Work units for examining and for removing one record. A ghost costs half as much."""


@attrs.define(eq=False)
class Purge:
    """``condemns`` takes a key and its record or tombstone, and ``remove`` the partition as well."""

    condemns: Callable[[bytes, bytes], bool]
    remove: Callable[[int, bytes, bytes], object]
    condemns_ghost: Callable[[Ghost], bool] = lambda ghost: False
    is_clear: bool = False
    """Set if the partition starts empty again: no watermark covers its ghosts, and its tree is freed."""

    before_ms: int = 0
    """Set if it discards the versions from before a time."""

    for_suspects: bool = False
    """Set if it evicts what a missed epoch may have invalidated."""

    spared: Fingerprints = attrs.field(factory=Fingerprints)
    """The fingerprints of what has arrived since the start."""


@attrs.define(eq=False)
class Purges:
    """The purges that have not finished."""

    _store: Store
    running: dict[int, list[Purge]] = attrs.field(factory=dict)
    """By partition, oldest first."""

    _walks: dict[int, Iterator[int]] = attrs.field(factory=dict)

    def start(self, shard: int, purge: Purge) -> None:
        """Start a purge."""
        if not self.running:
            self._store.listen("purges", self._changed)
        if shard not in self.running:
            self.running[shard], self._walks[shard] = [], self._walk(shard)
        self.running[shard].append(purge)

    def check(self, shard: int, key: bytes) -> bool:
        """Apply a partition's purges to one key; return whether they removed anything."""
        is_changed = False
        for purge in self.running.get(shard, ()):
            record = self._store.peek(shard, key)
            if record is None or (purge.spared and self._store.fingerprint(key) in purge.spared):
                continue
            if purge.condemns(key, record):
                purge.remove(shard, key, record)
                is_changed = True
        return is_changed

    def check_ghosts(self, shard: int, ghosts: list[Ghost]) -> int:
        """Apply a partition's purges to some ghosts; return how many they removed."""
        before = self._store.ghosts.count
        for purge in self.running.get(shard, ()):
            numbers = [
                ghost[GHOST_FINGERPRINT_AT]
                for ghost in ghosts
                if purge.condemns_ghost(ghost) and ghost[GHOST_FINGERPRINT_AT] not in purge.spared
            ]
            self._store.drop_ghosts(shard, numbers, covered=not purge.is_clear)
        return before - self._store.ghosts.count

    def spare(self, shard: int, ghost: Ghost) -> None:
        """Keep the running purges off a ghost that has just arrived."""
        for purge in self.running.get(shard, ()):
            if purge.condemns_ghost(ghost):
                purge.spared.add(ghost[GHOST_FINGERPRINT_AT])

    def check_range(self, shard: int, first: int, end: int) -> int:
        """Apply a partition's purges to a range of tree positions; return the work done."""
        if shard not in self.running:
            return 0
        return self._check_all(
            shard, self._store.keys(shard, first, end), self._store.ghosts.between(shard, first, end)
        )

    def advance(self, shard: int, budget: int) -> int:
        """Continue a partition's purges; return the work done."""
        return advance(self._walks[shard], budget) if shard in self._walks else 0

    def run(self, now_ms: int, budget: int) -> int:
        """Continue the oldest purges; return the work done."""
        done = 0
        while self.running and done < budget:
            done += self.advance(next(iter(self.running)), budget - done)
        return done

    def _walk(self, shard: int) -> Iterator[int]:
        store = self._store
        purges = self.running[shard]
        while purges:
            count = len(purges)  # Those that start later need another pass.
            for table in (store.live, store.tombstones):
                for entries in table.batches(shard, 32):
                    yield self._check_all(shard, [entry[ENTRY_KEY_AT] for entry in entries], [])
            for ghosts in store.ghosts.batches(shard):
                yield self._check_all(shard, [], ghosts)
            if any(purge.is_clear for purge in purges[:count]):
                store.release_tree(shard)
            del purges[:count]
        del self.running[shard], self._walks[shard]
        if not self.running:
            store.listen("purges", None)
        yield 1

    def _check_all(self, shard: int, keys: list[bytes], ghosts: list[Ghost]) -> int:
        done = LOOK_COST * len(keys) + REMOVAL_COST * sum([self.check(shard, key) for key in keys])
        return done + len(ghosts) + REMOVAL_COST // 2 * self.check_ghosts(shard, ghosts)

    def _changed(self, shard: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        if after is not None and (cause is Cause.WRITE or cause is Cause.MERGE):
            for purge in self.running.get(shard, ()):
                if purge.condemns(key, after):
                    purge.spared.add(self._store.fingerprint(key))
