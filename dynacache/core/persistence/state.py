"""The node's state apart from its records, as rows: collects its changes, lists it, and restores it."""

from collections.abc import Iterator
from typing import Any, Final

import attrs
from pyroaring import BitMap

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.placement.table import MemberTable
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.marker_names import MARKER_PREFIX
from dynacache.common.wire.messages import PROTOCOL_VERSION_MAX
from dynacache.common.wire.pieces import LARGE_BYTES
from dynacache.core.cluster.bootstrap.messages import Known
from dynacache.core.cluster.bootstrap.outcome import Founded, Joined
from dynacache.core.metadata.marker_log import Progress
from dynacache.core.node import Node
from dynacache.core.persistence.reader import Stored, check_owner
from dynacache.core.persistence.records import RecordChanges
from dynacache.core.persistence.rows import NODE_TABLE, SNAPSHOT_ROW, Rows
from dynacache.core.placement.bootstrap_record import BootstrapRecord
from dynacache.core.repair.hints.store import Hint, LostWrite
from dynacache.core.repair.replica_state import pack_partitions, pack_times, unpack_partitions, unpack_times
from dynacache.core.runtime.durable_tables import DurableTables
from dynacache.core.storage.uses import SavedUses, pack_uses
from dynacache.core.versioning.records import packed
from dynacache.types import NodeId

__all__ = ["StateChanges", "StateLoader", "durable_tables", "known_cluster"]

_NODE: Final = NODE_TABLE
_CATALOGUE: Final = "catalogue"
_HINTS: Final = "hints"
_WATERMARKS: Final = "watermarks"
_TABLE_PREFIX: Final = "table:"

_ROW_BYTES = 32
_SYNC_TIMES_PER_LIMIT = 100
"""Sync times are logged this often within the time after which a replica is stale. An older one errs toward stale."""
_SYNC_TIMES_SOON_MS = 1_000


def known_cluster(stored: Stored, node_id: NodeId) -> Known | None:
    """Return the cluster that a directory belongs to, if it names one."""
    row = stored.tables.get(_NODE, {}).get(b"cluster")
    if row is None:
        return None
    check_owner(row[0], node_id)
    return Known(node_id, BootstrapRecord.from_wire(row[1]), MemberTable.from_wire(row[2]), row[3])


def durable_tables(stored: Stored) -> DurableTables:
    """Return the tables of other cores as they were stored."""
    process = stored.tables.get(_NODE, {}).get(b"process")
    tables = DurableTables(True, process is not None and not stored.damaged, process[0] if process else 0)
    for name in [name for name in stored.tables if name.startswith(_TABLE_PREFIX)]:
        tables.table(name.removeprefix(_TABLE_PREFIX)).entries = stored.tables.pop(name)
    return tables


@attrs.define(eq=False)
class StateChanges:
    """The rows that have changed since the last frame. Their size counts in ``records.position``."""

    node: Node
    records: RecordChanges
    is_exact: bool
    """The log will hold everything that this process acknowledges."""
    unsaved: frozenset[str] = frozenset()
    """Namespaces of which the log lacks changes."""
    required: int = 0
    """The position of the last change that must be synced before anyone hears of it, whatever the policy."""
    has_large_hint: bool = False
    """One of the collected rows has a record that should not be copied."""
    _rows: Rows = attrs.field(factory=dict)
    _logged: dict[bytes, object] = attrs.field(factory=dict)
    _table: MemberTable | None = None
    _version: int = 0
    _partitions: tuple[BitMap, ...] = ()
    _watermarks: dict[int, int] = attrs.field(factory=dict)
    _sync_times_due_ms: int = 0

    def attach(self) -> None:
        """Follow the node from now on."""
        node = self.node
        node.catalogue.listeners.append(self._catalogue_changed)
        node.catalogue.dropped.append(lambda name: self._add(_CATALOGUE, name, None, len(name)))
        node.hints.on_change = self._hint_changed
        self._watermarks = {}
        self.log_process()

    def log_process(self) -> None:
        """Log what the next start must know about the log itself."""
        self._add(_NODE, b"process", [self.node.marker_log.incarnation, self.is_exact, sorted(self.unsaved)])

    def log_uses(self) -> None:
        """Log which keys are in use. This takes too long for a node that is serving."""
        self._add(_NODE, b"uses", pack_uses(self.node.engine.groups) or None)

    def log_snapshot_progress(self, partition: int) -> None:
        """Log that the snapshot has repeated all partitions before this one."""
        self._add(_NODE, SNAPSHOT_ROW, partition)

    def look(self) -> None:
        """Collect the changes that have no hook. Call it after every turn."""
        node = self.node
        engine = self.node.engine
        if node.members.table is not self._table or node.cluster.version != self._version:
            self._log_cluster()
            self.required = self.records.position
        if (engine.warming, engine.stale, node.anti_entropy.context.departing) != self._partitions:
            self._log_partitions()
            self._sync_times_due_ms = min(self._sync_times_due_ms, node.turn.now_ms + _SYNC_TIMES_SOON_MS)
        if node.turn.now_ms >= self._sync_times_due_ms:
            self.log_sync_times()
        if node.durable.changes:
            for name, key, value in node.durable.changes:
                self._add(_TABLE_PREFIX + name, key, value, len(key) + len(value or b""))
            node.durable.changes.clear()

    def log_sync_times(self) -> None:
        """Log when each replica last agreed with another. The cluster is repeated, in case its frame is damaged."""
        node = self.node
        sync = self.node.anti_entropy.context.sync
        times = list(sync.times_ms)
        for partition, synced_ms in node.transfer.plan.synced_ms.items():
            times[partition] = min(times[partition], synced_ms)
        held = node.anti_entropy.context.owned | node.anti_entropy.departing
        self._add(_NODE, b"synced", pack_times({partition: times[partition] for partition in held}))
        self._log_cluster()
        self._sync_times_due_ms = node.turn.now_ms + sync.limit_ms // _SYNC_TIMES_PER_LIMIT + _SYNC_TIMES_SOON_MS

    def clear(self) -> None:
        """Forget the collected rows."""
        self._rows = {}
        self.has_large_hint = False

    def take(self) -> Rows:
        """Return the rows of a frame, and start anew. State that may safely lag behind is compared only here."""
        node = self.node
        rows = self._rows
        self.clear()
        log = node.marker_log
        watermarks = node.engine.ghosts.watermarks.highest
        is_distrusting = node.engine.invalidation.distrusted or node.hints.is_revalidating
        lazy = {b"epochs": [log.rows(), dict(log.watermarks), is_distrusting], b"known": node.namespaces.is_known}
        purges = node.engine.purges.running.items()
        lazy[b"purges"] = [[shard, each.before_ms] for shard, some in purges for each in some if not each.for_suspects]
        rows |= {(_NODE, key): value for key, value in lazy.items() if self._logged.get(key) != value}
        self._logged = lazy
        if watermarks != self._watermarks:
            for partition in sorted({partition for partition, _ in watermarks.items() ^ self._watermarks.items()}):
                rows[_WATERMARKS, partition.to_bytes(4, "big")] = watermarks.get(partition)
            self._watermarks = dict(watermarks)
        return rows

    def restate(self) -> Iterator[None]:
        """Collect all rows again, for a snapshot. The node may run between the steps."""
        node = self.node
        self._logged = {}
        self._watermarks = {}
        self.log_process()
        self._log_partitions()
        self.log_sync_times()
        for name in list(node.catalogue.entries):
            if (entry := node.catalogue.get(name)) is not None:
                self._add(_CATALOGUE, name, entry, len(name) + len(entry[1]))
            yield
        for table in list(node.durable.tables.values()):
            for key in list(table.entries):
                if (value := table.entries.get(key)) is not None:
                    self._add(_TABLE_PREFIX + table.name, key, value, len(key) + len(value))
                yield
        for target, key in node.hints.walk():
            self._hint_changed(target, key, node.hints.get(target, key))
            yield

    def _log_cluster(self) -> None:
        node = self.node
        outcome = self.node.members.bootstrap.outcome
        assert isinstance(outcome, Founded | Joined)
        self._table = node.members.table
        self._version = node.cluster.version
        self._add(_NODE, b"cluster", [node.node_id, outcome.record.to_wire(), self._table.to_wire(), self._version])

    def _log_partitions(self) -> None:
        engine = self.node.engine
        self._partitions = tuple(map(BitMap, (engine.warming, engine.stale, self.node.anti_entropy.departing)))
        self._add(_NODE, b"partitions", [pack_partitions(each) for each in self._partitions])
        self._add(_NODE, b"last_syncs", pack_times(self.node.anti_entropy.context.sync.last_syncs_ms) or None)

    def _catalogue_changed(self, name: bytes, stamp: int, value: bytes) -> None:
        self._add(_CATALOGUE, name, (stamp, value), len(name) + len(value))
        if name[:1] != MARKER_PREFIX:
            self.required = self.records.position

    def _hint_changed(self, target: NodeId, key: bytes, hint: Hint | None) -> None:
        name = target.encode() + b"\0" + key
        if hint is None or not hint.record:
            self._add(_HINTS, name, None, len(name))
        elif namespace_of(key) not in self.records.skipped:
            row = [hint.partition, packed.wire(hint.record), hint.stored_ms, None if hint.by_key else hint.counted]
            self._add(_HINTS, name, row, len(name) + len(hint.record))
            self.has_large_hint |= len(hint.record) > LARGE_BYTES

    def _add(self, table: str, key: bytes, value: object, size_bytes: int = 0) -> None:
        self._rows[table, key] = value
        self.records.position += size_bytes + _ROW_BYTES


@attrs.define(eq=False)
class StateLoader:
    """Restores rows into a node that has not run yet."""

    node: Node
    stored: Stored
    left_out: int = 0

    @property
    def unsaved(self) -> frozenset[str]:
        """Namespaces of which the log lacks changes."""
        return frozenset(self._row(b"process", [0, False, ()])[2])

    @property
    def is_exact(self) -> bool:
        """Whether the log holds everything that the earlier process acknowledged."""
        return self._row(b"process", [0, False])[1] and not self.stored.damaged and not self.unsaved

    @property
    def snapshot_progress(self) -> int | None:
        """The partition from which an interrupted snapshot can continue, if there is one."""
        partition: int | None = self._row(SNAPSHOT_ROW, None)
        return partition if len(self.stored.segments) > 1 and type(partition) is int else None

    def uses(self) -> SavedUses:
        """Return which keys were in use at the last graceful stop."""
        return SavedUses.unpack(self._row(b"uses", {}))

    def before_records(self) -> None:
        """Restore the clock, and the settings that decide how records are held."""
        node = self.node
        turn = self.node.turn
        if milliseconds(self.stored.clock) > turn.wall_ms + turn.clock.max_skew_ms:
            node.quarantine.watch.doubtful = True  # peers decide whether the clock is wrong now or was wrong then
        turn.clock.last = max(turn.clock.last, self.stored.clock)
        turn.now_ms = node.engine.store.now_ms = milliseconds(turn.clock.last)
        node.members.versions.announced(node.node_id, PROTOCOL_VERSION_MAX, self._row(b"cluster", [1])[-1])
        self._merge_catalogue(epochs=False)

    def after_records(self) -> None:
        """Restore the rest. Invalidations come after the records, so that the usual sweep logs what they remove."""
        node = self.node
        log = self.node.marker_log
        for partition, time in self.stored.tables.get(_WATERMARKS, {}).items():
            node.engine.absence.inherit_watermark(int.from_bytes(partition, "big"), time)
        self._merge_catalogue(epochs=True)
        authors, log.watermarks, is_distrusting = self._row(b"epochs", [[], {}, False])
        log.authors = {author: Progress(*progress) for author, *progress in authors}
        node.engine.invalidation.set_retired(log.watermarks)
        self._load_hints()
        if node.hints.total_bytes:
            node.replay.table_changed()
        if is_distrusting:
            node.retirement.catch_up()
        is_known = self._row(b"known", False) and not self.stored.damaged
        node.catalogue_sync.set_namespaces_known(is_known)
        self._load_partitions()

    def _row(self, key: bytes, default: Any) -> Any:
        return self.stored.tables.get(_NODE, {}).get(key, default)

    def _merge_catalogue(self, epochs: bool) -> None:
        """Entries are accepted whatever their age: an old invalidation may not have been swept yet."""
        catalogue = self.node.catalogue
        accepts = catalogue.accepts
        catalogue.accepts = []
        for name, (stamp, value) in self.stored.tables.get(_CATALOGUE, {}).items():
            if (name[:1] == MARKER_PREFIX) == epochs:
                catalogue.merge(name, stamp, value)
        catalogue.accepts = accepts

    def _load_hints(self) -> None:
        hints = self.node.hints
        now_ms = self.node.turn.now_ms
        unsaved = self.unsaved
        left_out: list[LostWrite] = []
        rows = sorted(self.stored.tables.get(_HINTS, {}).items(), key=lambda row: row[1][2])
        for name, (partition, record, stored_ms, counted) in rows:
            target, _, key = name.partition(b"\0")
            by_key = counted is None
            if by_key and not self.stored.damaged:  # as before the restart, it stands for what the store has
                if hints.stored(partition, key) is None:
                    continue
                record = b""
            else:  # the log has a small collection unpacked, and the hints may have had room only for its packed form
                record = min(record, packed.held(record), key=len)
            is_loaded = namespace_of(key) not in unsaved and hints.add(
                target.decode(),
                partition,
                key,
                record,
                now_ms,
                counted=bool(counted),
                age_ms=now_ms - stored_ms,
                by_key=by_key,
            )
            self.left_out += not is_loaded
            if counted and not is_loaded:
                left_out.append(LostWrite(key, partition, packed.time_of(record)))
        for write in left_out:  # only now, or they would take the room of later hints
            hints.lost_writes.add(write)

    def _load_partitions(self) -> None:
        """A replica is stale if it was out of contact for too long, and warming if it may lack acknowledged writes."""
        node = self.node
        context = self.node.anti_entropy.context
        end = node.members.placement.numbers_end
        warming, stale, departing = (unpack_partitions(each, end) for each in self._row(b"partitions", [b""] * 3))
        context.departing = departing - context.owned
        for partition, before_ms in self._row(b"purges", []):  # The log still has records that they were to remove.
            warming.add(partition)
            if before_ms:
                node.engine.replica.discard_older(partition, before_ms)
        node.engine.stale |= stale & (context.owned | context.departing)
        synced_ms = unpack_times(self._row(b"synced", []), end)
        for partition, at_ms in synced_ms.items():
            context.sync.completed(partition, at_ms)
        node.anti_entropy.mark_stale()
        recent = BitMap() if self.stored.damaged else context.owned - warming
        node.transfer.resume(context.owned & warming if self.is_exact else context.owned, recent, context.sync.times_ms)
        self._load_last_syncs(synced_ms, were_incomplete=warming | stale)
        node.anti_entropy.repair_now()

    def _load_last_syncs(self, synced_ms: dict[int, int], were_incomplete: BitMap) -> None:
        """Date the incomplete replicas. A damaged log may lack what they held then, so their age is unknown."""
        node = self.node
        last_syncs_ms = node.anti_entropy.context.sync.last_syncs_ms
        last_syncs_ms.clear()
        if self.stored.damaged:
            return
        logged_ms = unpack_times(self._row(b"last_syncs", []), node.members.placement.numbers_end)
        for partition in node.engine.warming | node.engine.stale:
            known_ms = logged_ms if partition in were_incomplete else synced_ms
            if partition in known_ms:
                last_syncs_ms[partition] = known_ms[partition]
