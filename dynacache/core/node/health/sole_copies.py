"""Hands over the values that only a stopping node still holds.

Replicas evict independently, so in a full cache some keys have one copy left. A node that will return empty compares
its versions with one other owner, and reads the keys that differ at a quorum. A value that all other owners have
evicted goes to one of them. That is a confirmed read repair (``LocalStore.restore``), so it cannot bring back an older
version.

The *taker* is the same node wherever possible, so that what it evicts in exchange remains on the other owners. The work
ends at a deadline, however many keys are left. It slows down when answers are late, because the other owners have
just taken on this node's clients.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import attrs

from dynacache.common.wire.peers import Read, ReadReply, unnumbered
from dynacache.common.wire.rows import unpack
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.read.repair import RepairGroup
from dynacache.core.events import Message
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.records import packed
from dynacache.errors import Overloaded
from dynacache.types import Level, NodeId

_WINDOW_BYTES: Final = 512 * 1024
"""The records that are being compared, read or sent at one time."""
_LEAST_BYTES: Final = 32 * 1024
"""A smaller request counts as this much, which bounds the length of a turn."""
_TIMEOUT_MS: Final = 1_000
_PROMPT_S: Final = 0.04
_BACKOFF_FACTOR: Final = 4.0
"""A comparison that takes longer than ``_PROMPT_S`` keeps its share of the window for this multiple of the excess."""


@attrs.frozen
class _Comparison:
    """Calls ``done`` with the keys of which the taker does not hold this node's version."""

    keys: list[bytes]
    done: Callable[[list[bytes]], None]

    def answered(self, message: Message) -> None:
        answers = unpack(ReadReply, message).answers
        self.done([key for key, answer in zip(self.keys, answers, strict=True) if answer is not True])

    def failed(self) -> None:
        self.done([])


@attrs.define(eq=False)
class SoleCopies:
    """One pass over the store, which ``node.health.shutdown`` starts."""

    turn: Turn
    cluster: ClusterView
    reader: Reader
    peer_requests: PeerRequests
    _comparisons: Iterator[int] | None = attrs.field(default=None, init=False)
    _differing: deque[tuple[int, bytes]] = attrs.field(factory=deque, init=False)
    _deadline_s: float = attrs.field(default=0.0, init=False)
    _running_bytes: int = attrs.field(default=0, init=False)
    _compared_count: int = attrs.field(default=0, init=False)
    _sent_count: int = attrs.field(default=0, init=False)

    @property
    def is_done(self) -> bool:
        """Whether no further request will start."""
        has_work = self._comparisons or self._differing or self._running_bytes
        return not has_work or self.turn.now_s >= self._deadline_s or not self.turn.state.clock_safe

    def start(self, deadline_s: float) -> None:
        """Begin, unless no member has evicted anything."""
        if self.cluster.is_evicting:
            self._comparisons = self._compare_all()
            self._deadline_s = deadline_s
            self.turn.call_at(self.turn.now_s, self._continue)

    def log(self) -> None:
        """Log how far the pass has come, if there was one."""
        if self._compared_count:
            held_count, _ = self.reader.local.store.store.held()
            self.turn.note("node.sole_copies", held=held_count, checked=self._compared_count, sent=self._sent_count)

    def _continue(self) -> None:
        room_bytes = _WINDOW_BYTES - self._running_bytes
        while room_bytes > 0 and not self.is_done:
            if self._differing:
                room_bytes -= self._read(*self._differing.popleft())
            elif self._comparisons and (size_bytes := next(self._comparisons, 0)):
                room_bytes -= size_bytes
            else:
                self._comparisons = None
                return

    def _taker(self, partition: int) -> NodeId | None:
        routes = self.cluster.routes
        route = routes.route(partition)
        owners = {each.node_id for each in route.sources} - routes.standby
        return min(filter(self.cluster.links.usable, owners), default=None) if route.complete else None

    def _compare_all(self) -> Iterator[int]:
        """Start the comparison of one batch at each step, and yield its share of the window."""
        live = self.reader.local.store.store.live
        for partition in filter(self._taker, self.cluster.routes.placement.owned_by(self.cluster.node_id)):
            for entries in filter(None, live.batches(partition)):
                taker = self._taker(partition)
                if taker is None:
                    break
                payload = []
                for entry in entries:
                    _, _, _, key, _ = entry
                    payload += [key, packed.version_prefix(live.record(entry))]
                size_bytes = self._reserve(sum(size for *_, size in entries))
                comparison = _Comparison(payload[::2], partial(self._compared, partition, size_bytes, self.turn.now_s))
                read = unnumbered(Read, digest=self.cluster.digest, remaining_ms=_TIMEOUT_MS, payload=payload)
                self.peer_requests.ask(taker, read, comparison, _TIMEOUT_MS)
                self._compared_count += len(entries)
                yield size_bytes

    def _compared(self, partition: int, size_bytes: int, asked_s: float, differing: list[bytes]) -> None:
        self._differing += [(partition, key) for key in differing]
        now_s = self.turn.now_s
        late_s = now_s - asked_s - _PROMPT_S
        if late_s > 0:
            self.turn.call_at(now_s + _BACKOFF_FACTOR * late_s, partial(self._release, size_bytes))
        else:
            self._release(size_bytes)

    def _read(self, partition: int, key: bytes) -> int:
        """Start the read of a key, and return its share of the window."""
        size_bytes = self._reserve(len(self.reader.local.store.peek(partition, key) or b""))
        route = self.cluster.routes.route(partition)
        done = partial(self._send_if_sole, size_bytes)
        try:
            self.reader.start(NO_CLIENT, 0, key, partition, route, Level.STRICT_QUORUM, _TIMEOUT_MS, done)
        except Overloaded:
            self._release(size_bytes)
        return size_bytes

    def _send_if_sole(self, size_bytes: int, operation: ReadOperation, outcome: ReadResult) -> None:
        answers = operation.answers
        record = outcome.record
        taker = self._taker(operation.partition)
        is_sole = answers.records.keys() == {self.cluster.node_id} and taker in answers.evicted
        if record is None or taker is None or not (is_sole and answers.has_majority(packed.time_of(record))):
            self._release(size_bytes)
            return
        self._sent_count += 1
        RepairGroup(
            turn=self.turn,
            cluster=self.cluster,
            in_flight=operation.in_flight,
            key=operation.key,
            record=record,
            targets=[answers.asked[taker]],
            timeout_ms=_TIMEOUT_MS,
            callback=lambda _: self._release(size_bytes),
            confirmed_at=operation.began,
            repair=Repair.TRANSFER,
        ).start()

    def _reserve(self, size_bytes: int) -> int:
        size_bytes = max(size_bytes, _LEAST_BYTES)
        self._running_bytes += size_bytes
        return size_bytes

    def _release(self, size_bytes: int) -> None:
        self._running_bytes -= size_bytes
        self.turn.call_at(self.turn.now_s, self._continue)
