"""Sliding TTLs: reading a value renews its expiry in the background.

Reads leave sliding records in ``Turn.sliding``. Once an eighth of the TTL has passed, the node reads a strict
quorum and extends the expiry of the version it finds. So a key costs at most eight renewals per TTL, however often
it is read. While most owners are lost, one owner renews a collection alone, but no plain value.

A renewal creates no version, never shortens a TTL, respects the namespace's maximum, and cannot resurrect an
overwritten value. Concurrent values are renewed with the winner. A read never waits for a renewal or fails with
it. A renewal that reaches no strict quorum is skipped, and a later read tries again.
"""

from collections.abc import Iterable
from functools import partial
from typing import Final, NamedTuple

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.attachments import SLIDING_BYTES, sliding_ms_of
from dynacache.common.versioning.kernel import COLLECTION
from dynacache.common.versioning.layout import ENTRY_BYTES, HEADER_BYTES, KIND_AT, decode
from dynacache.common.versioning.ttl_changes import ttl_source
from dynacache.common.wire.messages import DONE
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.flags import FLAG_EXTEND, FLAG_IN_USE, FLAG_WARMING_COUNTS
from dynacache.core.coordinator.read.operation import STRICT_LEVELS, ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.datatypes.reading import read
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.ttl_extension import lacks_mark
from dynacache.errors import DynacacheError
from dynacache.types import Level

RETRY_AFTER_S: Final = 1.0
"""How long after starting a renewal another one may be tried, unless the first succeeded."""

RENEWALS_LIMIT: Final = 10_000
"""Concurrent renewals per node. Further ones are skipped and counted."""

_RENEWALS_PER_TTL: Final = 8
_TIMEOUT_MS: Final = 1_000


class SlidingTtl(NamedTuple):
    """The sliding TTL of a record, and its current expiry time."""

    ttl_ms: int
    expire_ms: int


_NOT_SLIDING: Final = SlidingTtl(ttl_ms=0, expire_ms=0)


def sliding_ttl_of(record: bytes) -> SlidingTtl:
    """Return the TTL and expiry time of a sliding value or collection. The TTL is 0 for any other record."""
    if packed.is_collected(record):
        source = ttl_source(decode(record).dots, COLLECTION)
        if source is None:
            return _NOT_SLIDING
        return SlidingTtl(sliding_ms_of(source.flags, source.payload), source.expire_ms)
    if record[KIND_AT] == packed.MANY:
        view = read(record, 0)
        if not view.flags & packed.SLIDING:
            return _NOT_SLIDING
        return SlidingTtl(sliding_ms_of(view.flags, view.attached), view.expire_ms)
    _, kind, flags, entry_count, _, _, expire_ms, _ = packed.HEADER.unpack_from(record)
    if kind != packed.VALUE or not flags & packed.SLIDING:
        return _NOT_SLIDING
    start = HEADER_BYTES + ENTRY_BYTES * entry_count
    return SlidingTtl(int.from_bytes(record[start : start + SLIDING_BYTES], "big"), expire_ms)


@attrs.define(eq=False)
class SlidingTtls:
    """Renews the sliding TTLs of records that were read."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    namespaces: Namespaces
    reader: Reader
    writer: Writer
    _retry_at_s: dict[bytes, float] = attrs.field(factory=dict)
    """When each key may be renewed again, earliest first."""

    def flush(self) -> None:
        """Start the renewals for this turn's reads."""
        records = self.turn.sliding.copy()
        self.turn.sliding.clear()
        self._forget_old()
        self._renew(records.items())

    def _read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        has_quorum = outcome.error is None and not outcome.unrepaired and not outcome.degraded
        if outcome.record is not None and has_quorum:
            self._extend(operation.partition, operation.key, outcome.record)

    def _extend_alone(self, route: Route, partition: int, key: bytes) -> None:
        """Renew a collection whose other owners are lost. It needs no read, because it was marked from the start."""
        record = self.local.load(route, partition, key)
        if record is None or not packed.is_collected(record):
            return
        if not (packed.is_partial(record) or lacks_mark(record)):
            self._extend(partition, key, record)

    def _extend(self, partition: int, key: bytes, record: bytes) -> None:
        """Raise the expiry of a record's version, unless this node has seen it superseded since."""
        route = self.cluster.routes.route(partition)
        expire_ms = self._renewed_expiry_ms(key, record)
        if not expire_ms or not route.is_owner:
            return
        if self.local.key_locks.blocks(key, is_read=False):  # a large transaction would store the old expiry again
            self.turn.call_at(self.turn.now_s + RETRY_AFTER_S, partial(self._retry, key, record))
            return
        touched = packed.touch(record, expire_ms)
        current = self.local.load(route, partition, key)
        try:
            self.writer.check(route, Level.QUORUM)
            if current is None:
                stored = self.local.not_superseded(partition, key, touched)
            else:
                stored = packed.merge(current, packed.strip_local(touched))
            if stored is None or not packed.same(stored, touched):
                return  # a replica that missed the newer version would keep the old one alive
            self.local.put(route, partition, key, stored)
        except DynacacheError:
            return
        self._retry_at_s.pop(key, None)
        self.turn.counters.slid += 1
        reply = (NO_CLIENT, (DONE, 0, True))
        self.writer.replicate(route, partition, key, packed.without_members(touched), Level.QUORUM, _TIMEOUT_MS, reply)

    def _retry(self, key: bytes, record: bytes) -> None:
        self.turn.sliding.setdefault(key, record)

    def _renew(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        retry_at_s = self._retry_at_s
        for key, record in records:
            if key in retry_at_s or not self._renewed_expiry_ms(key, record):
                continue
            if len(retry_at_s) >= RENEWALS_LIMIT:
                self.turn.counters.slides_skipped += 1
                continue
            partition = partition_of_key(key, self.cluster.partition_shift)
            route = self.cluster.routes.route(partition)
            if not route.is_owner:
                continue
            retry_at_s[key] = self.turn.now_s + RETRY_AFTER_S
            if route.complete and self.cluster.has_lost_most(route, self.turn.now_s) and not self._is_strict(key):
                self._extend_alone(route, partition, key)
                continue
            level = Level.STRICT_QUORUM
            flags = FLAG_EXTEND | FLAG_IN_USE | FLAG_WARMING_COUNTS
            try:
                self.reader.start(NO_CLIENT, 0, key, partition, route, level, _TIMEOUT_MS, self._read_done, flags)
            except DynacacheError:
                continue

    def _is_strict(self, key: bytes) -> bool:
        """Return whether a key is written at a strict level. A lone owner's copy must not outlive a removal then."""
        level = self.namespaces.of(key).write_level or self.cluster.links.settings.default_write_level
        return level in STRICT_LEVELS

    def _renewed_expiry_ms(self, key: bytes, record: bytes) -> int:
        """Return a record's renewed expiry time, or 0 if no renewal is due."""
        ttl_ms, expire_ms = sliding_ttl_of(record)
        if not expire_ms or expire_ms <= self.turn.now_ms:
            return 0
        has_settings = key[0] == 0 or self.namespaces.default is not None
        if has_settings:
            maximum_ms = self.namespaces.of(key).maximum_ttl_ms
            if maximum_ms:
                ttl_ms = min(ttl_ms, maximum_ms)
        if expire_ms - self.turn.now_ms >= ttl_ms - ttl_ms // _RENEWALS_PER_TTL:
            return 0
        return self.turn.now_ms + ttl_ms

    def _forget_old(self) -> None:
        retry_at_s = self._retry_at_s
        now_s = self.turn.now_s
        while retry_at_s:
            key = next(iter(retry_at_s))
            if retry_at_s[key] > now_s:
                return
            del retry_at_s[key]
