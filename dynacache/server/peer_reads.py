"""Paces the large replies that other nodes ask for, so that they fit in this node's memory.

A node that lacks a value cannot know its size, so its own admission control may let many large reads through. They
arrive here as forwarded gets and calls, or as a ``READ`` that names no version. Such a read waits until the store has
made room for its copies, and until earlier replies to that peer have left. A turn serves about one *window* of them.

To the sender, a read that waits is a slow message. Other messages overtake it, so writes and probes never wait.
Requests whose order matters share a key and are forwarded in one turn, so they all wait, in order, or none does. They
come in one ``FORWARD``, or in several with the same clock if they exceed a frame.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.wire.messages import GET
from dynacache.common.wire.requests import KEY_AT, RID_AT, keys_of, only_reads
from dynacache.core.admission.reply_sizes import ReplySizes
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.costs import VALUE_COPIES
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.memory.workspace import Use, Workspace
from dynacache.core.versioning.collections.pages import PAGE_BYTES

MEMORY_PATIENCE_S: Final = 0.25
"""How long a read waits for memory. It is answered before its sender suspects this node."""
LINK_PATIENCE_S: Final = 5.0
"""How long a read waits for a peer that takes no replies. Then the transport's limit on output applies instead."""

_SMALL_CALL_BYTES: Final = PAGE_BYTES
"""The reads of small collections never wait."""
_WINDOWS_PER_BUDGET: Final = 16
_RETRY_S: Final = 0.001


class _Read(NamedTuple):
    key: bytes | None
    """The key of a forwarded read."""
    size_bytes: int
    arrived_s: float
    serve: Callable[[], None]
    clock: int = 0
    """The clock of its ``FORWARD``."""
    rid: int = 0
    """The id of a forwarded read."""


@attrs.define(eq=False)
class _Queue:
    """The large reads of one connection."""

    waiting: deque[_Read] = attrs.field(factory=deque)
    running: list[_Read] = attrs.field(factory=list)
    """They hold their values until another replica has answered."""
    running_bytes: int = 0
    unsent_bytes: int = 0


@attrs.define(eq=False)
class PeerReads:
    """Implements ``node.peer_messages.ReadPacer``. ``budget_bytes`` is the size of the client buffers."""

    turn: Turn
    dispatcher: Dispatcher
    workspace: Workspace
    sizes: ReplySizes
    budget_bytes: int
    unsent_bytes: Callable[[ConnectionId], int]
    _queues: dict[ConnectionId, _Queue] = attrs.field(factory=dict, init=False)

    def is_holding(self, connection: ConnectionId) -> bool:
        """Return whether large reads of a connection are waiting. Those that have begun hold their keys' lanes."""
        return connection in self._queues and bool(self._queues[connection].waiting)

    def hold_forwarded(self, connection: ConnectionId, requests: list[Message], hops: int, clock: int) -> list[Message]:
        """Queue the large reads in a ``FORWARD``, and return its other requests."""
        others = self._hold_large(connection, requests, hops, clock)
        queue = self._queues.get(connection)
        if queue is not None and any(read.clock == clock for read in queue.waiting):
            self._serve_before(others, queue, clock)
        return others

    def _serve_before(self, requests: list[Message], queue: _Queue, clock: int) -> None:
        """Serve the reads that ``requests`` must not overtake. They came in an earlier frame of the same turn."""
        keys = {key for request in requests for key in keys_of(request)}
        reads, queue.waiting = queue.waiting, deque()
        for read in reads:
            if read.clock == clock and read.key in keys:
                queue.running.append(read)
                self.turn.attempt(read.serve)
            else:
                queue.waiting.append(read)

    def _hold_large(self, connection: ConnectionId, requests: list[Message], hops: int, clock: int) -> list[Message]:
        large: dict[bytes, int] = {}
        for request in requests:
            if size_bytes := self._large_reply_bytes(request):
                large[request[KEY_AT]] = max(size_bytes, large.get(request[KEY_AT], 0))
        if not large:
            return requests
        ordered = {key for request in requests if not only_reads(request) for key in keys_of(request)}
        others = []
        for request in requests:
            key = next(iter(keys_of(request)), b"")
            if key in large and key not in ordered:
                serve = partial(self.dispatcher.serve, -connection, [request], hops)
                self._hold(connection, _Read(key, large[key], self.turn.now_s, serve, clock, request[RID_AT]))
            else:
                others.append(request)
        return others

    def _large_reply_bytes(self, request: Message) -> int:
        """Return the size of the reply to an unchecked request if it is a large read, or else 0."""
        if request[0] == GET and len(request) > KEY_AT:
            size_bytes = self.sizes.stored_bytes(request[KEY_AT])
            return size_bytes if size_bytes > SMALL_RECORD_BYTES else 0
        return self.sizes.called_bytes(request, _SMALL_CALL_BYTES) if only_reads(request) else 0

    def hold_read(self, connection: ConnectionId, keys: list[Any], serve: Callable[[], None]) -> bool:
        """Queue a ``READ`` if the records of ``keys``, which its sender lacks, are large. Return whether they are."""
        size_bytes = sum(map(self.sizes.stored_bytes, keys))
        if size_bytes <= SMALL_RECORD_BYTES * len(keys):
            return False
        self._hold(connection, _Read(None, size_bytes, self.turn.now_s, serve))
        return True

    def _hold(self, connection: ConnectionId, read: _Read) -> None:
        if connection not in self._queues:
            self._queues[connection] = _Queue()
        self._queues[connection].waiting.append(read)
        self._serve_at_end()

    def _serve_at_end(self) -> None:
        self.turn.at_end(self._serve_window)

    def _serve_window(self) -> None:
        """Serve the reads that have room. A peer that was served goes last in the next turn."""
        held_bytes = self._count_held()
        built_bytes = 0
        for connection, queue in list(self._queues.items()):
            while queue.waiting and built_bytes <= self._window_bytes:
                read = queue.waiting[0]
                if not self._may_serve(queue, held_bytes + VALUE_COPIES * (built_bytes + read.size_bytes)):
                    break
                built_bytes += read.size_bytes
                queue.running.append(queue.waiting.popleft())
                self._queues[connection] = self._queues.pop(connection)
                self.turn.attempt(read.serve)
        if any(queue.waiting for queue in self._queues.values()):
            self.turn.call_at(self.turn.now_s + (0 if built_bytes else _RETRY_S), self._serve_at_end)

    @property
    def _window_bytes(self) -> int:
        return self.budget_bytes // _WINDOWS_PER_BUDGET

    def _may_serve(self, queue: _Queue, needed_bytes: int) -> bool:
        waited_s = self.turn.now_s - queue.waiting[0].arrived_s
        has_memory = self.workspace.reserve(Use.REPLIES, needed_bytes) and queue.running_bytes <= self._window_bytes
        if queue.unsent_bytes > self._window_bytes:
            return waited_s > LINK_PATIENCE_S
        return has_memory or (waited_s > MEMORY_PATIENCE_S and not self._is_crowded(queue.waiting[0].key))

    def _is_crowded(self, key: bytes | None) -> bool:
        """Return whether enough reads of a key have begun. One turn may answer them all, and would refuse too many."""
        running = (read for queue in self._queues.values() for read in queue.running)
        return key is not None and sum(read.size_bytes for read in running if read.key == key) > self.budget_bytes // 2

    def _count_held(self) -> int:
        """Forget the reads that have finished, and return the memory that the others may still take."""
        held_bytes = 0
        for connection, queue in list(self._queues.items()):
            queue.running = [read for read in queue.running if self._is_unanswered(connection, read)]
            queue.running_bytes = sum(read.size_bytes for read in queue.running)
            queue.unsent_bytes = self.unsent_bytes(connection)
            held_bytes += VALUE_COPIES * queue.running_bytes + queue.unsent_bytes
            if not (queue.waiting or queue.running or queue.unsent_bytes):
                del self._queues[connection]
        return held_bytes

    def _is_unanswered(self, connection: ConnectionId, read: _Read) -> bool:
        return read.key is not None and self.dispatcher.key_order.is_in_lane(-connection, read.rid, read.key)
