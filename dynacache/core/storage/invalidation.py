"""Removal of invalidated records: on access, on arrival, and by a background sweep after each new marker.

The engine never returns a value that a known marker covers. Until the sweep has finished (``unswept``), each record is
checked when it is read. Arriving records are always checked, so nothing slips in behind the sweep. Invalidated records
leave no ghost and do not mark their leaves as changed, because every replica removes them by itself.

An index from tags to keys would cost each entry more than its tags do, and would make an invalidation as slow as its
tag is large. A sweep skips the entries that cannot match (``sweep_filter``). Work that removes nothing is paid
for with rest. The sweep runs at full speed when something waits for it: markers that must retire, a flush, or memory
that eviction cannot free. It also does once requests have checked as many records as it would.

A node that has missed retired markers *distrusts* its records below their watermarks
(``node.catalogue.marker_retirement``). It evicts them with a purge of every shard.
"""

import sys
from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

import attrs

from dynacache.common.versioning.layout import HEAD_END, KIND_AT, RECORD_FLAGS_AT
from dynacache.common.wire.marker_names import FLUSH, PATTERN, parse_marker_name
from dynacache.common.wire.patterns import whole_prefix
from dynacache.core.storage.absence import Absence
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_LENGTH_AT
from dynacache.core.storage.markers import PAGES_COUNT, Markers
from dynacache.core.storage.merkle.contributions import CONTRIBUTION_MASK, PLAIN_HEADS
from dynacache.core.storage.primitives import read_times
from dynacache.core.storage.purges import Purge, Purges
from dynacache.core.storage.records import due_of, is_tombstone
from dynacache.core.storage.segments import WORK_BYTES_LOG, Entry
from dynacache.core.storage.store import Store
from dynacache.core.storage.sweep_filter import SweepFilter
from dynacache.core.storage.tables import BATCH_COUNT, Table
from dynacache.core.storage.walks import advance
from dynacache.core.versioning.collections.record import Collected
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.packed import MANY, TAGGED
from dynacache.types import MissReason

SWEEP_REST_MS: Final = 10_000
"""Least time between the starts of two sweeps, and the rest that a sweep may owe before it pauses."""

REST_PER_UNIT_MS: Final = 0.3
"""The rest for each work unit that removed nothing. A unit takes 2 to 6 µs, so sweeps use 1 to 2 % of a core."""

_SKIPS_PER_UNIT: Final = 3
_CENSUS_COST: Final = 3
"""Work units for finding that a namespace has no values."""

_DECODING_COST: Final = 5
"""Further work units for a record with several versions."""

_WAITING_PATTERNS_LIMIT: Final = 8
"""This many new patterns cut the rest short. Few can be in force, so they must be swept before they have to retire."""

_LIMIT_BYTES_PER_PAGE: Final = 8_192
"""The store's memory for each cached page of members, which takes about 100 bytes."""

_FULL_SHARE: Final = 0.75
"""Entries that cannot be evicted cut the rest short when they take this share of the limit."""

STEP_PAGES: Final = 96
"""The pages of a large collection that lose their invalidated members in one step, which takes about 3 ms."""

_PAGE_COST: Final = 8
"""Work units for such a page."""

REMOVAL_COST: Final = 3
"""Work units for removing an entry. Examining one costs at least 1."""


@attrs.define(eq=False)
class Invalidation:
    """Applies ``markers`` to the store. After changing them, call ``schedule_sweep`` or ``markers_dropped``."""

    _store: Store
    _purges: Purges
    _absence: Absence
    markers: Markers = attrs.field(factory=Markers)
    active: bool = False
    """Whether there are any markers."""

    unswept: bool = False
    """Whether the store may still hold an invalidated record."""

    invalidated: int = 0
    sweeps: int = 0
    swept: int = 0
    on_removed: Callable[[Sequence[bytes], Sequence[bytes]], None] = lambda keys, records: None
    """Takes the records that are about to lose all or a part of their value."""

    _retired: Markers = attrs.field(factory=Markers)
    """The watermarks of retired markers, as namespace-wide markers."""

    _generation: int = 0
    _running_generation: int = 0
    """The generation of the running sweep, or 0."""

    _swept_generations: "array[int]" = attrs.field(factory=lambda: array("Q"))
    """By shard, the generation for which it was last swept."""

    _completed_generation: int = 0
    _next_shard: int = 0
    _walks: dict[int, Iterator[int]] = attrs.field(factory=dict)
    """The shards that are partly swept."""

    _filter: SweepFilter = attrs.field(factory=SweepFilter)
    _next_sweep_ms: int = 0
    _paid_ms: float = 0.0
    """When the rest for all work so far ends."""

    _awaited_generation: int = 0
    _waiting_patterns: int = 0
    _checks: int = 0
    """Records that were checked on access since the last sweep ended."""

    def __attrs_post_init__(self) -> None:
        self.markers.on_raised = self._marker_raised
        self.markers.pages_limit = max(PAGES_COUNT, self._store.settings.limit_bytes // _LIMIT_BYTES_PER_PAGE)

    def _marker_raised(self, kind: int, namespace: bytes, argument: bytes) -> None:
        self._filter.add(kind, namespace, argument, self._generation + 1)
        self._store.ghosts.removal_times.newest_marker = self.markers.newest
        self._waiting_patterns += kind == PATTERN and whole_prefix(argument) is None
        if kind == FLUSH or self._waiting_patterns >= _WAITING_PATTERNS_LIMIT:
            self._awaited_generation = self._generation + 1
            self._waiting_patterns = 0

    def schedule_sweep(self) -> int:
        """Schedule a sweep for a new marker; return its generation, to pass to ``has_swept``."""
        self.active = True
        self.unswept = True
        self._generation += 1
        return self._generation

    def has_swept(self, generation: int) -> bool:
        """Return whether all records covered by the marker of this generation have been removed."""
        return generation <= self._completed_generation

    def markers_dropped(self) -> None:
        """Note that markers were dropped. This needs no sweep."""
        self.active = bool(self.markers)
        if not self.active:
            self.unswept = False
            self._running_generation = 0
            self._completed_generation = self._generation
            self._filter.drop_until(self._generation)
            self._walks.clear()

    def hurry(self) -> None:
        """Sweep for the known markers without any rest."""
        self._next_sweep_ms = 0
        self._awaited_generation = self._generation

    @property
    def is_swept(self) -> bool:
        """Whether every invalidated record has been removed."""
        return not self.unswept and not self.distrusted

    @property
    def is_sweeping(self) -> bool:
        """Whether a sweep is running, and is not resting."""
        return self._running_generation > 0 and self._rested_ms() <= self._store.now_ms

    def is_unswept(self, namespace: bytes) -> bool:
        """Return whether a namespace may still have an invalidated record."""
        marked = self._filter.namespaces
        return self.unswept and (namespace in marked or b"" in marked)

    def without_invalidated(self, key: bytes, record: bytes) -> bytes | None:
        """Return what the markers leave of any record: itself, a smaller record, or None."""
        return self.markers.without_invalidated(key, record) if self.active else record

    def is_invalid_on_write(self, key: bytes, record: bytes, time: int) -> bool:
        """Return whether a marker dated at or after ``time`` covers a record that is being written at that time."""
        if not self.active or time > self.markers.newest:
            return False
        return self.markers.without_invalidated(key, record) is not record

    def invalidated_until(self, key: bytes, tags: tuple[bytes, ...]) -> int:
        """Return the newest marker or watermark that applies to a key with these tags, or 0."""
        newest = 0
        for markers in (self.markers, self._retired):
            if markers:
                newest = max(newest, markers.newest_for_key(key), markers.newest_for_tags(key, tags))
        return newest

    # Retired markers.

    def set_retired(self, watermarks: Mapping[bytes, int]) -> None:
        """Set the watermarks of retired markers, by the names of namespace-wide markers."""
        self._retired = Markers()
        for name, stamp in watermarks.items():
            self._retired.raise_to(*parse_marker_name(name), stamp)

    def is_suspect(self, key: bytes, record: bytes) -> bool:
        """Return whether a retired marker may have invalidated some of a record."""
        return self._retired.without_invalidated(key, record) is not record

    @property
    def distrusted(self) -> bool:
        """Whether the store may hold records that a missed marker has invalidated."""
        return any(purge.for_suspects for purges in self._purges.running.values() for purge in purges)

    def distrust(self) -> bool:
        """Start to evict all suspect records. Return False if there are no records or that had been started."""
        was_started = self.distrusted
        shards = [shard for shard, index in enumerate(self._store.live.shards) if index.count]
        for shard in shards:
            self._purges.start(shard, Purge(self._is_suspect_value, self._evict, for_suspects=True))
        return bool(shards) and not was_started

    def _is_suspect_value(self, key: bytes, record: bytes) -> bool:
        return self.is_suspect(key, record) and not is_tombstone(record)

    def _evict(self, shard: int, key: bytes, record: bytes) -> None:
        """Evict a whole record, because removing a part of it would spread to replicas where that part is valid.

        Its ghost hides older versions. A plain value's ghost gets another hash, so that anti-entropy sees a difference
        and brings the value back if it is valid. ``noeviction`` is no exception.
        """
        store = self._store
        time, expire_ms = read_times(record)
        fingerprint = store.index.fingerprint(key)
        contribution = store.index.contribution(key, record)
        expiry_s = 0
        is_plain = record[KIND_AT] == packed.VALUE
        if is_plain:
            contribution ^= fingerprint & CONTRIBUTION_MASK
            if expire_ms:
                expiry_s = max(due_of(record), store.now_ms // 1000 + 1)
        store.reduce(shard, key, None, Cause.EVICT)
        store.gone_keys.add(key, MissReason.EVICTED)
        self._absence.unconfirmed_evicted += 1
        if not key[0]:
            store.census.count_eviction(key)
        self._absence.witness(shard, (fingerprint, time, contribution, expiry_s))

    # Stored records.

    def check(self, shard: int, key: bytes, record: bytes) -> bytes | None:
        """Replace a stored record or tombstone by what the markers leave of it, and return that."""
        self._checks += 1
        if not (record[RECORD_FLAGS_AT] & TAGGED or record[KIND_AT] == MANY or self._filter.has_key_markers):
            return record
        remainder = self.markers.without_invalidated(key, record)
        if remainder is not record:
            self._reduce(shard, key, remainder)
        return remainder

    def check_in_steps(self, shard: int, key: bytes) -> Iterator[int]:
        """Remove the invalidated members of a large collection, and yield the work of each step that has found some.

        That leaves little for `check`, which takes a single turn. The steps go backwards, because pages may vanish.
        """
        stop = sys.maxsize
        while isinstance(record := self._store.live.get(shard, key), Collected):
            stop = min(stop, len(record.content.pages.starts))
            if stop <= STEP_PAGES or not self.markers.may_affect(key, record):
                return
            left = self.markers.without_members(key, record, range(stop - STEP_PAGES, stop))
            stop -= STEP_PAGES
            if left is not record:
                self._store.reduce(shard, key, left, Cause.INVALIDATE, marked=False)
                yield _PAGE_COST * STEP_PAGES

    def _reduce(self, shard: int, key: bytes, remainder: bytes | None) -> None:
        if (record := self._store.live.get(shard, key)) is not None:
            self.invalidated += 1
            self.on_removed((key,), (record,))
            if remainder is None or is_tombstone(remainder):
                self._store.gone_keys.add(key, MissReason.INVALIDATED)
        self._store.reduce(shard, key, remainder, Cause.INVALIDATE, marked=False)

    # Arriving records.

    def count_arrival(self, key: bytes) -> None:
        """Count a write that was invalidated before it could be stored."""
        self.invalidated += 1
        self._store.gone_keys.add(key, MissReason.INVALIDATED)

    def merged(self, key: bytes, stored: bytes | None, incoming: bytes, now_ms: int) -> bytes | None:
        """Return what to store after merging a record that is partly or wholly invalidated."""
        merged = packed.strip_local(incoming) if stored is None else packed.merge(stored, incoming)
        remainder = self.markers.without_invalidated(key, merged)
        return None if remainder is None else packed.clean(remainder, now_ms)

    # The sweep.

    def sweep(self, now_ms: int, budget: int) -> int:
        """Run a slice of the sweep; return how much of the budget it used."""
        if not self.unswept or now_ms < self._rested_ms():
            return 0
        if not self._running_generation:
            if now_ms < self._next_sweep_ms:
                return 0
            self._running_generation = self._generation
            self._next_shard = 0
            self._next_sweep_ms = now_ms + SWEEP_REST_MS
            self.sweeps += 1
        if self._is_awaited():  # It stays so until this sweep ends.
            self._awaited_generation = max(self._awaited_generation, self._running_generation)
        remaining = budget
        shards = self._store.shard_count
        while remaining > 0 and self._next_shard < shards:
            remaining -= 1 + self._sweep_until(self._next_shard, self._running_generation, remaining)
            if self._is_shard_swept(self._next_shard, self._running_generation):
                self._next_shard += 1
        if self._next_shard >= shards:
            self._completed_generation = self._running_generation
            self._running_generation = 0
            self._filter.drop_until(self._completed_generation)
            self._checks = 0
            self.unswept = self._completed_generation != self._generation
        return budget - max(0, remaining)

    def sweep_shard(self, shard: int, budget: int) -> int:
        """Sweep some of a shard ahead of its turn, unless a rest is due; return the work done."""
        # Half of the allowance is left to the sweep itself, so that it finishes.
        if not self.unswept or self._paid_ms > self._store.now_ms + SWEEP_REST_MS // 2:
            return 0
        return self._sweep_until(shard, self._generation, budget)

    def sweep_range(self, shard: int, first: int, end: int) -> int:
        """Sweep a range of tree positions now, before it is listed; return the work done."""
        if not self.unswept or self._is_shard_swept(shard, self._generation):
            return 0
        tables = self._store.live, self._store.tombstones
        return sum([self._sweep_entries(shard, table, table.entries(shard, first, end)) for table in tables])

    def next_sweep_ms(self) -> int | None:
        """Return when the sweep next has work, or None."""
        if not self.unswept:
            return None
        start_ms = 0 if self._running_generation else self._next_sweep_ms
        return max(self._store.now_ms, start_ms, self._rested_ms())

    def _rested_ms(self) -> int:
        """Return when sweeping may go on."""
        return 0 if self._is_awaited() else int(self._paid_ms) - SWEEP_REST_MS

    def _is_awaited(self) -> bool:
        store = self._store
        if not self.has_swept(self._awaited_generation) or self._checks > store.live.count:
            return True
        return store.live.size_bytes - store.groups.evictable_bytes > _FULL_SHARE * store.budget.limit_bytes

    def _sweep_until(self, shard: int, generation: int, budget: int) -> int:
        """Sweep a shard until it is clean for a generation or the budget is spent; return the work done."""
        done = 0
        while done < budget and not self._is_shard_swept(shard, generation):
            if shard not in self._walks:
                self._walks[shard] = self._walk(shard)
            done += advance(self._walks[shard], budget - done)
        return done

    def _walk(self, shard: int) -> Iterator[int]:
        generation = self._generation
        store = self._store
        tables = [store.live, store.tombstones]
        namespaces = self._filter.namespaces
        if store.live.shards[shard].count and not any(map(store.census.may_hold, namespaces)):
            tables.remove(store.live)
            yield _CENSUS_COST * len(namespaces)
        for table in tables:
            for entries, skipped in self._filter.batches(table, shard, BATCH_COUNT // self.markers.check_cost):
                before = self.invalidated
                large_keys = [entry[ENTRY_KEY_AT] for entry in entries if not entry[ENTRY_LENGTH_AT]]  # held as objects
                checking = self._sweep_entries(shard, table, [entry for entry in entries if entry[ENTRY_LENGTH_AT]])
                for key in large_keys:
                    yield from self.check_in_steps(shard, key)
                    entry = table.find(shard, key)  # entries may move between two steps
                    checking += self._sweep_entries(shard, table, [entry] if entry else [])
                kept_share = 1 - (self.invalidated - before) / max(1, len(entries))
                skipping = skipped // _SKIPS_PER_UNIT
                if not (self._running_generation and self._is_awaited()):
                    rest_ms = REST_PER_UNIT_MS * (skipping + checking * kept_share)
                    self._paid_ms = max(self._paid_ms, self._store.now_ms) + rest_ms
                yield skipping + checking
        self._finish_shard(shard, generation)
        del self._walks[shard]

    def _sweep_entries(self, shard: int, table: Table, entries: list[Entry]) -> int:
        """Check some records or tombstones; return the work done."""
        without_invalidated = self.markers.without_invalidated
        pending = self._store.index.pending
        plain: list[Entry] = []
        records: list[bytes] = []
        done = self.markers.check_cost * len(entries)
        self.swept += len(entries)
        for entry in entries:
            _, _, _, key, record_bytes = entry
            record = table.record(entry)
            remainder = without_invalidated(key, record)
            done += record_bytes >> WORK_BYTES_LOG
            if record[KIND_AT] == MANY:
                done += _DECODING_COST
            if remainder is record:
                continue
            done += REMOVAL_COST
            is_plain = record[KIND_AT:HEAD_END] in PLAIN_HEADS and key not in pending
            if remainder is None and is_plain:
                plain.append(entry)
                records.append(record)
            else:
                self._reduce(shard, key, remainder)
        if plain:
            self._remove_plain(plain, records)
        return done

    def _remove_plain(self, entries: list[Entry], records: list[bytes]) -> None:
        self.on_removed([entry[ENTRY_KEY_AT] for entry in entries], records)
        self._store.remove_plain(entries, records, Cause.INVALIDATE, MissReason.INVALIDATED)
        self.invalidated += len(entries)

    def _is_shard_swept(self, shard: int, generation: int) -> bool:
        return shard < len(self._swept_generations) and self._swept_generations[shard] >= generation

    def _finish_shard(self, shard: int, generation: int) -> None:
        if shard >= len(self._swept_generations):
            self._swept_generations.extend([0] * (self._store.shard_count - len(self._swept_generations)))
        self._swept_generations[shard] = max(generation, self._swept_generations[shard])
