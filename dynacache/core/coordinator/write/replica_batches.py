"""Stores an atomic batch at a replica: all of its records or none.

A large one is checked and stored in slices, while requests on its keys wait (``key_locks``). A collection may come as
several records, of which all but the first are deltas. They are merged on a working copy and stored as one.

Other replicated writes of the collection do not wait for the batch. They are stored and acknowledged as usual, and then
merged into the working copy too. Merges commute, so their order does not matter. The copy replaces the stored record
only if those writes explain every change of it. Otherwise the two are merged whole, which takes one long turn.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.common.wire.peers import WHOLE_GROUP
from dynacache.core.coordinator.local.key_locks import Records
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.local.watermarks import refusal
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.costs import REPLICATED_KEY_BYTES, REPLICATED_RECORD_COPIES
from dynacache.core.runtime.jobs import Job, Pause, run_at_once
from dynacache.core.storage.changes import Cause
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.fast_merge import successor
from dynacache.errors import InvalidRequest, NeedsWhole

Exceptions = list[list[int]] | None
"""The positions and error codes in an acknowledgement."""
_Merge = Callable[[list[bytes]], Exceptions]
"""Merges a payload of independent records into the store."""

_CATCH_UP_COUNT: Final = 32
"""The most writes that one turn merges into a working copy, because they have overtaken its batch."""


def is_entry(key: Any, record: Any) -> bool:
    """Return whether a peer has sent a well-formed key and record."""
    return type(key) is bytes and 0 < len(key) <= KEY_LIMIT_BYTES and packed.is_well_formed(record)


@attrs.define(eq=False)
class _WorkingCopy:
    """A key that has several records in the batch."""

    base: bytes | None
    """The local record without the batch."""
    merged: bytes | None
    """The base with the records so far, or None if they are deltas that do not apply to it."""

    def include(self, record: bytes) -> None:
        """Merge an overtaking write. The base never gets one that the merged record lacks."""
        merged = _applied(self.merged, record)
        if merged is not None:
            self.merged = merged
            self.base = _applied(self.base, record) or self.base


@attrs.define(eq=False)
class ReplicaBatch:
    """One batch. If a method raises ``DynacacheError``, nothing has been stored."""

    cluster: ClusterView
    local: LocalStore
    partition: int
    records: Records
    _first_index_by_key: dict[bytes, int] = attrs.field(factory=dict)
    _copies: dict[bytes, _WorkingCopy] = attrs.field(factory=dict)
    _overtaking: list[tuple[bytes, bytes]] = attrs.field(factory=list)
    """The records of other writes that have been stored meanwhile, and are not yet in the working copies."""
    _overtaking_room_bytes: int = 0
    """How much more it notes of overtaking writes. The limit lets it finish however fast they come."""

    def take(self, merge: _Merge) -> Job[Exceptions]:
        """Store the batch. A small one never pauses."""
        key_locks = self.local.key_locks
        parts = key_locks.slices(self.records)
        if len(parts) == 1:
            return run_at_once(self._steps(parts, merge, Pause()))
        size_bytes = sum([REPLICATED_RECORD_COPIES * len(record) + REPLICATED_KEY_BYTES for _, record in self.records])
        self._overtaking_room_bytes = size_bytes
        with key_locks.storing(key for key, _ in self.records):
            return (yield from self._steps(parts, merge, Pause(memory_bytes=size_bytes, is_urgent=True)))

    def note_stored(self, records: Records) -> None:
        """Take the checked records of another write, which this replica has just stored."""
        for key, record in records:
            if key in self._copies and len(record) <= self._overtaking_room_bytes:
                self._overtaking_room_bytes -= len(record)
                self._overtaking.append((key, record))

    def copied_records(self) -> Records:
        """Return the records that were merged on working copies."""
        return [(key, record) for key, record in self.records if key in self._copies]

    def check(self, records: Records, first_index: int = 0) -> None:
        """Check some of the records, and merge those that continue a key."""
        for index, (key, record) in enumerate(records, first_index):
            if self._add_next_write(key, record):
                continue
            if not is_entry(key, record):
                raise InvalidRequest("malformed record of a batch")
            is_later = self._first_index_by_key.setdefault(key, index) != index
            is_elsewhere = partition_of_key(key, self.cluster.partition_shift) != self.partition
            if is_elsewhere or (is_later and not packed.is_partial(record)):
                raise InvalidRequest("a batch of several partitions, or with a key that comes twice")
            if is_later:
                self._add_delta(key, record)

    def _steps(self, parts: list[Records], merge: _Merge, pause: Pause) -> Job[Exceptions]:
        """Check all slices, make room for all, and only then store them."""
        index = 0
        for part in parts:
            self.check(part, index)
            index += len(part)
            yield pause
        parts = self.local.key_locks.slices([(key, self._record(key)) for key in self._first_index_by_key])
        reserved_bytes = 0
        for part in parts:
            reserved_bytes = self._reserve(part, reserved_bytes)
            yield pause
        exceptions = yield from self._find_refusals(parts, pause)
        if exceptions:
            return exceptions
        for part in parts:
            yield from self._catch_up(pause)
            exceptions += self._store(part, merge)
            if part is not parts[-1]:
                yield pause
        return exceptions or None

    def _add_next_write(self, key: bytes, unchecked: bytes) -> bool:
        """Apply a record to its key's working copy if it is that collection's next delta, and return whether it was."""
        copy = self._copies.get(key)
        if copy is None or copy.merged is None or not packed.is_collected(copy.merged):
            return False
        merged = successor(copy.merged, unchecked)
        if merged is not None:
            copy.merged = merged
        return merged is not None

    def _add_delta(self, key: bytes, delta: bytes) -> None:
        if key not in self._copies:
            base = self._local_record(key)
            self._copies[key] = _WorkingCopy(base, merged=_applied(base, self._record(key)))
        copy = self._copies[key]
        if copy.merged is not None:
            copy.merged = _applied(copy.merged, delta)

    def _local_record(self, key: bytes) -> bytes | None:
        return self.local.valid(key, self.local.store.peek(self.partition, key))

    def _record(self, key: bytes) -> bytes:
        """Return a key's working copy if it has one, and otherwise its first record."""
        copy = self._copies.get(key)
        if copy is not None and copy.merged is not None:
            return copy.merged
        _, record = self.records[self._first_index_by_key[key]]
        return record

    def _reserve(self, part: Records, reserved_bytes: int) -> int:
        store = self.local.store
        merged = []
        for key, record in part:
            stored = None if key in self._copies else store.peek(self.partition, key)
            merged.append((key, record if stored is None else packed.merge(stored, record)))
        return store.admission.reserve(self.partition, merged, reserved_bytes)

    def _find_refusals(self, parts: list[Records], pause: Pause) -> Job[list[list[int]]]:
        """Return why the batch cannot be stored. Making room may have evicted the collection that a delta needs."""
        local = self.local
        exceptions = []
        for part in parts:
            for key, record in part:
                if local.store.absence.doubts(self.partition, key, record):
                    code = refusal(record)
                    if code:
                        return [[WHOLE_GROUP, code]]
                is_unmerged = key in self._copies and self._copies[key].merged is None
                if is_unmerged or local.lacks_base(self.partition, key, record):
                    exceptions.append([self._first_index_by_key[key], NeedsWhole.code])
            if part is not parts[-1]:
                yield pause
        return exceptions

    def _catch_up(self, pause: Pause) -> Job[None]:
        """Merge the overtaking writes into the working copies. It ends in a turn that leaves none."""
        while self._overtaking:
            due, *_ = self.local.key_locks.slices(self._overtaking[:_CATCH_UP_COUNT])
            del self._overtaking[: len(due)]
            for key, record in due:
                self._copies[key].include(record)
            if self._overtaking:
                yield pause

    def _store(self, part: Records, merge: _Merge) -> list[list[int]]:
        local = self.local
        payload: list[bytes] = []
        with local.store.admission.at_once(self.partition, ()):
            for key, _ in part:
                record = self._record(key)
                copy = self._copies.get(key)
                if copy is None:
                    payload += key, record
                elif self._is_new(key, record, copy):  # `merge` would check every member again
                    local.merge(self.partition, key, record)
                    local.hints.refresh(key, record, local.turn.now_ms)
                elif self._may_replace(key, copy):
                    local.store.put(self.partition, key, record, Cause.MERGE)
                    local.hints.refresh(key, packed.strip_local(record), local.turn.now_ms)
                else:
                    payload += key, packed.wire(record)
            refused = merge(payload) or []
        return [[self._first_index_by_key[payload[2 * position]], code] for position, code in refused]

    def _may_replace(self, key: bytes, copy: _WorkingCopy) -> bool:
        """Return whether the store holds exactly the copy's base. Only a merge reports an expiry or invalidation."""
        stored = self.local.store.peek(self.partition, key)
        return stored is not None and stored == copy.base == self.local.valid(key, stored)

    def _is_new(self, key: bytes, record: bytes, copy: _WorkingCopy) -> bool:
        """Return whether a copy consists only of the batch's records, and nothing here stands in its way."""
        local = self.local
        is_absent = copy.base is None and local.store.peek(self.partition, key) is None
        is_in_use = local.key_locks.is_running(key)
        return is_absent and not (is_in_use or local.store.absence.doubts(self.partition, key, record))


def _applied(held: bytes | None, record: bytes) -> bytes | None:
    """Merge a record. Return None for a delta without its collection."""
    if packed.is_partial(record) and (held is None or not packed.is_collected(held)):
        return None
    return packed.held(record) if held is None else packed.merge(held, record)
