"""Removes records from a whole partition: at once for every reader, and in bounded steps from memory.

A *purge* condemns some of the records that a partition holds when it starts. A walk removes them in the background.
Until it ends, whoever is about to use a key or list a range applies the purge there first (``check``, ``check_range``).
A record that is written or merged after the start is spared.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

from dynacache.storage.changes import Cause
from dynacache.storage.store import Store
from dynacache.storage.walks import advance

LOOK_COST: Final = 2
REMOVAL_COST: Final = 12
"""Work units for examining and for removing one record."""


@dataclass(eq=False, slots=True)
class Purge:
    """``condemns`` takes a key and its record or tombstone, and ``remove`` the partition as well."""

    condemns: Callable[[bytes, bytes], bool]
    remove: Callable[[int, bytes, bytes], object]
    before_ms: int = 0
    """Set if it discards the versions from before a time."""

    for_suspects: bool = False
    """Set if it evicts what a missed epoch may have invalidated."""

    finish: Callable[[int], None] | None = None
    spared: set[bytes] = field(default_factory=set)


@dataclass(eq=False, slots=True)
class Purges:
    """The purges that have not finished."""

    _store: Store
    running: dict[int, list[Purge]] = field(default_factory=dict)
    """By partition, oldest first."""

    _walks: dict[int, Iterator[int]] = field(default_factory=dict)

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
            if record is not None and key not in purge.spared and purge.condemns(key, record):
                purge.remove(shard, key, record)
                is_changed = True
        return is_changed

    def check_range(self, shard: int, first: int, end: int) -> int:
        """Apply a partition's purges to a range of tree positions; return the work done."""
        return self._check_all(shard, self._store.keys(shard, first, end)) if shard in self.running else 0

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
        store, purges = self._store, self.running[shard]
        while purges:
            count = len(purges)  # Those that start later need another pass.
            for table in (store.live, store.tombstones):
                for entries in table.batches(shard, 32):
                    yield self._check_all(shard, [entry[3] for entry in entries])
            for purge in purges[:count]:
                if purge.finish is not None:
                    purge.finish(shard)
            del purges[:count]
        del self.running[shard], self._walks[shard]
        if not self.running:
            store.listen("purges", None)
        yield 1

    def _check_all(self, shard: int, keys: list[bytes]) -> int:
        return LOOK_COST * len(keys) + REMOVAL_COST * sum([self.check(shard, key) for key in keys])

    def _changed(self, shard: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        if after is not None and (cause is Cause.WRITE or cause is Cause.MERGE):
            for purge in self.running.get(shard, ()):
                if purge.condemns(key, after):
                    purge.spared.add(key)
