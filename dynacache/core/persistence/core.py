"""A node with a log: runs the node's turns, batches their changes, and holds replies until the disk has them.

The runtime calls ``take_batch`` when ``write_due_s`` has come, gives the batch to a ``LogWriter``, and reports the
outcome to ``finished``. Changes made meanwhile form the next batch, so one sync serves many writes (group commit).

Under ``always``, every message of a turn waits until all changes so far are synced. That one rule covers replicas'
acknowledgements, the coordinator's own copy, hints, invalidations, and reads of a value that is not durable yet. Under
the other policies messages wait only for rare changes such as the member table, or for room in the buffer.

Under ``everysec``, a disk is *slow* while a change older than ``WINDOW_S`` is unsynced. Only the node's own
acknowledgements of writes wait then (``runtime.sync_waiters``), so reads and other replicas are not held up.

After an error, the node keeps serving from memory but its copy counts toward no write. It retries by writing a new log.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from math import inf
from typing import Final

import attrs

from dynacache.core.events import Close, ConnectionId, Effects, Input, Message, Note, Received, TablesSynced
from dynacache.core.node import Node
from dynacache.core.persistence.layout import Kind
from dynacache.core.persistence.loading import count_untrusted, load
from dynacache.core.persistence.reader import Stored
from dynacache.core.persistence.records import RecordChanges
from dynacache.core.persistence.rows import encode_rows
from dynacache.core.persistence.snapshot import SLICE_BYTES, snapshot_slices
from dynacache.core.persistence.state import StateChanges, StateLoader, known_cluster
from dynacache.core.persistence.writer import Batch, Start
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES
from dynacache.types import Instant

__all__ = ["HELD_LIMIT", "STALL_S", "WINDOW_S", "DiskFigures", "PersistentNode"]

WINDOW_S: Final = 2.0
"""Under ``everysec``, a write counts only after its sync while a change older than this is unsynced."""
STALL_S: Final = 30.0
"""A batch that takes longer counts as a failure of the disk."""
HELD_LIMIT: Final = 10_000
"""Turns whose messages may wait before clients are paused."""

_SYNC_AFTER_S: Final = {"always": 0.0, "everysec": 1.0, "no": 30.0}
_WRITE_AFTER_S = 0.05
_RETRY_FIRST_S, _RETRY_LONGEST_S = 1.0, 30.0
_LINKING_S = 1.0
_SLOW_REPORTED_S = 10.0
"""A disk is reported as slow until no batch has taken too long for this time."""
_OVERRUN = 4
"""Peers are never paused. If they fill the buffer this many times over, the disk counts as failed."""
_SLICES_PER_BATCH = 4
_PARTS_PER_SLICE = 3
"""A slice of a snapshot takes two milliseconds. In so many parts, none keeps a request waiting for one."""


@attrs.frozen
class _Writing:
    """The batch that the writer has."""

    batch: Batch
    position: int
    tables_position: int
    began_s: float
    unsynced_since_s: float
    """The time of the oldest change that it syncs."""


@attrs.define(eq=False)
class DiskFigures:
    """Counters and gauges. All are 0 on a node without a data directory."""

    failed: int = 0
    slow: int = 0
    unsynced_bytes: int = 0
    failures: int = 0
    syncs: int = 0
    sync_s: float = 0.0
    written_bytes: int = 0
    snapshots: int = 0
    damaged_files: int = 0
    log_bytes: int = 0

    def by_name(self) -> dict[str, float]:
        """Return them as the node's statistics name them."""
        return {f"disk_{name}": value for name, value in attrs.asdict(self).items()}


class PersistentNode:
    """Wraps a new node. Run ``start`` to its end and write batches while ``is_starting``, then call ``handle``."""

    def __init__(self, node: Node) -> None:
        config = node.config
        self.node = node
        node.direct.waits_for_disk = self._holds_replies
        node.direct_writes.log = self
        self.wake_writer: Callable[[], None] = lambda: None
        """Called when ``write_due_s`` may have moved between two turns."""
        self._settings = config.persistence
        self._is_always = config.persistence.fsync == "always"
        self._sync_after_s = _SYNC_AFTER_S[config.persistence.fsync]
        self._window_s = WINDOW_S if config.persistence.fsync == "everysec" else inf
        self._buffer_bytes = min(config.persistence.buffer_bytes, config.memory.limit_bytes >> 5 or 1 << 62)
        self._records = RecordChanges()
        self._state = StateChanges(node, self._records, self._is_always)
        self._figures = DiskFigures()
        self.write_due_s = -inf
        """The monotonic second from which ``take_batch`` has work."""
        self.is_starting = True
        self.pauses_clients = False
        """Client requests must wait: the disk is behind, or the restarted node has not reached its peers yet."""
        # Positions in the stream of changes: collected, in frames, written, synced, and due to be synced at once.
        self._seen = self._framed = self._written = self._synced = self._urgent = 0
        self._unwritten_since_s = self._unsynced_since_s = inf
        self._tables_seen = 0
        self._next = Batch()
        self._writing: _Writing | None = None
        self._held: deque[tuple[int, int, Effects]] = deque()
        self._held_bytes = 0
        self._inputs: list[Input] = []
        self._early_notes: list[Note] = []
        """What the node logged while it was loaded, before its first turn."""
        self._slices: Iterator[None] | None = None
        self._parts = 1
        """What the size of a slice is divided by in the current step of a snapshot."""
        self._prepared_count = 0
        """The parts of a slice that ``prepare_batch`` has added to the next batch."""
        self._is_batch_full = False
        """The snapshot has added the copy of a large record to the next batch. It makes one such copy at a time."""
        self._wants_snapshot = False
        self._snapshot_bytes = 0
        """The size of the rows in the last snapshot."""
        self._retry_s: float | None = None
        """After a failure, when to start a new log. None while a log is being written."""
        self._retry_after_s = _RETRY_FIRST_S
        self._linking_until_s: float | None = None
        self._slow_until_s: float | None = None
        """While the disk is reported as slow, when that ends."""
        self._waiters = node.turn.sync_waiters
        self._waiters.position = lambda: self._records.position

    # Start and stop

    def start(self, stored: Stored | None) -> Iterator[int]:
        """Load what the node's directory holds, if anything. Yields and raises as ``load``."""
        node = self.node
        is_same = False
        snapshot_progress = None
        if stored is not None:
            is_same = yield from load(node, stored)
            loader = StateLoader(node, stored)
            self._state.unsaved = loader.unsaved
            snapshot_progress = loader.snapshot_progress
            self._linking_until_s = inf
            stored.tables.clear()
        self._early_notes = [each for each in node.turn.effects.others if isinstance(each, Note)]
        node.replay.is_durable = True
        node.stop_wait.has_disk = True
        node.memory.estimates.append(lambda: self._seen - self._written)
        node.namespaces.changed.append(self._follow_settings)
        node.engine.store.ghosts.on_leave = self._records.add_ghosts
        self._follow_settings()
        self._state.attach()
        self._state.look()
        if not is_same:
            self._begin_snapshot(Start.LOG)
        elif snapshot_progress is not None and not self._wants_snapshot:
            self._begin_snapshot(Start.RESUME, snapshot_progress)
        else:
            self._next.start = Start.RESUME
        self._urgent = self._records.position
        self._tables_seen = node.durable.position

    def report_damage(self, stored: Stored, progress: Callable[[], None] = lambda: None) -> list[Note]:
        """Count what is wrong with a directory, and return the log events. ``progress`` follows each frame."""
        self._figures.damaged_files = len(stored.damaged)
        notes = [Note("disk.damaged", {"file": name, "reason": why}, "error") for name, why in stored.damaged.items()]
        if stored.damaged:
            is_loaded = known_cluster(stored, self.node.node_id) is not None
            entries = count_untrusted(stored, is_loaded, progress)
            if entries or stored.unreadable_bytes:
                reason = "the log is damaged"
                fields = {"entries": entries, "unreadable_bytes": stored.unreadable_bytes, "reason": reason}
                notes.append(Note("disk.dropped", fields, "error"))
        if stored.torn_bytes:
            notes.append(Note("disk.torn_tail", {"bytes": stored.torn_bytes}, "warning"))
        return notes

    def last_batch(self) -> Batch | None:
        """Return what to write after the last turn and the last batch, so that the next start lacks nothing."""
        if self.node.turn.state.disk_failed or self.is_starting:
            return None
        self._state.is_exact = True
        self._state.log_process()
        self._state.log_sync_times()
        self._state.log_uses()
        self._cut()
        return attrs.evolve(self._next, sync=True, is_last=True)

    # Turns

    def handle(self, now: Instant, received: Sequence[Received], inputs: Sequence[Input] = ()) -> Effects:
        """Run a turn of the node. Return the effects that need not wait for the disk."""
        if self._inputs:
            inputs = [*self._inputs, *inputs]
            self._inputs = []
        node = self.node
        now_s = now.monotonic_s
        if self._synced != self._seen:
            node.turn.state.disk_is_slow = now_s - self._oldest_unsynced_s() > self._window_s
        effects = node.handle(now, received, inputs)
        self._state.look()
        if self._records.position != self._seen:
            self._changed(now_s)
        if self._linking_until_s is not None:
            effects.others += self._early_notes
            self._early_notes.clear()
            self._wait_for_links(now_s)
        if self._slow_until_s is not None:
            self._follow_slow_disk(now_s, effects)
        if self._synced == self._seen and self._writing is None:
            return effects
        return self._gate(effects, now_s)

    def next_deadline(self) -> float:
        """Return when ``handle`` must be called even if nothing arrives."""
        return self.node.turn.now_s if self._inputs else self.node.next_deadline()

    @property
    def is_awaited(self) -> bool:
        """Whether someone is waiting for a sync."""
        return self._urgent > self._synced

    @property
    def has_news(self) -> bool:
        """Whether a turn should follow the last batch: for a callback or a failure, or between a snapshot's slices."""
        return bool(self._inputs or self._waiters) or self._slices is not None or self._retry_s is not None

    def takes_writes_until_s(self, now_s: float) -> float:
        """Return until when a write counts at once, and its messages need not wait."""
        state = self.node.turn.state
        if self._is_always or state.disk_failed or state.disk_is_slow or self._holds_replies(now_s):
            return -inf
        return min(now_s, self._oldest_unsynced_s()) + self._window_s

    def note_writes(self, since_s: float) -> None:
        """Schedule the changes that have been made without a turn."""
        if self._records.position != self._seen:
            self._changed(since_s)
            self.wake_writer()

    def _changed(self, now_s: float) -> None:
        self._seen = position = self._records.position
        if self._retry_s is not None:
            self._discard()
            return
        if self._unwritten_since_s == inf:
            self._unwritten_since_s = now_s
            self._unsynced_since_s = min(self._unsynced_since_s, now_s)
            self.write_due_s = min(self.write_due_s, now_s + _WRITE_AFTER_S)
        if position - self._framed > SLICE_BYTES:
            self._cut()
            self.write_due_s = -inf
        if self.node.durable.position != self._tables_seen:
            self._tables_seen = self.node.durable.position
            self._hurry(position)

    def _gate(self, effects: Effects, now_s: float) -> Effects:
        """Hold a turn's effects if they must follow a sync, or follow effects that do."""
        writing = self._writing
        backlog = self._seen - self._written
        if writing is not None and self._retry_s is None:
            if now_s - writing.began_s > WINDOW_S:
                self._report_slow(now_s, writing, effects)
            is_overrun = backlog > _OVERRUN * self._buffer_bytes + 2 * self.node.turn.value_limit_bytes
            if is_overrun or now_s - writing.began_s > STALL_S:
                self._held.append((0, 0, effects))
                return self._fail(now_s, "the disk is too slow")
        if self.node.turn.state.disk_failed:
            return effects
        is_slow = self.node.turn.state.disk_is_slow
        is_full = backlog > self._buffer_bytes and not is_slow
        required = self._seen if self._is_always or is_full else self._state.required
        if required <= self._synced and not self._held:
            if is_slow:
                self._hurry(self._seen)
                self._pace()
            return effects
        self._hurry(required)
        gossip = Effects()
        gossip.datagrams = effects.datagrams
        effects.datagrams = []
        if effects.sends or effects.shared or effects.others:
            self._held.append((required, self.node.turn.reply_bytes, effects))
            self._held_bytes += self.node.turn.reply_bytes
        self._pace()
        return gossip

    def _holds_replies(self, _now_s: float) -> bool:
        """Return whether a turn that changes nothing could have to wait for the disk."""
        if self._held or self.pauses_clients:
            return True
        if self._synced == self._seen:
            return False
        is_full = self._seen - self._written > self._buffer_bytes
        return self._is_always or is_full or self._state.required > self._synced

    def _oldest_unsynced_s(self) -> float:
        """Return the time of the oldest change that is not synced. A failed disk has promised none."""
        if self.node.turn.state.disk_failed:
            return inf
        return min(self._unsynced_since_s, inf if self._writing is None else self._writing.unsynced_since_s)

    def _release_waiters(self) -> None:
        self._waiters.release(self._synced, self.node.turn.effects)

    def _report_slow(self, now_s: float, writing: _Writing, effects: Effects) -> None:
        if self._slow_until_s is None:
            effects.others.append(Note("disk.slow", {"seconds": round(now_s - writing.began_s, 1)}, "warning"))
        self._slow_until_s = now_s + _SLOW_REPORTED_S

    def _follow_slow_disk(self, now_s: float, effects: Effects) -> None:
        assert self._slow_until_s is not None
        if now_s >= self._slow_until_s:
            self._slow_until_s = None
            effects.others.append(Note("disk.caught_up", {}))

    def _hurry(self, position: int) -> None:
        if position > self._urgent:
            self._urgent = position
            self.write_due_s = -inf

    def _pace(self) -> None:
        waiting_bytes = self._seen - self._written + self._held_bytes
        is_awaited = bool(self._held) or self._waiters.has_waiting_client()
        is_full = is_awaited and (waiting_bytes > self._buffer_bytes or len(self._held) > HELD_LIMIT)
        self.pauses_clients = is_full or self._linking_until_s is not None

    def _wait_for_links(self, now_s: float) -> None:
        """Only peers can tell a restarted node that it has missed writes, so it gives them a moment."""
        assert self._linking_until_s is not None
        self._linking_until_s = min(self._linking_until_s, now_s + _LINKING_S)
        if now_s >= self._linking_until_s or all(map(self.node.links.usable, self.node.members.peers)):
            self._linking_until_s = None
        self._pace()

    def _follow_settings(self, _: str = "") -> None:
        """A change of the namespaces that opt out takes a snapshot, which adds or removes their records."""
        records = self._records
        state = self._state
        skipped = frozenset(name for name, each in self.node.namespaces.by_name.items() if not each.persistent)
        if not skipped <= state.unsaved:
            state.unsaved |= skipped
            state.log_process()
            state.required = records.position
            self._wants_snapshot = True
        self._wants_snapshot |= skipped != state.unsaved or (skipped != records.skipped and not self.is_starting)
        records.skipped = skipped
        self.node.engine.store.listen("log", records.changed_unless_skipped if skipped else records.changed)

    # Batches

    def prepare_batch(self) -> bool:
        """Add a part of a snapshot's next slice to the next batch, and return whether that was done.

        The runtime may call it before ``take_batch``, and serve requests after each part. It declines while somebody
        waits for the batch, or the snapshot must keep up with many changes.
        """
        if self._slices is None or self._is_batch_full or self._prepared_count == _PARTS_PER_SLICE:
            return False
        if self.is_awaited or self._slices_needed() > 1:
            return False
        self._prepared_count += 1
        self._advance_snapshot(self._slices, _PARTS_PER_SLICE)
        return True

    def take_batch(self, now_s: float) -> Batch:
        """Return the next batch. Call it between turns, once ``write_due_s`` has come and no batch is unfinished."""
        assert self._writing is None
        if self._retry_s is not None:
            self._retry_s = None
            self._begin_snapshot(Start.LOG)
        elif self._may_begin_snapshot() and self._is_snapshot_due():
            self._begin_snapshot(Start.SEGMENT)
        batch = self._next
        if self._slices is not None:
            self._continue_snapshot(self._slices)
        self._prepared_count = 0
        self._is_batch_full = False
        self._cut()
        self._seen = self._framed
        batch.sync = batch.ends_snapshot or self.is_awaited or now_s >= self._unsynced_since_s + self._sync_after_s
        since_s = self._unsynced_since_s if batch.sync else inf
        self._writing = _Writing(batch, self._framed, self._tables_seen, now_s, since_s)
        self._next = Batch()
        self._unwritten_since_s = inf
        self.write_due_s = inf
        if batch.sync:
            self._unsynced_since_s = inf
        return batch

    def finished(self, now_s: float, error: OSError | None, log_bytes: int) -> list[Effects]:
        """Take the outcome of a batch and the size of the log. Return the effects to perform now, in order."""
        writing = self._writing
        self._writing = None
        assert writing is not None
        if self._retry_s is not None:  # it took too long, and changes were discarded meanwhile
            self.write_due_s = self._retry_s
            return []
        if error is not None:
            return [self._fail(now_s, error.strerror or str(error))]
        batch = writing.batch
        figures = self._figures
        self._written = writing.position
        figures.log_bytes = log_bytes
        figures.written_bytes += sum(frame.rows_bytes + frame.records_bytes for frame in batch.frames)
        released = [self._end_snapshot(now_s)] if batch.ends_snapshot else []
        self.is_starting &= batch.start is not Start.RESUME
        if batch.sync:
            figures.syncs += 1
            figures.sync_s += now_s - writing.began_s
            self._synced = writing.position
            if not self.node.turn.state.disk_failed and writing.tables_position > self.node.durable.synced_position:
                self._inputs.append(TablesSynced(writing.tables_position))
            self._end_wait(now_s)
        while self._held and self._held[0][0] <= self._synced:
            _, reply_bytes, effects = self._held.popleft()
            self._held_bytes -= reply_bytes
            released.append(effects)
        self._pace()
        if self._slices is not None or self.is_awaited or self._next.frames or self._is_snapshot_due():
            self.write_due_s = -inf
        else:
            self.write_due_s = min(
                self._unwritten_since_s + _WRITE_AFTER_S, self._unsynced_since_s + self._sync_after_s
            )
        return released

    def _end_wait(self, now_s: float) -> None:
        """After a sync or a failure, let the next turn settle the acknowledgements that waited for it."""
        turn = self.node.turn
        turn.state.disk_is_slow = now_s - self._oldest_unsynced_s() > self._window_s
        if self._waiters:
            turn.call_at(now_s, self._release_waiters)

    def _cut(self) -> None:
        """Turn the pending changes into a frame."""
        if self._framed != self._records.position:
            self._framed = self._records.position
            has_large_hint = self._state.has_large_hint
            rows = encode_rows(self.node.turn.clock.last, self._state.take(), has_large_hint=has_large_hint)
            self._next.frames.append(self._records.take(Kind.CHANGES, rows))

    # Snapshots

    def _may_begin_snapshot(self) -> bool:
        return self._slices is None and self._next.start is None and not self._next.ends_snapshot

    def _is_snapshot_due(self) -> bool:
        store = self.node.engine.store
        live_bytes = (
            store.live.size_bytes
            + store.tombstones.size_bytes
            + store.ghosts.count * GHOST_BYTES
            + self._snapshot_bytes
        )
        limit_bytes = max(self._settings.compact_above_bytes, 2 * live_bytes)
        return self._wants_snapshot or self._figures.log_bytes > limit_bytes

    def _begin_snapshot(self, start: Start, first_partition: int = 0) -> None:
        self._next.start = start
        self._wants_snapshot = False
        self._snapshot_bytes = 0
        self._slices = snapshot_slices(
            self._state, self._cut, lambda frame: self._next.frames.append(frame), lambda: self._parts, first_partition
        )

    def _continue_snapshot(self, slices: Iterator[None]) -> None:
        count = self._slices_needed() - (1 if self._prepared_count else 0)
        self._cut()
        for _ in range(count):
            if self._slices is None or self._is_batch_full:
                return
            self._advance_snapshot(slices, 1)

    def _slices_needed(self) -> int:
        """A batch gets more slices when there are many changes, so that the snapshot keeps up with them."""
        if self.is_starting:
            return _SLICES_PER_BATCH
        return min(_SLICES_PER_BATCH, 1 + (self._records.position - self._written) // SLICE_BYTES)

    def _advance_snapshot(self, slices: Iterator[None], parts: int) -> None:
        self._parts = parts
        before = self._records.position
        if next(slices, True):
            self._slices = None
            self._next.ends_snapshot = True
        self._snapshot_bytes += self._records.position - before
        self._is_batch_full = bool(self._next.frames) and self._next.frames[-1].has_large_record

    def _end_snapshot(self, now_s: float) -> Effects:
        effects = Effects()
        state = self._state
        turn = self.node.turn
        self._figures.snapshots += 1
        self.is_starting = False
        if state.unsaved != self._records.skipped and not self._wants_snapshot:
            state.unsaved = self._records.skipped
            state.log_process()
            state.required = self._records.position
            self._changed(now_s)
        if turn.state.disk_failed:
            turn.state.disk_failed = False
            self._retry_after_s = _RETRY_FIRST_S
            self._hurry(self._seen)
            effects.others.append(Note("disk.recovered", {}))
        return effects

    # Failure

    def _fail(self, now_s: float, reason: str) -> Effects:
        """Drop the held messages, which may acknowledge what is lost, and close their connections."""
        node = self.node
        node.turn.effects = effects = Effects()
        if not node.turn.state.disk_failed:
            node.writer.fail_replications()  # they have counted this node's copy
        closed: set[int] = set()
        for _, _, held in self._held:
            closed.update(held.sends, *(connections for connections, _ in held.shared))
            effects.others += held.others
        effects.sends = {number: each for number, each in effects.sends.items() if number not in closed}
        self._leave_replies_to_a_turn(effects, now_s)
        effects.others += [Close(number, f"this node cannot write to its disk: {reason}") for number in sorted(closed)]
        effects.others.append(Note("disk.failed", {"reason": reason, "retry_s": self._retry_after_s}, "error"))
        node.turn.state.disk_failed = True
        self._figures.failures += 1
        self._held.clear()
        self._held_bytes, self._slices, self._next, self.is_starting = 0, None, Batch(), False
        self._retry_s = self.write_due_s = now_s + self._retry_after_s
        self._retry_after_s = min(2 * self._retry_after_s, _RETRY_LONGEST_S)
        self._discard()
        self._waiters.abandon()
        self._end_wait(now_s)
        self._pace()
        return effects

    def _leave_replies_to_a_turn(self, effects: Effects, now_s: float) -> None:
        """Only a turn passes on the replies to forwarded and bulk writes, and starts the requests behind a write."""
        order = self.node.key_order
        for number in [each for each in effects.sends if each < 0 or each in order.lanes or each in order.sets]:
            self.node.turn.call_at(now_s, partial(self._reply, number, effects.sends.pop(number)))

    def _reply(self, connection: ConnectionId, replies: list[Message]) -> None:
        self.node.turn.effects.sends.setdefault(connection, []).extend(replies)

    def _discard(self) -> None:
        self._records.clear()
        self._state.clear()
        self._seen = self._framed = self._written = self._synced = self._urgent = self._records.position
        self._tables_seen = self.node.durable.position
        self._unwritten_since_s = self._unsynced_since_s = inf

    def figures(self) -> dict[str, float]:
        """Return counters and gauges."""
        self._figures.failed = int(self.node.turn.state.disk_failed)
        self._figures.slow = int(self._slow_until_s is not None)
        self._figures.unsynced_bytes = self._seen - self._synced
        return self._figures.by_name()
