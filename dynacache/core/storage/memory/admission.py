"""Makes room in the store for a write before it is stored, or refuses it.

A refusal changes nothing but may follow some evictions. If evicting everything would not be enough, the write is
refused before anything is evicted. Deletes of held keys are never refused. Repair evicts only for missed writes.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import attrs

from dynacache.core.storage.eviction.evictor import EVICT_COUNT, Evictor
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.memory.accounting import UNLIMITED, stored_bytes
from dynacache.core.storage.records import is_tombstone, only_removes_members, value_bytes
from dynacache.core.storage.segments import Budget
from dynacache.core.storage.store import Store
from dynacache.core.storage.tables import Table
from dynacache.errors import InvalidRequest, OutOfMemory

ADMIT_SHARE: Final = 0.85
"""Above this share of the limit, repair brings back no value that this node may have evicted."""

FILL_SHARE: Final = 0.95
"""One record from repair may fill the store up to this share of the limit."""

_AHEAD_LOG: Final = 10
"""A write frees 1/1024 of the limit more than it needs, because evicting in batches is cheaper."""

_LARGE_BYTES: Final = 256 * 1024

_Records = Sequence[tuple[bytes, bytes]]


@attrs.define(eq=False)
class RoomMaker:
    """Evicts until a write fits, and counts the writes that it refuses."""

    _store: Store
    _budget: Budget
    _evictor: Evictor
    refused: int = 0
    keeps_shares: bool = attrs.field(default=True, init=False)
    """Turned off to load an entry that cannot be evicted. Its share had room when it was written."""
    lend: Callable[[int], None] = lambda size_bytes: None
    """Called with the size of a large write that does not fit. It may raise the limit."""
    view_bytes: int = 0
    """What sorted views have taken from the limit. It belongs to the shares of their own namespaces."""

    @property
    def entries_limit_bytes(self) -> int:
        """The memory that live entries and their sorted views may use, given everything else."""
        return max(
            0, self._budget.limit_bytes - self._budget.used_bytes + self._store.live.size_bytes + self.view_bytes
        )

    @property
    def promised_bytes(self) -> int:
        """Memory kept free for the tombstones of ``noeviction`` entries, as far as eviction could not supply it."""
        evictable_bytes = self._store.groups.evictable_bytes
        return 0 if evictable_bytes == self._store.live.size_bytes else max(0, self._tombstone_room() - evictable_bytes)

    @property
    def noeviction_room_bytes(self) -> int:
        """The memory that further ``noeviction`` entries may take, if all others are evicted."""
        kept_bytes = self._budget.used_bytes - self._store.groups.evictable_bytes + self._tombstone_room()
        return max(0, self._budget.limit_bytes - kept_bytes)

    def _tombstone_room(self) -> int:
        """Return the unused part of the tombstones' share."""
        store = self._store
        share_bytes = min(store.tombstone_limit_bytes, int(store.ceiling.limit_bytes * store.settings.tombstone_share))
        return max(0, share_bytes - store.tombstones.size_bytes)

    # Single writes.

    def admit(self, shard: int, key: bytes, record: bytes, growth: int) -> None:
        """Make room for a live record. Raises ``InvalidRequest`` if it is too large, or ``OutOfMemory``."""
        store = self._store
        if len(record) > store.settings.largest_value_bytes:
            self._check_size(record)
        groups = store.groups
        if groups.routed and growth > 0 and self.keeps_shares:
            self._keep_share(shard, key, growth)
        if growth > 0:
            self._make_room(growth, key, groups.policy_of(key))

    def admit_tombstone(self, shard: int, key: bytes, record: bytes) -> None:
        """Raise ``OutOfMemory`` only for the delete of an absent key from a full ``noeviction`` store."""
        growth = stored_bytes(key, record)
        if self._budget.used_bytes + growth > self._budget.limit_bytes:
            self._admit_tombstones(shard, (key,), growth)

    def shrink(self, spared: bytes | None) -> None:
        """Evict down to the limit, if something grew more than expected."""
        if self._budget.used_bytes > self._budget.limit_bytes:
            self._evictor.evict(spared, self._budget.limit_bytes)

    def _check_size(self, record: bytes) -> None:
        largest = self._store.settings.largest_value_bytes
        if len(record) > largest and value_bytes(record) > largest:
            self.refused += 1
            raise InvalidRequest(f"value is too large: {value_bytes(record)} bytes, the limit is {largest}")

    def _keep_share(self, shard: int, key: bytes, growth: int) -> None:
        """Evict within a key's group until ``growth`` more bytes fit in its share.

        No write is refused for sorted views, or evicts more than its own growth for them. The cleanup does the rest.
        """
        limit = self.entries_limit_bytes
        above = self._store.groups.over_share
        while (policy := above(key, growth, limit, counts_views=False)) is not None:
            held = self._store.live.get(shard, key)
            others = policy.entry_bytes - (0 if held is None else stored_bytes(key, held))
            is_too_large = above(key, growth - others, limit, counts_views=False)
            if is_too_large or not self._evictor.evict(key, 0, 1, within=policy):
                self.refused += 1
                raise OutOfMemory(
                    f"the write would exceed the namespace's memory_share: {growth} more bytes needed,"
                    f" {policy.entry_bytes} in use, and not enough of its entries can be evicted"
                )
        if self.view_bytes and (policy := above(key, growth, limit)) is not None:
            self._evictor.evict(key, self._budget.used_bytes - growth, within=policy)

    def _make_room(self, growth: int, spared: bytes, writer: EvictionPolicy) -> None:
        """Evict until ``growth`` more bytes fit. A ``noeviction`` write must also leave room for deletes."""
        budget = self._budget
        limit = self._budget.limit_bytes
        kept = 0 if writer.evicts else self._tombstone_room()
        needed = budget.used_bytes + kept + growth
        if needed <= limit:
            return
        if growth > _LARGE_BYTES and writer.evicts:
            self.lend(growth)
            limit = budget.limit_bytes
        groups = self._store.groups
        if needed - groups.evictable_bytes <= limit:
            goal = limit - growth
            if not groups.routed:
                self._evictor.evict(spared, goal - (limit >> _AHEAD_LOG), EVICT_COUNT)
            if budget.used_bytes > goal:
                count = self._evictor.evict(spared, goal, writer=writer)
                if count > EVICT_COUNT:  # Their segments must be free before a large value takes its own.
                    self._store.clean(count)
            if budget.used_bytes <= goal:
                return
        self.refused += 1
        in_use = f"{budget.used_bytes} of {limit} in use" + (f" and {kept} reserved for deletes" if kept else "")
        cause = "; the system refuses this node more memory" if limit == self._store.ceiling.limit_bytes else ""
        raise OutOfMemory(f"out of memory: {growth} more bytes needed, {in_use}, and not enough can be evicted{cause}")

    def _admit_tombstones(self, shard: int, keys: Sequence[bytes], growth: int) -> None:
        store = self._store
        budget = self._budget
        if budget.used_bytes + growth <= budget.limit_bytes:
            return
        if all(store.may_evict(shard, key) or store.peek(shard, key) is not None for key in keys):
            return
        if budget.used_bytes + growth - store.groups.evictable_bytes > budget.limit_bytes:
            self.refused += 1
            raise OutOfMemory(
                f"no room for the tombstone of an absent key: {budget.used_bytes} of {budget.limit_bytes} bytes in use"
                " and the eviction policy is noeviction"
            )

    # Atomic batches.

    @contextmanager
    def at_once(self, partition: int, records: _Records) -> Iterator[None]:
        """Make room for the (key, record) pairs that the block will store, or raise as ``admit`` before it starts.

        No write in the block is refused for lack of room. A rollback would not do: repair and subscribers may already
        have seen the first records.
        """
        if records:
            self.reserve(partition, records)
        limit_bytes = self._budget.limit_bytes
        self._budget.limit_bytes = UNLIMITED
        try:
            yield
        finally:
            self._budget.limit_bytes = min(limit_bytes, self._store.ceiling.limit_bytes)
            self.shrink(None)

    def reserve(self, shard: int, records: _Records, earlier: int = 0) -> int:
        """Make room for records and for ``earlier`` bytes, or raise as ``admit``. Return the bytes of both."""
        store = self._store
        table = self._store.live
        for _, record in records:
            self._check_size(record)
        live = [(key, record) for key, record in records if not is_tombstone(record)]
        dead = [(key, record) for key, record in records if is_tombstone(record)]
        self._admit_tombstones(shard, [key for key, _ in dead], _growth(store.tombstones, shard, dead))
        by_policy: dict[EvictionPolicy, list[tuple[bytes, bytes]]] = {}
        for key, record in live:
            by_policy.setdefault(store.groups.policy_of(key), []).append((key, record))
        if store.groups.routed:
            for members in by_policy.values():
                self._keep_share(shard, members[0][0], max(0, earlier + _growth(table, shard, members)))
        made = 0
        # An eviction may take one of these keys, which then needs more room.
        while (growth := earlier + _growth(table, shard, live) - _freed(table, shard, dead)) > made and live:
            self._make_room(growth, live[0][0], min(by_policy, key=lambda policy: policy.evicts))
            made = growth
        return max(0, growth)

    # Repair.

    def admits(self) -> bool:
        """Return whether there is room for records from repair."""
        return self._budget.used_bytes + self.promised_bytes < self._budget.limit_bytes * ADMIT_SHARE

    def room(self) -> bool | list[bytes]:
        """Return ``admits``, or the prefixes of the namespaces that are too close to their share, if there are any."""
        if not self.admits():
            return False
        groups = self._store.groups
        return (groups.routed and groups.without_room(self.entries_limit_bytes * ADMIT_SHARE)) or True

    def admits_key(self, key: bytes) -> bool:
        """As ``admits``, and the key's namespace must not be close to its share either."""
        room = self.room()
        return not key.startswith(tuple(room)) if isinstance(room, list) else room

    def admits_record(self, partition: int, key: bytes, record: bytes) -> bool:
        """Return whether a record from repair, of a key that is not held, fits without any eviction."""
        growth = stored_bytes(key, record)
        limit = self.entries_limit_bytes
        budget = self._budget
        if not self.admits() or budget.used_bytes + self.promised_bytes + growth > budget.limit_bytes * FILL_SHARE:
            return False
        groups = self._store.groups
        above = self._store.groups.over_share
        return not groups.routed or not (above(key, 0, limit * ADMIT_SHARE) or above(key, growth, limit * FILL_SHARE))


def _freed(table: Table, shard: int, tombstones: _Records) -> int:
    """Return the bytes of the live records that tombstones will replace."""
    return sum([stored_bytes(key, held) for key, _ in tombstones if (held := table.get(shard, key)) is not None])


def _growth(table: Table, shard: int, records: _Records) -> int:
    """Return the bytes that storing records adds to a table. A removal of members needs no room."""
    total = 0
    for key, record in records:
        held = table.get(shard, key)
        if held is None:
            total += stored_bytes(key, record)
        elif len(record) <= len(held) or not only_removes_members(held, record):
            total += len(record) - len(held)
    return total
