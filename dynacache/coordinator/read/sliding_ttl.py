"""Sliding lives: a read of a value renews its time to live.

What: a sliding value carries the time to live that its write asked for (``versioning.attachments``). Reads leave what
they met in ``Shared.sliding``; at the end of the turn ``Slider`` looks at each key once. If less than seven eighths of
the life are left, it reads the owners at the strict quorum and raises the expiry of the version that they agree on, as
a touch does.

Invariants: a read never waits for any of this and never fails by it. No dot is minted and no order changes; what has
been deleted, overwritten or invalidated is not seen by the strict read, and what this node saw superseded during that
read is left to end, so nothing comes back (I3). A life never becomes shorter, and never longer than its own time to
live, or its namespace's maximum, from now. Of a key at most one renewal is under way, and after it the next one waits
for another eighth of the life; one that failed is not tried again for ``PATIENCE_S``.

Why coarsely: renewed to the millisecond each read would be a write at every owner. So at most eight renewals in a
life are, however often it is read. Of concurrent values only the winner is renewed.
"""

from collections.abc import Iterable

import attrs

from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.read.operation import Concluded, ReadOperation
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.turn import NOBODY, Turn
from dynacache.coordinator.write.writer import Writer
from dynacache.datatypes.reading import read
from dynacache.errors import DynacacheError
from dynacache.types import Level
from dynacache.versioning import packed
from dynacache.versioning.attachments import SLIDING_BYTES, sliding_ms_of
from dynacache.versioning.kernel import COLLECTION
from dynacache.versioning.layout import ENTRY_BYTES, HEADER_BYTES, decode
from dynacache.wire.messages import DONE

__all__ = ["PATIENCE_S", "SLIDES_LIMIT", "Slider", "life_of"]


PATIENCE_S = 1.0
"""How long a renewal is given, and how long its key is left alone when it failed."""

SLIDES_LIMIT = 10_000
"""Renewals under way at one node; beyond it reads renew nothing, and are counted."""

_SHARE = 8
_TIMEOUT_MS = 1_000


def life_of(record: bytes) -> tuple[int, int]:
    """Return (time to live, expiry), both in ms, of a record that shows a sliding value or collection; (0, 0) for any
    other."""
    if packed.is_collected(record):
        lives = [version for version in decode(record).dots.values() if version.kind == COLLECTION]
        newest = max(lives, key=lambda version: version.time, default=None)
        return (0, 0) if newest is None else (sliding_ms_of(newest.flags, newest.payload), newest.expire_ms)
    if record[1] == packed.MANY:
        view = read(record, 0)
        return (sliding_ms_of(view.flags, view.attached), view.expire_ms) if view.flags & packed.SLIDING else (0, 0)
    if record[1] != packed.VALUE or not record[2] & packed.SLIDING:
        return 0, 0
    start = HEADER_BYTES + ENTRY_BYTES * record[3]
    return int.from_bytes(record[start : start + SLIDING_BYTES], "big"), packed.HEADER.unpack_from(record)[6]


@attrs.define(eq=False)
class Slider:
    """Renews what was read."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    namespaces: Namespaces
    reader: Reader
    writer: Writer
    _under_way: dict[bytes, float] = attrs.field(factory=dict)
    """Until when each key is left alone, earliest first."""

    def flush(self) -> None:
        """Look at what this turn has read."""
        records, self.turn.sliding = self.turn.sliding, {}
        self._forget_old()
        self._renew(records.items())

    def _read_done(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Raise the expiry of the version that a strict quorum shows, unless this node has seen it superseded since."""
        key, record = operation.key, outcome.record
        if outcome.error is not None or outcome.unrepaired or outcome.degraded or record is None:
            return
        partition = operation.partition
        route = self.cluster.routes.route(partition)
        expire_ms = self._later_end(key, record)
        if not expire_ms or not route.is_owner:
            return
        touched = packed.touch(record, expire_ms)
        held = self.local.load(route, partition, key)
        try:
            self.writer.check(route, Level.QUORUM)
            if held is None:
                stored = self.local.not_superseded(partition, key, touched)
            else:
                stored = packed.merge(held, packed.strip_local(touched))
            if stored is None or stored[1:] != touched[1:]:
                return  # who missed what came since would show the old value again once that has ended
            self.local.put(route, partition, key, stored)
        except DynacacheError:
            return
        self._under_way.pop(key, None)
        self.turn.counters.slid += 1
        reply = (NOBODY, (DONE, 0, True))
        self.writer.replicate(route, partition, key, packed.without_members(touched), Level.QUORUM, _TIMEOUT_MS, reply)

    def _renew(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        under_way = self._under_way
        for key, record in records:
            if key in under_way or not self._later_end(key, record):
                continue
            if len(under_way) >= SLIDES_LIMIT:
                self.turn.counters.slides_skipped += 1
                continue
            partition = partition_of_key(key, self.cluster.partition_shift)
            route = self.cluster.routes.route(partition)
            if not route.is_owner:
                continue
            under_way[key] = self.turn.now_s + PATIENCE_S
            try:
                self.reader.start(NOBODY, 0, key, partition, route, Level.STRICT_QUORUM, _TIMEOUT_MS, self._read_done)
            except DynacacheError:
                continue

    def _later_end(self, key: bytes, record: bytes) -> int:
        """Return the expiry that a read gives to a record now; 0 if it leaves it as it is."""
        ttl_ms, expire_ms = life_of(record)
        if not expire_ms or expire_ms <= self.turn.now_ms:
            return 0
        if not key[0] or self.namespaces.default is not None:
            maximum_ms = self.namespaces.of(key).maximum_ttl_ms
            ttl_ms = min(ttl_ms, maximum_ms) if maximum_ms else ttl_ms
        if expire_ms - self.turn.now_ms >= ttl_ms - ttl_ms // _SHARE:
            return 0
        return self.turn.now_ms + ttl_ms

    def _forget_old(self) -> None:
        under_way, now_s = self._under_way, self.turn.now_s
        while under_way:
            key = next(iter(under_way))
            if under_way[key] > now_s:
                return
            del under_way[key]
