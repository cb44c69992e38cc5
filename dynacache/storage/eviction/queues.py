"""The policies ``s3fifo`` and ``lfu``: S3-FIFO (Yang et al., SOSP 2023), measured in bytes.

A new entry joins the *small* queue. At its front, an entry that was used moves to the *main* queue, and any other is
evicted. At the front of the main queue, an entry is requeued with one use fewer, or evicted if it has none. A key that
returns while its ghost exists goes straight to the main queue. A cell holds the use count and the ``SMALL`` bit. If
keys that share a cell make the queues run dry, table order decides.

Until the store is full for the first time, and whenever the small queue overflows, entries enter the main queue without
a use. A loop longer than the cache then keeps its first part instead of nothing.

``lfu`` is the same algorithm with a 1 % small queue instead of 10 %, and up to 15 uses instead of 3. On the recorded
traces, plain LFU with aging was never more than a point better.
"""

from collections.abc import Sequence
from math import inf

import attrs

from dynacache.storage.eviction.lines import KeyLine, ShardLine
from dynacache.storage.eviction.policy import Cells, Owner, Victim
from dynacache.storage.eviction.recency import any_but
from dynacache.storage.memory.accounting import stored_bytes
from dynacache.storage.merkle.contributions import key_hash
from dynacache.storage.tables import HOLES_FREE, TableSet

__all__ = ["LFU", "LOOKS_COUNT", "S3FIFO", "SMALL", "Tuning", "TwoQueues"]

SMALL = 0x80
"""Bit of a cell: the entry is in the small queue."""

LOOKS_COUNT = 128
"""Entries looked at for one victim before the next one goes whatever it was used; fewer when ``patience`` ends."""

_USES = 0x7F
_NEWS = bytes([not cell & _USES for cell in range(256)])
_SLACK = 1.25
_FOREIGN_COUNT = 256


@attrs.frozen
class Tuning:
    """What tells the two policies apart."""

    small_share: float
    """Part of the bytes for newcomers."""

    uses_cap: int
    """Uses that are counted."""

    steps: bytes = attrs.field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        cap = self.uses_cap
        after = [value + 1 if value & _USES < cap else value & SMALL | cap for value in range(256)]
        object.__setattr__(self, "steps", bytes(after))


S3FIFO = Tuning(0.1, 3)
LFU = Tuning(0.01, 15)


@attrs.define(eq=False)
class TwoQueues(Cells):
    """The machine. ``whole`` says that the policy is everybody's, so that the main queue may be one of shards."""

    live: TableSet
    tuning: Tuning
    whole: bool
    _small: KeyLine = attrs.field(init=False, factory=KeyLine, repr=False)
    _main_shards: ShardLine = attrs.field(init=False, factory=ShardLine, repr=False)
    """The main queue of a policy for everybody."""

    _main_keys: KeyLine = attrs.field(init=False, factory=KeyLine, repr=False)
    """The main queue of a policy for a part of the keys."""

    _named: tuple[int, bytes] | None = attrs.field(init=False, default=None)
    _pressed: bool = attrs.field(init=False, default=False)
    """There was no room for something once."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.steps, self.newcomer_share = self.tuning.steps, self.tuning.small_share
        self.news = _NEWS

    def inserted(self, shard: int, key: bytes, hashed: int, size: int, returned: bool) -> int:
        """Note that an entry was added."""
        self.count = count = self.count + 1
        self.entry_bytes = entry_bytes = self.entry_bytes + size
        growth = self._grow() if count > self._most_count else 0
        small, newcomers_bytes = self._small, entry_bytes * self.newcomer_share
        if returned or (not self._pressed and small.held_bytes > newcomers_bytes):
            self.cells[hashed & self.mask] = 0
            block_bytes = self._main_shards.append(shard) if self.whole else self._main_keys.append(shard, key, size)
        else:
            self.cells[hashed & self.mask] = SMALL
            block_bytes = small.append(shard, key, size)
            if small.held_bytes > newcomers_bytes * _SLACK + 2 * size:
                growth += self._pass_on()
        if block_bytes:
            self.size_bytes += block_bytes
        return growth + block_bytes

    def removed(self, shard: int, key: bytes, hashed: int, size: int) -> int:
        """Note that an entry is gone. A place in the main queue of keys goes when its turn comes."""
        self.count -= 1
        self.entry_bytes -= size
        named = self._named
        if named is not None and named[1] == key:
            self._named = None
            return 0
        if self.cells[hashed & self.mask] & SMALL:
            return self._left_small(1)
        if self.whole:
            numbers = self._main_shards
            before = numbers.size_bytes
            numbers.removed(shard)
            growth = numbers.size_bytes - before
            self.size_bytes += growth
            return growth
        return 0

    def removed_many(self, shards: Sequence[int], keys: Sequence[bytes], hashes: Sequence[int], size: int) -> int:
        """Note that entries are gone."""
        super().removed_many(shards, keys, hashes, size)
        cells, mask, numbers = self.cells, self.mask, self._main_shards
        gone = [shard for shard, hashed in zip(shards, hashes, strict=True) if cells[hashed & mask] < SMALL]
        left_small, named = len(keys) - len(gone), self._named
        if named is not None and named[1] in keys:  # it is in neither queue, whatever another key made of its cell
            if cells[hashes[keys.index(named[1])] & mask] < SMALL:
                gone.remove(named[0])
            else:
                left_small -= 1
            self._named = None
        growth = self._left_small(left_small)
        if not self.whole or not gone:
            return growth
        before = numbers.size_bytes
        numbers.removed_many(gone)
        main_growth = numbers.size_bytes - before
        self.size_bytes += main_growth
        return growth + main_growth

    def _left_small(self, count: int) -> int:
        """Note that so many entries of the small queue are gone; return the growth."""
        small = self._small
        before = small.size_bytes
        small.note_gone(count, self.live.tables)
        growth = small.size_bytes - before
        self.size_bytes += growth
        return growth

    def victim(self, spared: bytes | None, owns: Owner | None) -> tuple[int, bytes] | None:
        """Return the entry that has to go; None if there is nothing but ``spared``."""
        self._pressed = True
        small, numbers, keys = self._small, self._main_shards, self._main_keys
        before = small.size_bytes + numbers.size_bytes + keys.size_bytes
        self._keep_named()
        found = self._next(spared, owns)
        if found is None and self.count:
            found = any_but(self.live, spared, owns)
        self._named = found
        self.size_bytes += small.size_bytes + numbers.size_bytes + keys.size_bytes - before
        return found

    def take(self, spared: bytes | None, most_count: int, wanted_bytes: int) -> list[Victim]:
        """Take out of the tables what ``victim`` would name one after the other, for a policy for everybody: see
        ``Groups.take``."""
        self._pressed = True
        small, numbers = self._small, self._main_shards
        before = small.size_bytes + numbers.size_bytes
        self._keep_named()
        found = self._take(spared, most_count, wanted_bytes)
        self.count -= len(found)
        self.evicted += len(found)
        self.live.count -= len(found)
        self.size_bytes += small.size_bytes + numbers.size_bytes - before
        return found

    def _take(self, spared: bytes | None, most_count: int, wanted_bytes: int) -> list[Victim]:
        """Go through the queues. With all that it does in one place, as beyond the limit nearly every write evicts."""
        found: list[Victim] = []
        live, small, numbers, cells, mask = self.live, self._small, self._main_shards, self.cells, self.mask
        tables, patience, entry_bytes, share = live.tables, self.patience, self.entry_bytes, self.newcomer_share
        for _ in range(most_count):
            if wanted_bytes <= 0:
                break
            newcomers_bytes = entry_bytes * share or 1.0  # never 0, as the empty queue has no bytes
            looks = LOOKS_COUNT if patience > LOOKS_COUNT else max(1, patience)
            record: bytes | None = None
            while True:
                if small.held_bytes >= newcomers_bytes:
                    shard, key, size = small.take()
                    table, hashed = tables[shard], key_hash(key)
                    if key != spared and (not cells[hashed & mask] & _USES or looks <= 1):
                        record = table.entries.pop(key, None)
                        if record is not None:
                            break
                        continue
                    if key not in table.entries:
                        continue
                    looks, patience = looks - 1, patience - 1
                    if key == spared:
                        small.append(shard, key, size)
                        newcomers_bytes = inf  # the small queue is closed, lest it is met again
                        continue
                    cells[hashed & mask] = 0
                elif (number := numbers.pop()) is not None:
                    shard, table = number, tables[number]
                    first = next(iter(table.entries), None)
                    if first is None:
                        continue
                    key, hashed = first, key_hash(first)
                    if cells[hashed & mask] & SMALL:  # the number means the first that is not
                        if (first := self._first(shard, None)) is None:
                            continue
                        key, hashed = first, key_hash(first)
                    uses, looks, patience = cells[hashed & mask], looks - 1, patience - 1
                    if key != spared:
                        if not uses or looks <= 0:
                            record = table.entries.pop(key)
                            break
                        cells[hashed & mask] = uses - 1
                elif newcomers_bytes < inf and small.held_bytes:
                    newcomers_bytes = 1.0  # the main queue is empty: whoever is in the small one
                    continue
                else:
                    break
                live.rotate(shard, key)
                numbers.append(shard)
                if looks <= 0:
                    break
            if record is None:
                other = any_but(live, spared, None) if not found and self.count else None
                if other is None:
                    break
                shard, key = other
                table, hashed = tables[shard], key_hash(key)
                record = table.entries.pop(key)
            cells[hashed & mask] = 0
            table.holes = holes = table.holes + 1
            if not table.entries or (holes > HOLES_FREE and holes > HOLES_FREE + (len(table.entries) >> 3)):
                live.rebuild(shard)
            size = stored_bytes(key, record)
            entry_bytes -= size
            wanted_bytes -= size
            found.append((shard, key, hashed, record, size))
        self.patience, self.entry_bytes = patience, entry_bytes
        return found

    def _keep_named(self) -> None:
        """The victim that was named last, and is still asked about, was not taken."""
        if self._named is not None:
            self._stay(*self._named, 0)
            self._named = None

    def _next(self, spared: bytes | None, owns: Owner | None) -> tuple[int, bytes] | None:
        """Take the victim from the queues; None if they have none."""
        cells, mask, small = self.cells, self.mask, self._small
        newcomers_bytes = self.entry_bytes * self.newcomer_share
        looks, dry, met_spared = self._looks_allowed(), False, False
        while not dry:
            from_small = small.count > 0 and small.held_bytes >= newcomers_bytes and not met_spared
            found = self._from_small(owns) if from_small else self._from_main(owns)
            if found is None:
                dry = not from_small and (met_spared or not small.count)
                newcomers_bytes = 0.0
                continue
            shard, key, size = found
            slot = key_hash(key) & mask
            uses = cells[slot] & _USES
            looks -= 1
            self.patience -= 1
            if key == spared and from_small:
                small.append(shard, key, size)
                met_spared = True
            elif key == spared:
                self._stay(shard, key, size, again=True)
                dry = looks <= 0
            elif uses and looks > 0:
                cells[slot] = 0 if from_small else uses - 1
                self._stay(shard, key, size, again=True)
            else:
                cells[slot] = 0
                return shard, key
        return None

    def _looks_allowed(self) -> int:
        return max(1, min(LOOKS_COUNT, self.patience))

    def _from_small(self, owns: Owner | None) -> tuple[int, bytes, int] | None:
        """Take the first entry of the small queue that is still there."""
        tables = self.live.tables
        while (item := self._small.pop()) is not None:
            if item[1] in tables[item[0]].entries and (owns is None or owns(item[0], item[1])):
                return item
        return None

    def _from_main(self, owns: Owner | None) -> tuple[int, bytes, int] | None:
        """Take the first entry of the main queue that is still there."""
        tables = self.live.tables
        if not self.whole:
            while (item := self._main_keys.pop()) is not None:
                if item[1] in tables[item[0]].entries and (owns is None or owns(item[0], item[1])):
                    return item
            return None
        while (shard := self._main_shards.pop()) is not None:
            key = self._first(shard, owns)
            if key is not None:
                return shard, key, 0
        return None

    def _first(self, shard: int, owns: Owner | None) -> bytes | None:
        """Return the first entry of a shard that is in the main queue, having moved others to the end."""
        live, cells, mask = self.live, self.cells, self.mask
        for _ in range(min(_FOREIGN_COUNT, len(live.tables[shard].entries))):
            key = next(iter(live.tables[shard].entries))
            if not cells[key_hash(key) & mask] & SMALL and (owns is None or owns(shard, key)):
                return key
            live.rotate(shard, key)
        return None

    def _stay(self, shard: int, key: bytes, size: int, again: bool = False) -> None:
        """Put an entry at the end of the main queue; ``again`` if it is not the latest of its shard."""
        if not self.whole:
            self._main_keys.append(shard, key, size)
            return
        if again:
            self.live.rotate(shard, key)
        self._main_shards.append(shard)

    def _pass_on(self) -> int:
        """Let the first of the small queue stay without a proof, as there is room; return the growth."""
        queues = self._small, self._main_shards, self._main_keys
        before, dictionaries = sum(queue.size_bytes for queue in queues), self.live.size_bytes
        item = self._small.pop()
        if item is not None and item[1] in self.live.tables[item[0]].entries:
            self.cells[key_hash(item[1]) & self.mask] &= _USES
            self._stay(*item, again=True)
        growth = sum(queue.size_bytes for queue in queues) - before
        self.size_bytes += growth
        return growth + self.live.size_bytes - dictionaries

    @property
    def places(self) -> int:
        """How many places in the queues there are, those of entries that are gone included."""
        return self._small.count + self._main_keys.count + self._main_shards.count

    def recount_bytes(self) -> int:
        """Return the memory of cells and queues by visiting every queue."""
        queues = (self._small, self._main_shards, self._main_keys)
        return len(self.cells) + sum(queue.recount_bytes() for queue in queues)
