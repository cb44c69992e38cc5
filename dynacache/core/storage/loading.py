"""Inserts the records of a data directory in bulk.

Most of them are *plain*: unexpired single values of keys that the store does not hold. ``BulkLoader`` does for a run of
those what ``Store.insert`` does for one, but checks for room and updates the accounts only once. It leaves all other
records to the general path.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from itertools import accumulate, chain, repeat
from typing import Final

from dynacache.common import fast_paths
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.layout import KIND_AT, LOCAL_AT, VALUE
from dynacache.core.storage import primitives
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES
from dynacache.core.storage.formats import HEADER_BYTES
from dynacache.core.storage.memory.accounting import ENTRY_BYTES, stored_bytes
from dynacache.core.storage.merkle import contributions as hashes
from dynacache.core.storage.segments import Segment
from dynacache.core.storage.uses import SavedUses

_INSERTS_PER_GROWTH: Final = 16
"""As in ``Store.insert``, the eviction policy takes a step of growth for so many entries."""

_Plain = tuple[bytes, bytes, int, int, int]
"""A key, its record, its hash, its partition and its expiry in ms."""


class BulkLoader:
    """Stores records without their local flags, and with their saved uses. Use it within ``uses.restoring``."""

    engine: Engine
    partition_shift: int
    now_ms: int
    uses: SavedUses
    general: Callable[[int, bytes, bytes | None], None]
    """Does the same for one record of a partition, or removes the key if the record is None."""

    def __init__(
        self,
        engine: Engine,
        partition_shift: int,
        now_ms: int,
        uses: SavedUses,
        general: Callable[[int, bytes, bytes | None], None],
    ) -> None:
        self.engine = engine
        self.partition_shift = partition_shift
        self.now_ms = now_ms
        self.uses = uses
        self.general = general

    def load(self, records: Mapping[bytes, bytes | None]) -> None:
        """Apply the changes of one frame. The plain records come last, so that the others can make room for them."""
        if not self._takes_plain_records():
            for key, record in records.items():
                self.general(partition_of_key(key, self.partition_shift), key, record)
            return
        plain = self._apply_others(records)
        ends = list(accumulate([HEADER_BYTES + len(key) + len(record) for key, record, _, _, _ in plain], initial=0))
        first = 0
        while first < len(plain):
            end = self._end_of_run(ends, first)
            if end > first:
                self._insert_run(plain[first:end], ends[end] - ends[first])
                first = end
            else:
                key, record, _, partition, _ = plain[first]
                self.general(partition, key, record)
                first += 1

    def _takes_plain_records(self) -> bool:
        """Return whether a new value needs no check but that of the memory limit, and nothing follows the store."""
        store = self.engine.store
        has_one_policy = store.groups.default.evicts and not store.groups.routed
        is_followed = store.on_change is not None or bool(store.key_orders.kept)
        return fast_paths.enabled and has_one_policy and not is_followed and not self.engine.invalidation.active

    def _apply_others(self, records: Mapping[bytes, bytes | None]) -> list[_Plain]:
        """Give the general path what is not plain, and return the rest."""
        store = self.engine.store
        indexes = store.live.shards
        tombstones = store.tombstones
        shift = self.partition_shift
        now_ms = self.now_ms
        largest_bytes = min(store.settings.largest_value_bytes, store.log.large_bytes - HEADER_BYTES)
        plain = []
        for key, record in records.items():
            hashed = primitives.key_hash(key)
            partition = hashed >> shift if key[0] else partition_of_key(key, shift)
            index = indexes[partition]
            may_be_live = primitives.find_slot(index.slots[index.number_of(hashed)], hashed, 0) >= 0 or index.spilled
            if may_be_live or (tombstones.count and tombstones.get(partition, key)):
                self.general(partition, key, record)
            elif record is not None:
                (expire_ms,) = primitives.read_expiry(record)
                is_live = not expire_ms or now_ms < expire_ms
                if is_live and record[KIND_AT] == VALUE and len(key) + len(record) <= largest_bytes:
                    plain.append((key, record, hashed, partition, expire_ms))
                else:
                    self.general(partition, key, record)
        return plain

    def _end_of_run(self, ends: list[int], first: int) -> int:
        """Return where the records end that fit in the newest segment and in the limit, if no cleaning is due."""
        store = self.engine.store
        segment = store.groups.default.main.head
        if segment is None or store.needs_cleaning:
            return first
        end = bisect_right(ends, ends[first] + segment.room) - 1
        free_bytes = store.budget.limit_bytes - store.budget.used_bytes - (end - first) * (ENTRY_BYTES - HEADER_BYTES)
        return min(end, bisect_right(ends, ends[first] + free_bytes) - 1)

    def _insert_run(self, run: list[_Plain], written_bytes: int) -> None:
        """Insert records that take ``written_bytes`` of the newest segment."""
        store = self.engine.store
        queue = store.groups.default.main
        assert queue.head is not None
        self._append(queue.head, run)
        size_bytes = written_bytes + len(run) * (ENTRY_BYTES - HEADER_BYTES)
        for counted in (store.live, queue):
            counted.count += len(run)
            counted.size_bytes += size_bytes
        for key, record, hashed, partition, _ in run:
            if not key[0]:
                store.census.count(partition, store.trees.prefix(hashed), key, 1, stored_bytes(key, record))
        size_bytes += self._add_to_trees(run)
        size_bytes += self._add_to_policy(run)
        store.budget.used_bytes += size_bytes
        if store.budget.used_bytes > store.budget.limit_bytes:
            self.engine.admission.shrink(None)

    def _append(self, segment: Segment, run: list[_Plain]) -> None:
        """Write the entries, with their slots and timers."""
        store = self.engine.store
        expiries = []
        for key, record, hashed, partition, expire_ms in run:
            offset = segment.append(partition, key, record)
            if record[LOCAL_AT]:
                segment.data[offset + HEADER_BYTES + len(key) + LOCAL_AT] = 0
            index = store.live.shards[partition]
            index.add(hashed, key, primitives.pack_slot(hashed, segment.number, offset))
            if expire_ms:
                expiries.append((expire_ms, offset))
        store.live.forget()
        if expiries:
            store.wheel.add_many(segment, expiries)

    def _add_to_trees(self, run: list[_Plain]) -> int:
        """Add the records in place of their keys' ghosts. Return the growth in bytes."""
        store = self.engine.store
        trees = store.trees
        seed = store.index.hash_seed
        growth = 0
        for key, record, hashed, partition, _ in run:
            prefix = trees.prefix(hashed)
            difference = hashes.contribution(record, hashed ^ seed)
            if store.ghosts.count and (returned := store.ghosts.take(partition, store.index.fingerprint(key))):
                difference ^= returned
                growth -= GHOST_BYTES
            if difference:
                growth += trees.toggle(partition, prefix, difference)
        return growth

    def _add_to_policy(self, run: list[_Plain]) -> int:
        """Restore the keys' uses. Return the growth in bytes."""
        policy = self.engine.store.groups.default
        growth = 0
        for _ in range(0, len(run), _INSERTS_PER_GROWTH):
            if not (step := policy.grow()):
                break
            growth += step
        saved = self.uses.by_prefix
        key_hashes = [hashed for _, _, hashed, _, _ in run]
        if saved.keys() == {b""}:  # one group, so the hashes suffice
            by_hash = saved[b""]
            size = len(by_hash)
            policy.touch(
                chain.from_iterable(map(repeat, key_hashes, [by_hash[hashed % size] for hashed in key_hashes]))
            )
        elif saved:
            policy.touch(chain.from_iterable(map(repeat, key_hashes, [self.uses.of(key) for key, _, _, _, _ in run])))
        return growth
