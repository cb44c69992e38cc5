"""Room: what is evicted, and when a write is refused instead.

What: the steps that make room before anything is stored, over the state of ``shape``: a write is admitted, a victim is
chosen, dropped and remembered as a ghost. ``holdings`` calls them before it inserts, replaces or stores a tombstone.
Beside them stands what replicas tell each other of uses, lest one evicts what another is asked for.

Invariants: an eviction moves tables, wheel, policy, ghosts and counts together. The leaf of the repair tree stays as it
is: what the entry added is the ghost's from then on. ``OutOfMemory`` is raised before anything was evicted
if evicting all of it would not do. Who has expired already is counted as expired, and what it leaves is put in its
place.

Why one long step: beyond the limit nearly every write evicts, so that what an eviction costs is what a write costs. It
is done in one place with one hash of the key, where calls to the steps of ``holdings`` would be twice as slow.
"""

import struct
import sys
from collections import deque
from collections.abc import Iterable, Sequence

import attrs

from dynacache.errors import InvalidRequest, OutOfMemory
from dynacache.storage.accounting import stored_bytes
from dynacache.storage.contributions import (
    CONTRIBUTION_MASK,
    DELETED,
    PLAIN_HEADS,
    PLAIN_PREFIX,
    PREFIX_MASK,
    REST_BITS,
    REST_MASK,
    contribution,
    digest,
)
from dynacache.storage.eviction.policy import PATIENCE_COUNT, EvictionPolicy, Victim
from dynacache.storage.ghosts import ShardGhost
from dynacache.storage.leaves import Leaves
from dynacache.storage.records import due_of, leaves_nothing, value_bytes
from dynacache.types import KeyChange, MissReason
from dynacache.versioning import packed

__all__ = ["EVICTION_COST", "EVICT_COUNT", "RESERVE_BYTES", "RESERVE_COUNT", "Evicting"]

EVICTION_COST = 8
"""What one eviction counts in entries that clean-up only looks at."""

EVICT_COUNT = 64
"""Entries that go together when room is needed, unless fewer make a thousandth of the limit free."""

RESERVE_BYTES = 1024 * 1024
"""What is kept free for the writes of the next turns: this at most, three quarters of it at least. In a small store it
is a 256th of the limit."""

RESERVE_COUNT = 32
"""Entries that go for it in one turn, at most."""

_MANY = packed.MANY
_read_head = struct.Struct(">x3sxQQ").unpack_from
"""Return bytes 1 to 3 of a record, its hybrid time and when it expires."""

_AHEAD_LOG = 10
_RESERVE_LOG = 8


@attrs.define(eq=False)
class Evicting(Leaves):
    """The steps. Each leaves tables, wheel, ghosts, trees, policy and accounts agreeing."""

    def _expire(self, shard: int, key: bytes, record: bytes, now_ms: int) -> bytes | None:
        """Put what a record leaves when it expires in its place; see ``expiring``."""
        raise NotImplementedError

    def _meet(self, shard: int, key: bytes, record: bytes) -> bytes | None:
        """Return what epochs leave of a record that was found; see ``invalidation``."""
        raise NotImplementedError

    def _resize(self, shard: int, key: bytes, growth: int) -> None:
        """Count by how much the objects of a live record grow."""
        self._live_bytes += growth
        self._used_bytes += growth
        self._policy_of(shard, key).entry_bytes += growth
        if not key[0]:
            self.census.tenant(key).size_bytes += growth

    def _admit(self, shard: int, record: bytes, growth: int, table_growth: int, key: bytes) -> None:
        """Check the size of a record whose objects take ``growth`` more bytes, and make room for it."""
        if len(record) > self.settings.largest_value_bytes:
            self._check_size(record)
        if self._grouped and growth > 0:
            self._keep_share(shard, key, growth)
        growth += table_growth
        if growth > 0:
            self._make_room(growth, key, self._policy_of(shard, key))

    def _check_size(self, record: bytes) -> None:
        """Raise InvalidRequest for a value that is too large."""
        largest = self.settings.largest_value_bytes
        if len(record) > largest and value_bytes(record) > largest:
            self.refused += 1
            raise InvalidRequest(f"the value has {value_bytes(record)} bytes, at most {largest} are accepted")

    def _keep_share(self, shard: int, key: bytes, growth: int) -> None:
        """Evict within the group of a key until ``growth`` more bytes are within its share; raise OutOfMemory, before
        evicting if all of it would not do."""
        limit, above = max(0, self._limit_bytes - self._used_bytes + self._live_bytes), self._groups.over_share
        while (policy := above(shard, key, growth, limit)) is not None:
            held = self._tables[shard].entries.get(key)
            others = policy.entry_bytes - (0 if held is None else stored_bytes(key, held))
            if above(shard, key, growth - others, limit) or not self._evict(key, 0, 1, within=policy):
                self.refused += 1
                raise OutOfMemory(
                    f"{growth} more bytes needed, {policy.entry_bytes} in use: the namespace would take more than its"
                    " memory_share, and nothing of its own may be evicted for it, or not enough"
                )

    @property
    def _tombstone_room_bytes(self) -> int:
        """What tombstones have not taken yet of their share; at least what lets each of their tables double."""
        tables_bytes = self._tombstones.size_bytes
        return max(tables_bytes, self._tombstone_limit_bytes - self._tombstone_bytes - tables_bytes)

    @property
    def promised_bytes(self) -> int:
        """What is kept free for deletes beside entries that are never evicted: their tombstones' room, as far as
        evicting others would not make it."""
        evictable_bytes = self.evictable_bytes
        return 0 if evictable_bytes == self._live_bytes else max(0, self._tombstone_room_bytes - evictable_bytes)

    @property
    def evictable_bytes(self) -> int:
        """The bytes of all entries that may ever be evicted."""
        return self._groups.evictable_bytes

    @property
    def reserve_bytes(self) -> int:
        """What is kept free for the writes of the next turns; nothing where nothing is evicted, nor where groups have
        shares, as it matters there for whom room is made."""
        if self._grouped or not self._policy.evicts:
            return 0
        return min(RESERVE_BYTES, self._limit_bytes >> _RESERVE_LOG)

    def make_reserve(self) -> None:
        """Evict a few entries if a quarter of the reserve is in use; to be called once a turn.

        A turn may bring several large values, and to free a megabyte takes hundreds of small entries: five milliseconds
        in which nobody is answered. With a reserve they go over the turns before and after.
        """
        reserve, limit = self.reserve_bytes, self._limit_bytes
        if reserve and self._used_bytes > limit - reserve + (reserve >> 2):
            self._evict(None, limit - reserve, RESERVE_COUNT)

    def _make_room(self, growth: int, spared: bytes, writer: EvictionPolicy) -> None:
        """Evict until ``growth`` more bytes fit; raise OutOfMemory, before evicting if all of it would not do.

        A little more goes than is needed at the moment, some entries together: one after the other costs more. Who
        evicts nothing leaves free what tombstones may still take, so that deletes go on when writes do not.
        """
        limit = self._limit_bytes
        kept = 0 if writer.evicts else self._tombstone_room_bytes
        needed = self._used_bytes + kept + growth
        if needed <= limit:
            return
        if needed - self._groups.evictable_bytes <= limit:
            goal = limit - growth
            if not self._grouped:
                self._evict(spared, goal - (limit >> _AHEAD_LOG), EVICT_COUNT)
            if self._used_bytes > goal:
                self._evict(spared, goal, writer=writer)
            if self._used_bytes <= goal:
                return
        self.refused += 1
        in_use = f"{self._used_bytes} of {limit} in use" + (f" and {kept} kept for deletes" if kept else "")
        raise OutOfMemory(f"{growth} more bytes needed, {in_use}, nothing to evict for it")

    def _admit_tombstones(self, shard: int, keys: Sequence[bytes], growth: int) -> None:
        """Raise OutOfMemory for a delete that only adds to a full ``noeviction`` store.

        All other deletes are accepted: their tombstones can be evicted, or replace a record.
        """
        if self._used_bytes + growth <= self._limit_bytes:
            return
        held = self._tables[shard].entries, self._tombstones.tables[shard].entries
        if all(self.may_evict(shard, key) or key in held[0] or key in held[1] for key in keys):
            return
        if self._used_bytes + growth - self.evictable_bytes > self._limit_bytes:
            self.refused += 1
            raise OutOfMemory(
                f"no room for the tombstone of an absent key: {self._used_bytes} of {self._limit_bytes} bytes in use"
                " and the eviction policy is noeviction"
            )

    def _shrink(self, spared: bytes | None) -> None:
        """Evict down to the limit after something grew by more than was foreseen."""
        self._evict(spared, self._limit_bytes)

    def _evict(
        self,
        spared: bytes | None,
        goal_bytes: int,
        most_count: int = sys.maxsize,
        writer: EvictionPolicy | None = None,
        within: EvictionPolicy | None = None,
    ) -> int:
        """Drop victims of the policies, or of one of them, and leave ghosts, until the store has come down to
        ``goal_bytes`` or nothing may go; return how many went."""
        live, groups, pending, seed = self._live, self._groups, self._pending, self.hash_seed
        prefix_shift, has_tenants, now_ms, done = self._trees.prefix_shift, self.census.is_used, self._now_ms, 0
        (groups if self._grouped else self._policy).patience = PATIENCE_COUNT
        while (wanted_bytes := self._used_bytes - goal_bytes) > 0 and done < most_count:
            before = live.size_bytes + groups.size_bytes
            victims = groups.take(spared, min(EVICT_COUNT, most_count - done), wanted_bytes, writer, within)
            growth = live.size_bytes + groups.size_bytes - before
            if not victims:
                self._used_bytes += growth
                break
            done += len(victims)
            if self._wheel.count or self._unswept:
                victims = [victim for victim in victims if not self._let_end(*victim)]
            remembered: list[ShardGhost] = []
            expired: list[bytes] = []
            freed_bytes = 0
            for shard, key, hashed, record, size in victims:
                head, time, expire_ms = _read_head(record)
                if key in pending:
                    self._settle_leaf(shard, key, record)
                if head in PLAIN_HEADS:
                    added = digest(record[PLAIN_PREFIX], hashed ^ seed) & CONTRIBUTION_MASK
                else:
                    added = contribution(record, hashed ^ seed)
                second = 0
                if expire_ms:
                    due = due_of(record)
                    second = 0 if record[1] == _MANY else due
                    growth += self._wheel.remove(shard, key, due)
                    if expire_ms <= now_ms:
                        added |= DELETED
                        expired.append(key)
                freed_bytes += size
                if has_tenants and not key[0]:
                    self._count_out(key, size)
                number = (hashed >> prefix_shift & PREFIX_MASK) << REST_BITS | digest(key, 0) & REST_MASK
                remembered.append((shard, number, time, added, second))
            self._evicted(victims, expired)
            self._live_bytes -= freed_bytes
            self._used_bytes += growth - freed_bytes + self._ghosts.leave(remembered, now_ms // 1000)
        return done

    def _let_end(self, shard: int, key: bytes, hashed: int, record: bytes, size: int) -> bool:
        """Put a victim back whose time had come, or that an epoch has ended, and let it go as such; False, with nothing
        done, if it is neither."""
        now_ms, (_, _, expire_ms) = self._now_ms, _read_head(record)
        is_over = 0 < expire_ms <= now_ms and (not leaves_nothing(record) or due_of(record) * 1000 <= now_ms)
        is_dead = self._unswept and self.epochs.left(key, record) is not record
        if not is_over and not is_dead:
            return False
        policy = self._policy_of(shard, key)
        self._used_bytes += self._live.insert(shard, key, record) + policy.inserted(shard, key, hashed, size, True)
        if is_dead:
            self._meet(shard, key, record)
        else:
            self._expire(shard, key, record, now_ms)
        return True

    def _count_out(self, key: bytes, objects: int) -> None:
        """Count what an entry of a namespace no longer takes."""
        tenant = self.census.tenant(key)
        tenant.entries -= 1
        tenant.size_bytes -= objects

    def _evicted(self, victims: list[Victim], expired: list[bytes]) -> None:
        """Count victims that have gone, and tell of them; ``expired`` are the keys of those whose time had come."""
        self.evicted += len(victims) - len(expired)
        self.expired += len(expired)
        self._gone_keys.add_many(expired, MissReason.EXPIRED)
        if self.gone is not None:
            for shard, key, *_ in victims:
                self.gone(shard, key, KeyChange.EXPIRE if key in expired else KeyChange.EVICT)

    # Uses at other replicas.

    def take_touched(self) -> "list[tuple[bytes, deque[int]]]":
        """Return by the prefix of their group (empty for everybody's) ``partition << 32 | hash`` of the keys read since
        the last call, as far as they were remembered; the caller's to empty."""
        return [(prefix, places) for prefix, places in self._groups.take_reads() if places]

    def take_turnovers(self) -> float:
        """Return how often, since the last call, newcomers that nobody uses would have been evicted; a part of once
        counts."""
        return self._groups.take_turnovers()

    def touch(self, prefix: bytes, hashes: Iterable[int]) -> None:
        """Count a use of keys by their hashes, read at another replica."""
        self._groups.policy_of_prefix(prefix).touch(hashes)
