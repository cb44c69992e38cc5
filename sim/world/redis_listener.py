"""Attaches real Redis sessions to one process's streams. It mirrors ``dynacache.server.gateway.resp.connections``.

There is no password, subscription or ``INFO``. An exception in a session ends the run.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Final, cast

import attrs

from dynacache.common.wire.messages import FLAG_UNCOUNTED, FRAME_LIMIT_BYTES, GET, HIT_MISSED, HITS, MISS, VALUE
from dynacache.common.wire.requests import field_of
from dynacache.core.events import Message
from dynacache.core.node.redis_host import NodeHost
from dynacache.core.redis.client import Client, Host, Shared
from dynacache.core.redis.session import Session

from .connections import Connection, Connections
from .counts import reads_collection
from .network import End
from .recorder import Recorder

_FINISH_S: Final = 2.0
"""How long commands go on after their connection has failed."""
_FAILED_SHARE: Final = 0.5
"""The share of closed connections that count as failed. The others finish every command that has arrived."""


class OpenHost(NodeHost):
    """The `Host` of sessions that may do everything, and never subscribe."""

    def authorize(self, client: Client, requests: Sequence[Message]) -> None:
        """Allow every request."""

    def admit_reply(self, client: Client, size_bytes: int) -> bool:
        """Simulated streams have unlimited buffers."""
        return True

    def unsubscribe(self, client: Client) -> None:
        """There is no subscription to end."""

    def follow_changes(self) -> None:
        """The world runs the feed."""

    def readable(self, client: Client, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Allow every key."""
        return keys

    def may_push(self, client: Client) -> bool:
        """Simulated streams have unlimited buffers."""
        return True


@attrs.define(eq=False, repr=False)
class RedisListener:
    """The Redis connections of one process."""

    host: OpenHost
    connections: Connections
    recorder: Recorder
    random: Random
    wake: Callable[[], None]
    """Asks for a turn."""
    failed: Callable[[BaseException], None]
    read_directly: Callable[[int, Message], Message | None]
    shared: Shared = attrs.field(init=False)
    by_number: dict[int, "RedisConnection"] = attrs.field(factory=dict)
    _ready: dict["RedisConnection", None] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        """Prepare what the sessions share."""
        self.shared = Shared(cast("Host", self.host), self.random, FRAME_LIMIT_BYTES, FRAME_LIMIT_BYTES)

    def adopt(self, end: End, is_cluster: bool = False) -> None:
        """Begin a session on a stream."""
        connection = self.connections.adopt_dialect(end, self.shared.pins.policy(is_cluster=is_cluster))
        client = Client(self.shared, connection.number, "simulated", is_authenticated=True)
        session = Session(client, self.random.randbytes(10))
        self.by_number[connection.number] = RedisConnection(self, connection, session, is_cluster)

    def call_soon(self, connection: "RedisConnection") -> None:
        """Advance a session in the next turn."""
        self._ready[connection] = None
        self.wake()

    def resume(self) -> None:
        """Advance the sessions that are ready."""
        ready, self._ready = self._ready, {}
        for each in ready:
            each.resume()

    def busy(self) -> int:
        """Return how many sessions have not answered every command."""
        return sum(not each.session.is_idle for each in self.by_number.values())


@attrs.define(eq=False, repr=False)
class RedisConnection:
    """The `Dialect` of one Redis client."""

    owner: RedisListener
    connection: Connection
    session: Session
    is_reset_at_close: bool = False
    """It ends as soon as its client hangs up, as a socket does to which a reply is then sent."""
    _finish_by_s: float | None = None
    """None until the client hangs up."""
    _timer_s: float = math.inf
    _gets: set[int] = attrs.field(factory=set)
    """The ids of the gets that have no answer yet."""
    _uncounted: set[int] = attrs.field(factory=set)
    """The same for gets that only serve a command, which nodes must not count."""

    def __attrs_post_init__(self) -> None:
        """Attach to the connection."""
        self.connection.dialect = self
        self.connection.ended = self._end
        self.session.notify = lambda: self.owner.call_soon(self)
        self.session.direct.read = self._read_directly

    def feed(self, data: bytes | None) -> None:
        """Take bytes from the client. None means that it has hung up."""
        with self._guarded():
            if data is not None:
                self.session.receive(data, self._now_s)
            elif self.is_reset_at_close:
                self._finish_by_s = self._now_s
            elif self.owner.random.random() < _FAILED_SHARE:
                self._finish_by_s = self._now_s + _FINISH_S
                self._call_at(self._finish_by_s)
            else:
                self._finish_by_s = math.inf
            self._offer()
            self._flush()

    def reply(self, replies: list[Message]) -> None:
        """Translate and send native replies."""
        self._count_answers(replies)
        with self._guarded():
            self.session.answer(replies)
            if not self.session.is_plain:
                self.session.advance(self._now_s)
            self._flush()
        if self.session.requests:
            self.owner.call_soon(self)

    def delayed(self, requests: list[Message], now_s: float) -> None:
        """Renew the pins of writes, which began when their commands were parsed."""
        pins = self.owner.shared.pins
        pins.now_s = now_s
        for request in requests:
            pins.note(list(request))

    def resume(self) -> None:
        """Advance the session."""
        if self._is_open:
            with self._guarded():
                self.session.advance(self._now_s)
                self._flush()
                self._offer()

    @property
    def _now_s(self) -> float:
        return self.owner.connections.heap.now_s

    @property
    def _is_open(self) -> bool:
        return self.connection.number in self.owner.by_number

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self.owner.failed(error)

    def _offer(self) -> None:
        """Hand the session's requests to the next turn."""
        requests, self.session.requests = self.session.requests, []
        if requests and self._is_open:
            flags_by_id = {request[1]: field_of(request, "flags") or 0 for request in requests if request[0] == GET}
            gets = {rid for rid, flags in flags_by_id.items() if not flags & FLAG_UNCOUNTED}
            self._uncounted.update(flags_by_id.keys() - gets)
            self._gets.update(gets)
            self.owner.recorder.reads_unheard += len(gets) + sum(map(reads_collection, requests))
            self.owner.connections.received.append((self.connection.number, requests))

    def _read_directly(self, request: Message) -> Message | None:
        reply = self.owner.read_directly(self.connection.number, request)
        if reply is not None and reply[0] == HITS:  # it has no reasons for its misses
            self.owner.recorder.reads_unheard += reply[2].count(HIT_MISSED)
        elif reply is not None:
            self._count_answers([reply])
        return reply

    def _count_answers(self, replies: list[Message]) -> None:
        """I20 compares the misses that nodes count with those that their clients hear of."""
        recorder = self.owner.recorder
        for reply in replies:
            if reply[0] in (VALUE, MISS) and reply[1] in self._gets:
                recorder.reads_unheard -= 1
            if reply[0] == MISS and reply[1] not in self._uncounted:
                recorder.misses_heard[reply[2]] += 1
            self._gets.discard(reply[1])
            if reply[0] in (VALUE, MISS):
                self._uncounted.discard(reply[1])

    def _flush(self) -> None:
        """Send the session's output, and bring the connection in line with its state."""
        session, connections = self.session, self.owner.connections
        if data := session.take_output():
            connections.network.send(self.connection.end, data)
        if session.due_s != self._timer_s:
            self._timer_s = session.due_s
            self._call_at(session.due_s)
        has_finished = self._finish_by_s is not None and (
            session.is_idle or session.is_blocked or self._now_s >= self._finish_by_s
        )
        if has_finished or session.client.is_closing:
            connections.close(self.connection)

    def _call_at(self, due_s: float) -> None:
        if due_s < math.inf:
            self.owner.connections.heap.at(due_s, self.owner.call_soon, self)

    def _end(self) -> None:
        del self.owner.by_number[self.connection.number]
        with self._guarded():
            self.session.close()
