"""The records of one node, and every structure that must change with them.

Every change to a record goes through ``Store``. Each method updates the tables, expiry wheel, Merkle trees, ghosts,
eviction policy and byte accounts together, and then reports to the change hook. The store does not choose what to
expire, invalidate or evict; the parts above it do.

Invariants: a key is in at most one of the live and tombstone tables, and has no ghost while it is in one. A tree is the
XOR of its partition's records and ghosts. ``usage() == recount()``, and ``budget.used_bytes`` is their total.

``insert``, ``replace``, ``remove_plain`` and ``finish_eviction`` are on the hot path. They inline work that has a
helper elsewhere, because a Python call costs about as much as the dictionary operation.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random
from typing import Protocol, TypeVar

import attrs

from dynacache.config.storage import StorageSettings
from dynacache.errors import InvalidOption
from dynacache.storage.changes import Cause, Hooks, Listener, combined
from dynacache.storage.eviction.ghost_shard import Ghost
from dynacache.storage.eviction.ghosts import GHOST_BYTES, Ghosts, ShardGhost
from dynacache.storage.eviction.gone import GoneKeys, cells_of
from dynacache.storage.eviction.groups import Groups, GroupSettings
from dynacache.storage.eviction.policy import EvictionPolicy, Victim
from dynacache.storage.expiry.reaper import SHARD_REAPER_BYTES, Reaper
from dynacache.storage.expiry.wheel import ExpiryWheel
from dynacache.storage.key_orders import KeyOrders
from dynacache.storage.memory.accounting import Budget, Usage, object_bytes, objects_bytes, stored_bytes
from dynacache.storage.memory.census import Census
from dynacache.storage.memory.compaction import Compaction
from dynacache.storage.merkle.contributions import (
    CONTRIBUTION_MASK,
    DELETED,
    PLAIN_HEADS,
    PLAIN_PREFIX,
    PREFIX_BITS,
    PREFIX_MASK,
    REST_BITS,
    REST_MASK,
    contribution,
    digest,
    key_hash,
)
from dynacache.storage.merkle.index import PENDING_BYTES, PENDING_LIMIT_COUNT, MerkleIndex
from dynacache.storage.merkle.trees import SHARD_TREE_BYTES, Trees
from dynacache.storage.records import EXPIRY, HEAD, NEVER, deleted_s, due_of, is_tombstone, read_times
from dynacache.storage.tables import TABLE_BYTES, Table, TableSet
from dynacache.types import MissReason
from dynacache.versioning.packed import MANY

__all__ = ["Room", "Store"]

_SHARD_BYTES = 2 * TABLE_BYTES + SHARD_TREE_BYTES + SHARD_REAPER_BYTES
_UNUSED_SHARD_BYTES = SHARD_TREE_BYTES + SHARD_REAPER_BYTES + 40
_LIMIT_BYTES_PER_PENDING = 16_384

_read_head = struct.Struct(">x3sxQQ").unpack_from
"""Return bytes 1 to 3 of a record, its timestamp and its expiry."""

_R = TypeVar("_R")


class Room(Protocol):
    """Makes room for a write. The store calls it only when a quick check is not enough."""

    def admit(self, shard: int, key: bytes, record: bytes, growth: int, table_growth: int) -> None:
        """Free the bytes that a record and its table will take, or raise."""

    def shrink(self, spared: bytes | None) -> None:
        """Evict down to the limit."""


@attrs.define(eq=False)
class Store:
    """Live records and tombstones. Other parts read its structures directly and change records through its methods."""

    settings: StorageSettings
    partition_count: int
    random: Random
    on_change: Listener | None = attrs.field(init=False, default=None)
    hooks: Hooks = attrs.field(init=False, factory=Hooks)
    now_ms: int = attrs.field(init=False, default=0)
    """The time given by the latest call that had one."""

    budget: Budget = attrs.field(init=False)
    live: TableSet = attrs.field(init=False, factory=TableSet)
    tables: list[Table[bytes]] = attrs.field(init=False)
    """The same list as ``live.tables``."""

    tombstones: TableSet = attrs.field(init=False, factory=TableSet)
    live_bytes: int = attrs.field(init=False, default=0)
    """Keys and records, without their dictionaries; ``tombstone_bytes`` likewise."""

    tombstone_bytes: int = attrs.field(init=False, default=0)
    tombstone_limit_bytes: int = attrs.field(init=False)
    census: Census = attrs.field(init=False, factory=Census)
    key_orders: KeyOrders = attrs.field(init=False)
    wheel: ExpiryWheel = attrs.field(init=False)
    reaper: Reaper = attrs.field(init=False)
    trees: Trees = attrs.field(init=False)
    index: MerkleIndex = attrs.field(init=False)
    ghosts: Ghosts = attrs.field(init=False)
    gone_keys: GoneKeys = attrs.field(init=False)
    groups: Groups = attrs.field(init=False)
    _listeners: dict[str, Listener] = attrs.field(init=False, factory=dict)
    _factors: set[int] = attrs.field(init=False, factory=set)
    _unchecked_bytes: int = attrs.field(init=False)
    """A new record up to this size needs no admission while there is room. It is -1 if namespaces have eviction groups
    or nothing may be evicted, because every write must then be checked."""

    def __attrs_post_init__(self) -> None:
        settings, limit_bytes = self.settings, self.settings.limit_bytes
        self.tables = self.live.tables
        self.key_orders = KeyOrders(lambda shard: self.tables[shard].entries)
        self.tombstone_limit_bytes = int(limit_bytes * settings.tombstone_share)
        self.wheel = ExpiryWheel(self._dues_of)
        self.reaper = Reaper(settings.gc_grace_min_ms, settings.gc_grace_max_ms)
        self.trees = Trees(self.partition_count)
        self.gone_keys = GoneKeys(cells_of(limit_bytes))
        self.ghosts = Ghosts.of_share(
            self.trees,
            self.gone_keys,
            int(limit_bytes * settings.ghost_share),
            self.partition_count,
            self.reaper.grace_s,
        )
        self.groups = Groups(self.live, self.random, limit_bytes, settings.eviction)
        self._unchecked_bytes = settings.largest_value_bytes if self.groups.evicts else -1
        self.budget = Budget(limit_bytes, self._base_bytes())
        # Without eviction nothing could make room for deferred updates.
        pending_limit = min(PENDING_LIMIT_COUNT, limit_bytes // _LIMIT_BYTES_PER_PENDING) if self.groups.evicts else 0
        self.index = MerkleIndex(self.trees, self.tables, self.budget, pending_limit)
        self.add_factor(0)
        if limit_bytes < 2 * self.budget.used_bytes:
            raise InvalidOption(
                f"storage.limit_bytes: got {limit_bytes}, expected at least {2 * self.budget.used_bytes}"
                f" for {self.partition_count} partitions"
            )

    def listen(self, name: str, listener: Listener | None) -> None:
        """Set a listener for the change hook (see ``changes``) under a name, or remove it with None."""
        self._listeners.pop(name, None)
        if listener is not None:
            self._listeners[name] = listener
        self.on_change = combined(list(self._listeners.values()))

    def set_limit(self, limit_bytes: int) -> None:
        """Change the memory limit in force. ``Cleanup.collect`` then evicts down to it."""
        self.budget.limit_bytes = limit_bytes

    def set_hash_seed(self, seed: int) -> None:
        """Set the cluster's 32-bit seed for Merkle hashes, before anything is stored."""
        self.index.hash_seed = seed

    # Partitions and eviction groups.

    def add_factor(self, factor: int) -> None:
        """Add the partitions of a replication factor, numbered from ``factor * partition_count``. Factor 0 stands for
        the cluster's own."""
        if factor in self._factors:
            return
        before = self.usage().total_bytes
        self._factors.add(factor)
        count = self.partition_count
        more = max(0, (factor + 1) * count - len(self.tables))
        self.live.extend(count, factor * count)
        self.tombstones.extend(count, factor * count)
        self.wheel.extend(more)
        self.trees.extend(more)
        self.reaper.extend(more)
        self.ghosts.extend(count)
        self.budget.used_bytes += self.usage().total_bytes - before

    @property
    def shard_count(self) -> int:
        """A number above every partition's."""
        return len(self.tables)

    @property
    def partitions(self) -> list[range]:
        """The partition numbers in use: ``partition_count`` of them for each replication factor."""
        count = self.partition_count
        return [range(factor * count, (factor + 1) * count) for factor in sorted(self._factors)]

    def set_groups(self, groups: Iterable[GroupSettings], policy: str | None = None) -> None:
        """Set the namespaces that have their own eviction policy or memory share, and optionally the default policy.

        ``Cleanup.collect`` then moves the entries. Raises ``InvalidOption`` for an unknown policy.
        """
        name = policy or self.groups.policy_name
        self.change_groups(lambda held: held.change(name, groups))

    def change_groups(self, change: Callable[[Groups], _R]) -> _R:
        """Apply a change that may replace eviction policies or move entries between them."""
        groups = self.groups
        before = groups.size_bytes + self.live.size_bytes
        result = change(groups)
        self.budget.used_bytes += groups.size_bytes + self.live.size_bytes - before
        self._unchecked_bytes = self.settings.largest_value_bytes if groups.default.evicts and not groups.routed else -1
        return result

    def may_evict(self, partition: int, key: bytes) -> bool:
        """Return whether the key's namespace has an evicting policy."""
        return self.groups.policy_of(partition, key).evicts

    # Reading.

    def peek(self, partition: int, key: bytes) -> bytes | None:
        """Return the record or tombstone as it is held, expired or not, without counting a use."""
        record = self.tables[partition].entries.get(key)
        return self.tombstones.tables[partition].entries.get(key) if record is None else record

    def items(self, partition: int) -> list[tuple[bytes, bytes]]:
        """Return a copy of a partition's (key, record) pairs in a deterministic order, tombstones last."""
        return [*self.tables[partition].entries.items(), *self.tombstones.tables[partition].entries.items()]

    def fingerprint(self, key: bytes) -> int:
        """Return the number that identifies a key in listings and ghosts. Its top bits give its leaf."""
        return self.index.fingerprint(key)

    def held(self) -> tuple[int, int]:
        """Return the number of live entries, and the bytes of their keys and records."""
        return self.live.count, self.live_bytes

    def contributions(self, shard: int) -> Iterator[tuple[int, int]]:
        """Return (tree position, hash) of a shard's records and ghosts as they are now, hashed lazily."""
        self.index.settle_shard(shard)
        return self.index.contributions(self.items(shard), list(self.ghosts.of(shard)))

    def compaction(self) -> Compaction:
        """Start a pass that closes the gaps between records in the heap."""
        return Compaction([each.tables[shard] for each in (self.live, self.tombstones) for shard in each.occupied])

    def _dues_of(self, entries: Sequence[tuple[bytes, int]]) -> list[int]:
        tables = self.tables
        return [due_of(tables[shard].entries[key]) for key, shard in entries]

    # Writing.

    def insert(self, shard: int, key: bytes, record: bytes, cause: Cause, room: Room, buried: bool = False) -> None:
        """Store a live record under a key that has none. ``buried`` says that the key has a tombstone."""
        table, objects, budget = self.tables[shard], stored_bytes(key, record), self.budget
        needed = objects if table.room else objects + table.next_growth_bytes()
        if len(record) > self._unchecked_bytes or budget.used_bytes + needed > budget.limit_bytes:
            room.admit(shard, key, record, objects, needed - objects)
        hashed, trees, growth, returned = key_hash(key), self.trees, objects, 0
        prefix = hashed >> trees.prefix_shift & PREFIX_MASK
        if record[HEAD] in PLAIN_HEADS:
            difference = digest(record[PLAIN_PREFIX], hashed ^ self.index.hash_seed) & CONTRIBUTION_MASK
        else:
            difference = contribution(record, hashed ^ self.index.hash_seed)
        if buried:
            tombstone = self._drop_tombstone(shard, key)
            difference ^= self.index.contribution(key, tombstone)
        if self.ghosts.count:
            returned = self.ghosts.take(shard, prefix << REST_BITS | digest(key, 0) & REST_MASK)
            if returned:
                difference ^= returned
                growth -= GHOST_BYTES
        if table.room:
            table.entries[key] = record
            table.room -= 1
            self.live.count += 1
        else:
            growth += self.live.insert(shard, key, record)
        if shard in self.key_orders.kept:
            self.key_orders.arrived(shard, key)
        self.live_bytes += objects
        if not key[0]:
            tenant = self.census.tenant(key)
            tenant.entries += 1
            tenant.size_bytes += objects
        if record[EXPIRY] != NEVER:
            growth += self.wheel.add(shard, key, due_of(record))
        policy = self.groups.policy_of(shard, key) if self.groups.routed else self.groups.default
        growth += policy.inserted(shard, key, hashed, objects, returned != 0)
        if difference:
            try:
                trees.leaves[shard][prefix >> trees.drops[shard]] ^= difference
            except IndexError:
                growth += trees.plant(shard, prefix, difference)
            trees.journal.append(shard << PREFIX_BITS | prefix)
        budget.used_bytes = used_bytes = budget.used_bytes + growth
        if self.on_change is not None:
            self.on_change(shard, key, tombstone if buried else None, record, cause)
        if used_bytes > budget.limit_bytes:
            room.shrink(key)

    def replace(self, shard: int, key: bytes, old: bytes, record: bytes, cause: Cause, room: Room) -> None:
        """Store a live record in place of the live record ``old``, and count a use."""
        if len(record) != len(old):
            growth = object_bytes(len(record)) - object_bytes(len(old))
            room.admit(shard, key, record, growth, 0)
            self._resize(shard, key, growth)
        self.tables[shard].entries[key] = record
        if old[EXPIRY] != record[EXPIRY]:
            self._reschedule(shard, key, due_of(old), due_of(record))
        if key not in self.index.pending:
            self.index.replace(shard, key, old, record)
        policy = self.groups.default if not self.groups.routed or key[0] else self.groups.policy_of(shard, key)
        cells, slot = policy.cells, key_hash(key) & policy.mask
        cells[slot] = policy.steps[cells[slot]]
        if self.on_change is not None:
            self.on_change(shard, key, old, record, cause)
        if self.budget.used_bytes > self.budget.limit_bytes:
            room.shrink(key)

    def put_tombstone(self, shard: int, key: bytes, record: bytes, cause: Cause) -> None:
        """Store a tombstone in place of whatever is held. The caller makes room."""
        index, live = self.index, self.tables[shard].entries.get(key)
        old = self.tombstones.tables[shard].entries.get(key) if live is None else live
        difference = index.contribution(key, record) ^ index.contribution(key, old)
        if live is not None:
            self._drop_live(shard, key, live)
        elif old is None and self.ghosts.count and (returned := self.ghosts.take(shard, index.fingerprint(key))):
            difference ^= returned
            self.budget.used_bytes -= GHOST_BYTES
        self._store_tombstone(shard, key, record)
        index.toggle(shard, key, difference)
        if self.on_change is not None:
            self.on_change(shard, key, old, record, cause)

    # Removing.

    def reduce(
        self, shard: int, key: bytes, left: bytes | None, cause: Cause, *, marked: bool = True, scheduled: bool = True
    ) -> None:
        """Replace a held record by what is left of it: fewer versions, a tombstone or nothing. Never refused.

        Pass ``marked=False`` for a change that every replica makes by itself, and ``scheduled=False`` for a record that
        was already taken from the wheel.
        """
        index, record = self.index, self.tables[shard].entries.get(key)
        if record is not None and left is not None and not is_tombstone(left):
            if key in index.pending:
                index.settle_key(key)
            self._resize(shard, key, object_bytes(len(left)) - object_bytes(len(record)))
            self.tables[shard].entries[key] = left
            self._reschedule(shard, key, due_of(record) if scheduled else 0, due_of(left))
        else:
            if record is None:
                record = self._drop_tombstone(shard, key)
            else:
                self._drop_live(shard, key, record, scheduled)
            if left is not None:
                self._store_tombstone(shard, key, left)
        index.toggle(shard, key, index.contribution(key, record) ^ index.contribution(key, left), marked)
        if self.on_change is not None:
            self.on_change(shard, key, record, left, cause)

    def remove(self, partition: int, key: bytes, cause: Cause = Cause.REMOVE) -> bool:
        """Remove a record or tombstone and leave no ghost; return whether there was one."""
        is_held = self.peek(partition, key) is not None
        if is_held:
            self.reduce(partition, key, None, cause)
        return is_held

    def remove_plain(
        self, keys: Sequence[bytes], shards: Sequence[int], records: Sequence[bytes], cause: Cause, *, scheduled: bool
    ) -> None:
        """Remove many plain values that have no deferred tree update, as ``reduce`` does with ``marked=False``.

        It takes one structure at a time, which is four times as fast as one record at a time.
        """
        hashes, groups = list(map(key_hash, keys)), self.groups
        self.index.remove_plain(shards, hashes, records)
        objects = objects_bytes(keys) + objects_bytes(records)
        growth = self.live.remove_many(shards, keys)
        if scheduled:
            for shard, key, record in zip(shards, keys, records, strict=True):
                if record[EXPIRY] != NEVER:
                    growth += self.wheel.remove(shard, key, due_of(record))
        if groups.routed:
            for shard, key, hashed, record in zip(shards, keys, hashes, records, strict=True):
                growth += groups.policy_of(shard, key).removed(shard, key, hashed, stored_bytes(key, record))
        else:
            growth += groups.default.removed_many(shards, keys, hashes, objects)
        if self.census.is_used:
            for key, record in zip(keys, records, strict=True):
                if not key[0]:
                    self.census.count(key, -1, -stored_bytes(key, record))
        self.live_bytes -= objects
        self.budget.used_bytes += growth - objects
        if self.on_change is not None:
            for shard, key, record in zip(shards, keys, records, strict=True):
                self.on_change(shard, key, record, None, cause)

    def reap_early(self, shard: int, key: bytes) -> None:
        """Replace a tombstone by a ghost, which keeps its hash in the tree until the grace period ends."""
        record, index = self._drop_tombstone(shard, key), self.index
        added, second = index.contribution(key, record) | DELETED, deleted_s(record) + self.reaper.grace_s
        self.add_ghost(shard, (index.fingerprint(key), read_times(record)[0], added, second))
        if self.on_change is not None:
            self.on_change(shard, key, record, None, Cause.REAP)

    def add_ghost(self, shard: int, ghost: Ghost) -> None:
        """Keep a ghost whose hash is already in the tree."""
        self.budget.used_bytes += self.ghosts.add(shard, ghost, self.now_ms // 1000)

    def clear(self, shard: int) -> None:
        """Remove a partition's records, tombstones, ghosts, watermark and tree."""
        before, items = self.ghosts.size_bytes, self.items(shard)
        self.ghosts.clear(shard)
        self.budget.used_bytes += self.ghosts.size_bytes - before
        for key, record in items:
            if key in self.tables[shard].entries:
                self._drop_live(shard, key, record)
            else:
                self._drop_tombstone(shard, key)
        self.budget.used_bytes += self.trees.clear(shard)
        if self.on_change is not None:
            for key, record in items:
                self.on_change(shard, key, record, None, Cause.CLEAR)

    # Evicting takes two steps, so that the caller can look at the victims in between.

    def take_victims(
        self,
        spared: bytes | None,
        most_count: int,
        wanted_bytes: int,
        writer: EvictionPolicy | None,
        within: EvictionPolicy | None,
    ) -> list[Victim]:
        """Take victims as ``Groups.take`` does. Pass each to ``put_back`` or ``finish_eviction``."""
        live, groups = self.live, self.groups
        before = live.size_bytes + groups.size_bytes
        victims = groups.take(spared, most_count, wanted_bytes, writer, within)
        self.budget.used_bytes += live.size_bytes + groups.size_bytes - before
        return victims

    def put_back(self, shard: int, key: bytes, hashed: int, record: bytes, size: int) -> None:
        """Return a victim to its table and its policy."""
        self.budget.used_bytes += self.live.insert(shard, key, record)
        self.budget.used_bytes += self.groups.policy_of(shard, key).inserted(shard, key, hashed, size, True)

    def finish_eviction(self, victims: list[Victim]) -> int:
        """Replace victims by ghosts, which keep their hashes in the trees. Return how many had already expired."""
        pending, seed, shift, now_ms = self.index.pending, self.index.hash_seed, self.trees.prefix_shift, self.now_ms
        ghosts: list[ShardGhost] = []
        growth = freed_bytes = expired = 0
        for shard, key, hashed, record, size in victims:
            head, time, expire_ms = _read_head(record)
            if key in pending:
                self.index.settle_key(key, record)
            if head in PLAIN_HEADS:
                added = digest(record[PLAIN_PREFIX], hashed ^ seed) & CONTRIBUTION_MASK
            else:
                added = contribution(record, hashed ^ seed)
            second = 0
            if expire_ms:
                due = due_of(record)
                second = 0 if record[1] == MANY else due
                growth += self.wheel.remove(shard, key, due)
                if expire_ms <= now_ms:
                    added |= DELETED
                    expired += 1
                    self.gone_keys.add(key, MissReason.EXPIRED)
            freed_bytes += size
            if not key[0]:
                self.census.count(key, -1, -size)
            number = (hashed >> shift & PREFIX_MASK) << REST_BITS | digest(key, 0) & REST_MASK
            ghosts.append((shard, number, time, added, second))
        self.live_bytes -= freed_bytes
        self.budget.used_bytes += growth - freed_bytes + self.ghosts.leave(ghosts, now_ms // 1000)
        if self.on_change is not None:
            for (shard, key, _, record, _), ghost in zip(victims, ghosts, strict=True):
                self.on_change(shard, key, record, None, Cause.EXPIRE if ghost[3] & DELETED else Cause.EVICT)
        return expired

    # Steps that leave the trees and the change hook to their caller.

    def _resize(self, shard: int, key: bytes, growth: int) -> None:
        self.live_bytes += growth
        self.budget.used_bytes += growth
        groups = self.groups
        (groups.policy_of(shard, key) if groups.routed else groups.default).entry_bytes += growth
        if not key[0]:
            self.census.tenant(key).size_bytes += growth

    def _reschedule(self, shard: int, key: bytes, before: int, after: int) -> None:
        if before == after:
            return
        growth = self.wheel.remove(shard, key, before) if before else 0
        if after:
            # Rotating makes the table use this key object, so that table and wheel share one.
            growth += self.live.rotate(shard, key) + self.wheel.add(shard, key, after)
        self.budget.used_bytes += growth

    def _drop_live(self, shard: int, key: bytes, record: bytes, scheduled: bool = True) -> None:
        if key in self.index.pending:
            self.index.settle_key(key)
        objects = stored_bytes(key, record)
        self.live_bytes -= objects
        if not key[0]:
            self.census.count(key, -1, -objects)
        growth = self.live.remove(shard, key) - objects
        if scheduled and record[EXPIRY] != NEVER:
            growth += self.wheel.remove(shard, key, due_of(record))
        self.budget.used_bytes += growth + self.groups.policy_of(shard, key).removed(shard, key, key_hash(key), objects)

    def _store_tombstone(self, shard: int, key: bytes, record: bytes) -> None:
        entries = self.tombstones.tables[shard].entries
        if key in entries:
            objects = object_bytes(len(record)) - object_bytes(len(entries[key]))
            entries[key] = record
        else:
            objects = stored_bytes(key, record)
            self.budget.used_bytes += self.tombstones.insert(shard, key, record)
        self.tombstone_bytes += objects
        self.budget.used_bytes += objects
        self.reaper.note(shard, record)

    def _drop_tombstone(self, shard: int, key: bytes) -> bytes:
        record = self.tombstones.tables[shard].entries[key]
        objects = stored_bytes(key, record)
        self.tombstone_bytes -= objects
        self.budget.used_bytes += self.tombstones.remove(shard, key) - objects
        return record

    # Accounts.

    def usage(self) -> Usage:
        """Return the bytes in use, from the running counts."""
        return Usage(
            base_bytes=self._base_bytes(),
            entries_bytes=self.live_bytes + self.live.size_bytes,
            tombstones_bytes=self.tombstone_bytes + self.tombstones.size_bytes,
            expiry_bytes=self.wheel.size_bytes,
            ghosts_bytes=self.ghosts.size_bytes,
            trees_bytes=self.trees.size_bytes + PENDING_BYTES * len(self.index.pending),
        )

    def recount(self) -> Usage:
        """Return the bytes in use by visiting everything. Slow; for checkers."""
        return Usage(
            base_bytes=self._base_bytes(),
            entries_bytes=self.live.contents_bytes(),
            tombstones_bytes=self.tombstones.contents_bytes(),
            expiry_bytes=self.wheel.recount_bytes(),
            ghosts_bytes=self.ghosts.recount_bytes(),
            trees_bytes=self.trees.recount_bytes() + PENDING_BYTES * len(self.index.pending),
        )

    def _base_bytes(self) -> int:
        used = len(self._factors) * self.partition_count
        shards = _SHARD_BYTES * used + _UNUSED_SHARD_BYTES * (len(self.tables) - used)
        return self.groups.size_bytes + self.gone_keys.size_bytes + shards
