"""The work of the server's disk thread, in virtual time.

A batch takes effect when it completes. If the process dies earlier, any number of its steps may have been done.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from math import inf

import attrs

from dynacache.common.wire.messages import WRITE, WRITE_ACK
from dynacache.common.wire.positions import ACK_EXCEPTIONS_AT
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.events import Effects, Input, Received
from dynacache.core.node import Node
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.persistence.reader import Stored, scan
from dynacache.core.persistence.state import durable_tables, known_cluster
from dynacache.core.persistence.writer import Batch, LogWriter, Start
from dynacache.core.runtime.durable_tables import DurableTables
from dynacache.core.versioning.records import packed
from dynacache.types import Instant

from ..recording.history import DISK, HINT, StoreCause
from .disks import Disk, PowerCut
from .heap import Heap
from .observer import Observer
from .recorder import Recorder
from .repairs import attributed

__all__ = ["Logged", "report_restored"]

_WRITE_S = 0.0002
_SYNC_S = (0.0005, 0.02)


@attrs.define(eq=False, repr=False)
class Logged:
    """The persistence of one process. ``extra_s`` returns how much longer a batch takes now."""

    disk: Disk
    heap: Heap
    recorder: Recorder
    bootstrap: Bootstrap
    extra_s: Callable[[], float]
    done: Callable[[], None]
    """Called when a batch has ended. The next turn must begin with ``finish``."""
    stored: Stored = attrs.field(init=False)
    tables: DurableTables = attrs.field(init=False)
    is_restart: bool = attrs.field(init=False)
    core: PersistentNode = attrs.field(init=False)
    before_batch: Callable[[], None] = lambda: None
    is_running: bool = False
    promised: tuple[int, float] = (0, -inf)
    """The global sequence number and time of the last turn or direct write whose messages left on a working disk."""
    _writer: LogWriter = attrs.field(init=False)
    _batch: Batch | None = None
    _outcome: list[OSError | None] = attrs.field(factory=list)
    _turns: deque[tuple[Effects, tuple[int, float]]] = attrs.field(factory=deque)
    _slow_writes: dict[tuple[int, int], tuple[int, float]] = attrs.field(factory=dict)
    """When each WRITE arrived while the disk was slow, by connection and request id."""
    _wake_s: float = inf

    def __attrs_post_init__(self) -> None:
        self.stored = scan(self.disk, self.bootstrap.node_id)
        self._writer = LogWriter(self.disk, self.bootstrap.node_id, self.stored)
        known = known_cluster(self.stored, self.bootstrap.node_id)
        self.tables, self.is_restart = durable_tables(self.stored), known is not None
        if known is not None:
            self.bootstrap.resume(known)

    def start(self, node: Node) -> list[Effects]:
        """Load the disk into a node and log its start, all at once."""
        self.core, self.is_running = PersistentNode(node), True
        self.core.wake_writer = self._plan_batch
        effects = [Effects()]
        effects[0].others += self.core.report_damage(self.stored)
        for _ in self.core.start(self.stored if self.is_restart else None):
            pass
        while self.core.is_starting:
            self._write(self.core.take_batch(self.heap.now_s))
            effects += self.finish()
        return effects

    def handle(self, now: Instant, received: list[Received], inputs: list[Input]) -> Effects:
        """Run a turn, and begin a batch if one is due."""
        began = (self.recorder.sequence, now.monotonic_s)
        effects = self.core.handle(now, received, inputs)
        turn = self.core.node.turn
        if turn.state.disk_is_slow:
            self._follow_slow_turn(received, turn.effects, began)
        elif (turn.effects.sends or turn.effects.shared) and not turn.state.disk_failed:
            self._turns.append((turn.effects, (self.recorder.sequence, now.monotonic_s)))
        self._leaving(effects)
        self._plan_batch()
        return effects

    def promise(self) -> None:
        """Note that messages of the direct write are leaving."""
        self.promised = (self.recorder.sequence, self.heap.now_s)

    def _plan_batch(self) -> None:
        if self._batch is None and (due_s := max(self.heap.now_s, self.core.write_due_s)) < self._wake_s:
            self._wake_s = due_s
            self.heap.at(due_s, self._begin, due_s)

    def _follow_slow_turn(self, received: list[Received], effects: Effects, began: tuple[int, float]) -> None:
        """With a slow disk, only an acknowledgement that counts is a promise. It dates from its write's arrival."""
        for connection, messages in received:
            for _, request_id, *_ in (message for message in messages if message[0] == WRITE):
                self._slow_writes[connection, request_id] = began
        promises = [
            self._slow_writes.pop((connection, message[1]))
            for connection, messages in effects.sends.items()
            for message in messages
            if message[0] == WRITE_ACK
            and not message[ACK_EXCEPTIONS_AT]
            and (connection, message[1]) in self._slow_writes
        ]
        if promises:
            self._turns.append((effects, max(promises)))

    def finish(self) -> list[Effects]:
        """Report the batch that has ended, if any. Return the effects that waited for it."""
        if not self._outcome:
            return []
        self._batch = None
        released = self.core.finished(self.heap.now_s, self._outcome.pop(), self._writer.size_bytes)
        for effects in released:
            self._leaving(effects)
        return released

    def end(self, is_clean: bool) -> bool:
        """End with the process. Return whether everything was written."""
        was_running, self.is_running = self.is_running, False
        if not was_running:
            return False
        if self._batch is not None and not self._outcome:
            self.disk.steps_left = None if is_clean else self.disk.draws.integer(0, len(self._batch.frames) + 5)
            with suppress(PowerCut):
                self._write(self._batch)
            self.disk.steps_left = None
        if not is_clean:
            self.recorder.coverage["crash during a compaction"] += sum(map(_is_segment, self.disk.sizes())) > 1
            return False
        self.finish()
        last = self.core.last_batch()
        if last is not None:
            self._write(last)
        return self._outcome == [None]

    def _begin(self, wake_s: float) -> None:
        if not self.is_running or wake_s != self._wake_s:
            return
        self.before_batch()
        self._wake_s = inf
        if self._batch is not None or self.core.write_due_s > self.heap.now_s:
            return
        if self.core.prepare_batch():
            self._wake_s = self.heap.now_s + _WRITE_S
            self.heap.at(self._wake_s, self._begin, self._wake_s)
            return
        self._batch = batch = self.core.take_batch(self.heap.now_s)
        # A compaction takes longer than such small files need, so that crashes fall into it.
        is_slow = batch.start is Start.SEGMENT or batch.ends_snapshot
        taken_s = self.disk.draws.uniform(*_SYNC_S) * (1 + 4 * is_slow) if batch.sync or is_slow else _WRITE_S
        self.heap.after(taken_s + self.extra_s(), self._end_batch, batch)

    def _end_batch(self, batch: Batch) -> None:
        if self.is_running:
            self._write(batch)
            self.done()

    def _write(self, batch: Batch) -> None:
        try:
            self._writer.perform(batch)
        except OSError as error:
            self._outcome.append(error)
        else:
            self._outcome.append(None)

    def _leaving(self, effects: Effects) -> None:
        if self.core.node.turn.state.disk_failed:
            self._turns.clear()
        elif (effects.sends or effects.shared) and any(each is effects for each, _ in self._turns):
            while (turn := self._turns.popleft())[0] is not effects:
                pass
            self.promised = max(self.promised, turn[1])


def _is_segment(name: str) -> bool:
    return name.endswith(".log")


def report_restored(former: Observer, observer: Observer) -> None:
    """Report how a restarted node differs from its earlier process. What it has loaded was never gone."""
    node = observer.node
    held = {
        ("", key): record
        for numbers in node.engine.store.partitions
        for p in numbers
        for key, record in node.engine.store.items(p)
    }
    held |= {(HINT + target, key): hint.record for target, key, hint in node.hints.items() if not hint.by_key}
    has_evicted = node.engine.evicted + node.engine.absence.tombstones_evicted > 0
    for (place, key), before in list(former.held.items()):
        after = held.get((place, key))
        if after is not None and packed.same(before, after):
            observer.held[place, key] = after if after == before else before  # else only its local flags differ
        elif not place and packed.same(after, packed.clean(before, node.turn.now_ms)):
            observer.held[place, key] = before
            observer.changed(place, key, after, StoreCause.EXPIRE)
        elif (
            not place
            and (left := node.engine.invalidation.without_invalidated(key, before)) is not before
            and packed.same(left, after)
        ):
            observer.held[place, key] = before
            observer.changed(place, key, after, StoreCause.INVALIDATE)
        else:
            is_evicted = after is None and not place and has_evicted
            former.changed(place, key, None, StoreCause.EVICT if is_evicted else StoreCause.LOST)
    with attributed(observer.recorder, None, DISK):
        for (place, key), record in held.items():
            observer.changed(place, key, record, StoreCause.MERGE)
    for name, (stamp, value) in node.catalogue.entries.items():
        observer.catalogued(name, stamp, value)
