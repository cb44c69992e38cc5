"""One HTTP connection in the data loop. It serves one request at a time; pipelined ones wait unparsed.

A common request takes a *shortcut* (``shortcuts``): one native request, whose usual reply is rendered directly. Any
other runs as a generator of *steps* (``steps``), each of which yields what it waits for. The state names that wait:

=========== ======================================= ==================================================================
State       Waits for                               Leads to
=========== ======================================= ==================================================================
IDLE        A request, and empty output             REPLIES or SHORT_BODY for a shortcut, or else the first step.
                                                    SENDING for input that cannot be parsed.
SHORT_BODY  The body of a possible shortcut, which  REPLIES. The first step if the body is a second late, or the
            many clients send after the head        request takes no shortcut after all.
REPLIES     The node's replies to native requests   IDLE after a shortcut's usual reply, or else the next step.
BODY        The request's body                      The next step, with an error if the body is late or too large.
                                                    SENDING if it is malformed or cut short.
SKIM        The end of a body that is too large     The next step, also if a piece is a second late.
TURN        The next turn of the data loop          The next step.
ROOM        Buffer memory                           The next step.
TASK        The result of a Trio task               The next step.
SKIP        The end of an unwanted body, so that    SENDING, also if the body is a second late.
            the connection can be used again
SENDING     The socket, to take the next piece      IDLE.
STREAMING   The end of the task that writes a       IDLE, or SENDING if the task fails before it has sent the head.
            stream
=========== ======================================= ==================================================================

A step leads to REPLIES, BODY, SKIM, TURN, ROOM or TASK. The last one gives the response, and leads to SKIP, SENDING
or STREAMING. The connection can close in any state.
"""

import enum
import traceback
from collections import deque
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Any, Final, Protocol

import trio

from dynacache import fast_paths
from dynacache.admission.core import SMALL_BYTES
from dynacache.client.calls import Call
from dynacache.coordinator.request.key_order import size_of
from dynacache.entropy import monotonic_now
from dynacache.errors import AuthenticationFailed, DynacacheError, Overloaded, TlsFailed, UncertainError
from dynacache.events import Message, Note
from dynacache.gateway.http.access import withdrawn
from dynacache.gateway.http.api.channels import failure_event
from dynacache.gateway.http.app import respond
from dynacache.gateway.http.endpoints import Gateway
from dynacache.gateway.http.messages import Request, Response, bare_response, pieces_of
from dynacache.gateway.http.parser import HEAD_LIMIT_BYTES, SLICE_BYTES, Parser
from dynacache.gateway.http.problems import BodyTooLarge, Problem, drop_frames, problem_of
from dynacache.gateway.http.shortcuts import Started, usual_response
from dynacache.gateway.http.steps import Room, Skim, Steps
from dynacache.security.tls.session import HANDSHAKE_BYTE
from dynacache.server.connections import Connection
from dynacache.server.tls_stream import HANDSHAKE_LIMIT_BYTES
from dynacache.wire.messages import MISS
from dynacache.wire.requests import only_reads


class _State(enum.Enum):
    """What a connection waits for. See the table above."""

    IDLE = enum.auto()
    SHORT_BODY = enum.auto()
    REPLIES = enum.auto()
    BODY = enum.auto()
    SKIM = enum.auto()
    TURN = enum.auto()
    ROOM = enum.auto()
    TASK = enum.auto()
    SKIP = enum.auto()
    SENDING = enum.auto()
    STREAMING = enum.auto()


_IDLE: Final = _State.IDLE
_REPLIES: Final = _State.REPLIES
"""Every shortcut passes through these two, and a global is faster to read than an enum member."""
_READING: Final = (_State.BODY, _State.SKIM, _State.SKIP)

_TURN_BYTES: Final = 64 * 1024
"""The most that a connection parses or renders in one turn."""
_SKIP_S: Final = 1.0
_STRANGER_FREE_BYTES: Final = 8 * 1024
"""Enough for a TLS handshake and a head. A client that sends more before its credential counts as a stranger."""


class Owner(Protocol):
    """What connections share."""

    gateway: Gateway

    def date(self, now_s: float) -> bytes:
        """Return the line of the ``Date`` header."""

    def call_soon(self, connection: "HttpConnection") -> None:
        """Resume a connection in a later turn."""

    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        """Start a task."""

    def add_stranger(self, connection: "HttpConnection") -> None:
        """Count a connection that has sent much without a credential."""

    def take_slot(self, connection: "HttpConnection") -> Overloaded | None:
        """Give an authenticated connection a slot, or return why there is none."""

    def forget(self, connection: "HttpConnection") -> None:
        """Drop a connection that has ended."""


class HttpConnection:
    """The `Dialect` of one HTTP client."""

    def __init__(self, owner: Owner, connection: Connection) -> None:
        self.connection = connection
        self.shortcuts = owner.gateway.shortcuts
        self.date = owner.date
        self._owner = owner
        self._gateway = owner.gateway
        self._server = server = owner.gateway.server
        self._loop = server.loop
        self._transport = server.loop.transport
        self._admission = server.loop.admission
        self._parser = Parser()
        self._unread: deque[bytes] = deque()
        self._received_bytes = 0
        """Counted only for `_screen`."""
        self._is_screened = True
        """It uses TLS, or has no slot yet."""
        self._has_slot = False
        self._takes_shortcuts = fast_paths.enabled
        self._is_retiring = False
        """It closes once it has answered the requests that it has read, or else the next one."""
        self._has_hung_up = False
        self._is_last = False
        """No further request is served."""
        self._state = _IDLE
        self._progress = 0
        """Grows with every request and every piece of output, which each get their own time limit."""
        self._seen: tuple[int, _State, bool] = 0, _IDLE, True
        """The progress, state and `_awaits_request` that `overdue` last saw. A change restarts the time limit."""
        self._seen_s = connection.opened_s
        self._last_id = 0
        """The id of the latest native request."""

        self._request: Request | None = None
        self.started: Started | None = None
        """The current request, if it has taken a shortcut."""
        self._started_s = 0.0
        self._steps: Steps[Response] | None = None
        self._body_limit_bytes = 0
        self._skim: Skim | None = None
        self._calls: dict[int, Call[Any]] = {}
        """The unanswered calls of the current step, by id."""
        self._outgoing: list[Message] = []
        """Native requests that the data loop has not taken yet."""
        self._withheld: list[Message] = []
        """Replies that keep their buffer reservation while they are converted."""
        self._held_bytes = 0
        """The memory of the current request's replies and response."""
        self._wanted_bytes = 0
        """The memory that the current step waits for."""
        self._response: Response | None = None
        """The current response, until its head is sent."""
        self._pieces: Iterator[bytes] = iter(())
        self._scope: trio.CancelScope | None = None
        self._drained: trio.Event | None = None
        connection.dialect = self
        connection.feed = self._feed
        connection.ended = self._ended

    # Called by the data loop

    def _feed(self, data: bytes | memoryview) -> list[Message]:
        if self._is_screened:
            data = self._screen(data)
            if not self.connection.open:
                return []
        parser = self._parser
        connection = self.connection
        requests = parser.requests
        if self._state is not _IDLE or self._has_work() or len(data) > SLICE_BYTES:
            self._keep_unread(data)
        else:
            parser.feed(data)
            if len(requests) == 1 and not (parser.failure or connection.output_bytes):
                self._begin(requests.popleft(), connection.heard_s)
                if self.started is not None:
                    outgoing = self._outgoing
                    self._outgoing = []
                    return outgoing
                return self._settle()
        return self._advance(connection.heard_s)

    def reply(self, replies: list[Message]) -> None:
        """Take native replies."""
        connection = self.connection
        started = self.started
        if not connection.open:
            return
        if started is None:
            for reply in replies:
                if (call := self._calls.pop(reply[1], None)) is not None:
                    call.reply = reply
                    if not call.changes:
                        call.deadline_s += self._queued_s()
                    self._withheld.append(reply)
            if self._state is _REPLIES and not self._calls:
                self._step()
            elif self._state is _REPLIES:  # the others may be waiting for these reservations
                self._release()
            elif not replies:  # the compiled loop has left output
                self._admission.sent(connection, [], 0)
        else:
            reply = replies[-1]
            if reply[1] != self._last_id:  # a topology
                if len(replies) > 1:
                    self.reply(replies[:-1])
                return
            self.started = None
            if (data := usual_response(started, reply, self.date(self._started_s))) is None:
                self._fall_back(started, reply)
            else:
                self._transport.send(connection, data)
                self._gateway.responses[404 if reply[0] == MISS else 200] += 1
                self._state = _IDLE
                self._request = None
                if connection.output_bytes or connection.number in self._admission.flows:
                    self._admission.sent(connection, [reply], len(data))
        if self._outgoing or self._has_work():
            self._owner.call_soon(self)

    def resume(self, now_s: float) -> list[Message]:
        """Go on with the work, and return the native requests that may be served now."""
        connection = self.connection
        meter = self._loop.meter
        requests = self._advance(now_s)
        if meter is not None and requests:
            meter.arrived(connection.number, requests, now_s)
        return self._admission.offer(connection, requests, 0, now_s) if connection.open else []

    def delayed(self, requests: list[Message], now_s: float) -> None:
        """Do nothing, because no state of this connection expires while its requests wait."""

    def may_read(self) -> bool:
        """Return whether to read from the socket, and go on if the output has drained."""
        connection = self.connection
        if connection.closing_s is not None:
            return True
        if not connection.output_bytes:
            if self._drained is not None:
                self._drained.set()
                self._loop.share()
            if self._state is _State.SENDING or (self._state is _IDLE and self._has_work()):
                self._owner.call_soon(self)
        return not (self._has_hung_up or connection.paused or self._unread)

    def hang_up(self) -> None:
        """Finish the requests that have arrived. A second call means that the socket has failed."""
        is_endless = self._state is _State.STREAMING and self._request is not None and self._request.method != b"HEAD"
        if self.is_idle or self._has_hung_up or is_endless or not self.connection.open:
            self._transport.lose(self.connection)
        else:
            self._has_hung_up = True
            self._transport.watch(self.connection)
            self._owner.call_soon(self)

    def overdue(self, now_s: float) -> None:
        """Act if the client has kept the connection waiting for too long, or should move to another node."""
        node = self._server.node
        if node is not None and node.turn.state.is_drained:
            self.retire()
        connection = self.connection
        config = self._server.config
        state = self._state
        awaits_request = self._awaits_request()
        if self._seen != (self._progress, state, awaits_request) or connection.paused:
            self._seen = (self._progress, state, awaits_request)
            self._seen_s = now_s
        elif connection.output_bytes:
            self._seen_s = max(self._seen_s, connection.progress_s)
        limit_s = config.http.client_timeout_s
        if state in (_State.SKIP, _State.SKIM, _State.SHORT_BODY):
            limit_s = min(limit_s, _SKIP_S)
        elif self._server.access.tls is not None and not self._progress and self._is_shaking_hands():
            limit_s = config.network.hello_timeout_s
        elif awaits_request:
            limit_s = self._idle_limit_s()
        if now_s - self._seen_s <= limit_s:
            return
        if connection.output_bytes:
            self._transport.lose(connection)
        elif state is _IDLE:
            self.close()
        elif state is _State.SKIP:
            self._send_response()
        elif state is _State.SKIM:
            self._step()
            self._owner.call_soon(self)
        elif state is _State.SHORT_BODY:
            assert self._request is not None
            self._route(self._request)
            self._seen = (self._progress, self._state, False)  # its time limit keeps running
            self._owner.call_soon(self)
        elif state is _State.BODY:
            self._step(error=Problem(408, "RequestTimeout", f"the request body did not arrive within {limit_s:g} s"))

    def _awaits_request(self) -> bool:
        """Return whether everything has been answered, and no further request has begun."""
        is_unused = not self._progress and not self._parser.unproductive_bytes
        return self.is_idle and (is_unused or self._parser.is_between_requests)

    def _idle_limit_s(self) -> float:
        http = self._server.config.http
        capacity = self._transport.capacity
        if capacity.runs_short(capacity.http):
            return min(http.idle_timeout_s, http.client_timeout_s)
        return http.idle_timeout_s

    def refusal(self, error: DynacacheError) -> bytes:
        """Return the bytes that explain why the connection is being closed."""
        request = self._request
        if self._state is _State.SENDING:
            return b""
        if self._state is _State.STREAMING and self._response is None:
            return self._chunk(failure_event(error)) + self._chunk(b"")
        is_write = request is not None and request.method not in (b"GET", b"HEAD")
        may_have_applied = is_write and self._state not in (*_READING, _State.SHORT_BODY)
        if isinstance(error, TlsFailed) and self.connection.tls is None:
            problem = Problem(400, "TlsFailed", f"{error}; use https://")
        elif isinstance(error, AuthenticationFailed):
            problem = withdrawn(error)
        elif type(error) is UncertainError:
            problem = _internal_error(is_write=True)
        else:
            problem = Problem(504 if may_have_applied else 503, type(error).__name__, str(error))
        problem.document["may_have_applied"] = may_have_applied
        response = problem.response()
        response.headers["connection"] = "close"
        return b"".join([response.head(), b"\r\n", *pieces_of(response.parts)])

    def awaited(self) -> list[int]:
        """Return the ids of the native requests whose replies it waits for."""
        rids = list(self._calls) if self.started is None else [self._last_id]
        return [] if self._outgoing else rids

    def _ended(self, _: DynacacheError | None) -> None:
        self._owner.forget(self)
        if self._scope is not None:
            self._scope.cancel()
        self._finish()
        self._unread.clear()
        self._parser.close()

    # Called by the compiled loop

    @property
    def awaits_body(self) -> bool:
        """Whether all that is missing is more of the body of a request that may take a shortcut."""
        return self._state is _State.SHORT_BODY and not self._parser.is_between_requests and not self._has_work()

    def is_plain(self) -> bool:
        """Return whether the next input belongs to a request that may take a shortcut, and overtakes nothing."""
        is_between_requests = self._state is _IDLE and self._parser.is_between_requests and not self._has_work()
        if not (is_between_requests or self.awaits_body):
            return False
        tls = self.connection.tls
        return self._takes_shortcuts and (tls is None or not self._server.access.withdrawal(None, tls))

    def count_hits(self, count: int) -> None:
        """Count requests that the loop has answered."""
        self._progress += count
        self._gateway.responses[200] += count

    def start_shortcut(self, data: bytes, now_s: float) -> Message | None:
        """Take input, and return its native request if it is one request that takes a shortcut.

        Otherwise a turn must go on with it, by feeding no further bytes, unless the connection `awaits_body`.
        """
        if len(data) > SLICE_BYTES or not self.is_plain():
            self._keep_unread(data)
            return None
        parser = self._parser
        parser.feed(data)
        unanswered = [*parser.requests] if self._request is None else [self._request, *parser.requests]
        if len(unanswered) != 1 or parser.failure or not unanswered[0].keeps_alive:
            return None
        (request,) = unanswered
        if parser.is_between_requests and (started := self.shortcuts.start(request)):
            parser.requests.clear()
            return self.await_reply(request, started, now_s)
        if self._request is None and self._may_await_body(request):
            self._await_body(parser.requests.pop())
        return None

    def leave_to_turn(self, message: Message) -> None:
        """Take back the request of `start_shortcut`. A turn must then go on in the same way."""
        self._outgoing.append(message)

    def finish_directly(self, reply: Message, response: bytes | None = None) -> bytes | None:
        """End the request that has taken a shortcut, and return the response for the loop to send.

        Return None, with nothing done, if the reply is unusual or other work waits for it.
        """
        if self.started is None or reply[1] != self._last_id or self._has_work():
            return None
        response = response or usual_response(self.started, reply, self.date(self._started_s))
        if response is not None:
            self._gateway.responses[404 if reply[0] == MISS else 200] += 1
            self._state = _IDLE
            self._request = self.started = None
        return response

    # Called by the listener

    @property
    def is_idle(self) -> bool:
        """Whether everything that was read has been answered."""
        return self._state is _IDLE and not (self._has_work() or self.connection.output_bytes)

    def retire(self) -> None:
        """End the connection with ``Connection: close``. Closing it between requests would race with the next one."""
        self._is_retiring = True
        self._takes_shortcuts = False

    def close(self) -> None:
        """Close the connection. Input is still discarded for a while, because a reset could destroy the output."""
        connection = self.connection
        self._transport.close(connection)
        if connection.number in self._transport.by_number:
            self._transport.watch(connection)

    # Input

    def _screen(self, data: bytes | memoryview) -> bytes | memoryview:
        """Decrypt, and apply the limits of a client that has not authenticated."""
        connection = self.connection
        tls = self._server.access.tls
        if not self._received_bytes and tls is not None:
            if data[0] == HANDSHAKE_BYTE:
                connection.tls = tls.accept()
            elif tls.is_required:
                raise TlsFailed("this node requires TLS")
        self._received_bytes += len(data)
        if (session := connection.tls) is not None:
            data = session.decrypt(data)
            if session.has_output:
                self._transport.send(connection, b"")
            if not session.is_established and self._received_bytes > HANDSHAKE_LIMIT_BYTES:
                raise TlsFailed(f"TLS: no handshake within {HANDSHAKE_LIMIT_BYTES} bytes")
            self._takes_shortcuts = self._takes_shortcuts and not self._server.access.withdrawal(None, session)
        if not self._has_slot and self._gateway.secrets:
            if self._received_bytes > self._server.config.http.body_limit_bytes + 2 * HEAD_LIMIT_BYTES:
                self._transport.lose(connection)
            elif self._received_bytes > _STRANGER_FREE_BYTES and self._state is _IDLE and connection.open:
                self._owner.add_stranger(self)
        elif self._has_slot and session is None:
            self._is_screened = False
        return data

    def _keep_unread(self, data: bytes | memoryview) -> None:
        self._unread += [bytes(data[at : at + SLICE_BYTES]) for at in range(0, len(data), SLICE_BYTES)]

    def _is_shaking_hands(self) -> bool:
        tls = self.connection.tls
        return not self._received_bytes or (tls is not None and not tls.is_established)

    def _has_work(self) -> bool:
        return bool(self._unread or self._parser.requests or self._parser.failure or self._is_last or self._has_hung_up)

    def _advance(self, now_s: float) -> list[Message]:
        """Do one turn's share of the work, and return the native requests."""
        parser = self._parser
        connection = self.connection
        if not connection.open:
            return []
        if self._state in _READING:
            self._read_body()
        elif self._state is _State.SHORT_BODY:
            self._read_short_body(now_s)
        elif self._state is _State.TURN:
            self._step()
        elif self._state is _State.ROOM:
            self._take_room()
        elif self._state is _State.SENDING:
            self._send_pieces(b"")
        elif self._state is _IDLE and not connection.output_bytes:
            if self._unread and not (parser.requests or parser.failure or self._is_last):
                parser.feed(self._unread.popleft())
            if self._is_last:
                self.close()
            elif parser.requests:
                self._begin(parser.requests.popleft(), now_s)
            elif parser.has_bad_url:
                detail = "the URL is not valid; percent-encode characters outside ASCII, as in /cache/caf%C3%A9"
                self._respond(Problem(400, "InvalidRequest", detail).response())
            elif parser.failure:
                self._respond(bare_response(parser.failure))
            elif self._has_hung_up and not self._unread:
                self.close()
        return self._settle()

    def _settle(self) -> list[Message]:
        """Tell the loop and admission control what the connection holds and waits for."""
        connection = self.connection
        request = self._request
        state = self._state
        if not connection.open:
            return []
        outgoing = self._outgoing
        self._outgoing = []
        connection.reader.pending_bytes = (
            len(request.body) if request is not None and state in (_State.BODY, _State.TURN) else 0
        )
        if self._unread and state in _READING:
            self._owner.call_soon(self)
        self._transport.watch(connection)
        return outgoing

    def _may_await_body(self, request: Request) -> bool:
        is_trusted = self._has_slot and self._takes_shortcuts
        is_missing = not (request.is_complete or self._parser.failure or self._unread or self._has_hung_up)
        return is_trusted and is_missing and request.keeps_alive and self.shortcuts.may_start(request)

    def _await_body(self, request: Request) -> None:
        self._request = request
        self._progress += 1
        self._state = _State.SHORT_BODY

    def _read_short_body(self, now_s: float) -> None:
        request = self._request
        assert request is not None
        if self._unread and not (request.is_complete or self._parser.failure):
            self._parser.feed(self._unread.popleft())
        if request.is_complete or self._has_work():
            self._begin(request, now_s)

    def _read_body(self) -> None:
        parser = self._parser
        request = self._request
        assert request is not None
        for _ in range(_TURN_BYTES // SLICE_BYTES):
            if self._unread and not (request.is_complete or parser.failure):
                parser.feed(self._unread.popleft())
        size_bytes = max(request.length, len(request.body))
        is_broken = not request.is_complete and (parser.failure or (self._has_hung_up and not self._unread))
        if self._state is _State.SKIP:
            request.body.clear()
            if request.is_complete or is_broken:
                self._send_response()
        elif self._state is _State.SKIM and not self._pass_body(request):
            self._step()
        elif self._state is _State.BODY and size_bytes > self._body_limit_bytes:
            self._step(error=BodyTooLarge(self._body_limit_bytes))
        elif is_broken:
            self._respond(bare_response(parser.failure or 400))
        elif request.is_complete:
            self._step()
        elif request.version == "1.1" and request.headers.pop("expect", "").lower() == "100-continue":
            self._transport.send(self.connection, b"HTTP/1.1 100 Continue\r\n\r\n")

    def _pass_body(self, request: Request) -> bool:
        """Give what has arrived to the current `Skim`, and return whether to go on."""
        assert self._skim is not None
        piece = bytes(request.body)
        request.body.clear()
        self._progress += bool(piece)
        return self._skim.take(piece) and not (self._parser.failure or (self._has_hung_up and not self._unread))

    # Running a request

    def _begin(self, request: Request, now_s: float) -> None:
        if request.is_complete and request.keeps_alive and self._takes_shortcuts:
            started = self.shortcuts.start(request)
            if started is not None and (self._has_slot or self._take_slot() is None):
                self._outgoing.append(self.await_reply(request, started, now_s))
                return
        if self._state is _IDLE and self._may_await_body(request):
            self._await_body(request)
        else:
            self._route(request)

    def _route(self, request: Request) -> None:
        """Begin a request in the general path."""
        self._request = request
        self._progress += 1
        request.read_head()
        self._steps = respond(self._gateway, request, self.connection, self._take_slot)
        self._step()

    def await_reply(self, request: Request, started: Started, now_s: float) -> Message:
        """Begin a request that takes a shortcut, and return its native request, which now has an id."""
        self._request = request
        self._progress += 1
        _, _, message = started
        message[1] = self._last_id = self._last_id + 1
        self.started = started
        self._started_s = now_s
        self._state = _REPLIES
        return message

    def _take_slot(self) -> Overloaded | None:
        refusal = None if self._has_slot else self._owner.take_slot(self)
        if refusal is None:
            self._has_slot = True
            self.connection.http = self
        return refusal

    def _fall_back(self, started: Started, reply: Message) -> None:
        request = self._request
        assert request is not None
        shortcut, key, message = started
        request.read_head()
        self._withheld.append(reply)
        sent_s = self._started_s
        if only_reads(message):
            sent_s += self._queued_s()
        self._steps = shortcut.fall_back(request, key, message, reply, sent_s)
        self._step()

    def _queued_s(self) -> float:
        """Return how long the native requests waited for buffer memory. A read keeps that time for its retries."""
        return max(0.0, self.connection.admitted_s - self._started_s)

    def _step(self, result: Any = None, error: Exception | None = None) -> None:
        """Run the request's steps until they wait or end."""
        steps = self._steps
        request = self._request
        assert steps is not None
        assert request is not None
        try:
            step = steps.send(result) if error is None else steps.throw(error)
        except StopIteration as stop:
            self._respond(stop.value)
            return
        except Exception as failure:
            self._respond(self._problem_of(failure, request).response())
            return
        if step is None:
            self._state = _State.TURN
            self._owner.call_soon(self)
            return
        self._release()
        if isinstance(step, int):
            self._state = _State.BODY
            self._body_limit_bytes = step
            self._read_body()
        elif isinstance(step, Skim):
            self._state = _State.SKIM
            self._skim = step
            self._read_body()
        elif isinstance(step, list):
            self._submit(step)
        elif isinstance(step, Room):
            self._state = _State.ROOM
            self._wanted_bytes = step.size_bytes
            self._take_room()
        else:
            self._state = _State.TASK
            self._spawn(step)

    def _problem_of(self, error: Exception, request: Request) -> Problem:
        if isinstance(error, Problem):
            problem = error
        elif isinstance(error, DynacacheError):
            problem = problem_of(error, is_write=request.is_write)
        else:
            self._log(error)
            problem = _internal_error(is_write=request.is_write)
        drop_frames(error)
        return problem

    def _log(self, error: Exception) -> None:
        if fields := self._transport.bugs.add(error, monotonic_now()):
            fields["traceback"] = "".join(traceback.format_exception(error))
            self._server.log.write(Note("http.failed", fields, "error"))

    def _submit(self, calls: list[Call[Any]]) -> None:
        self._state = _REPLIES
        self._started_s = monotonic_now()
        for call in calls:
            call.message[1] = self._last_id = self._last_id + 1
            self._calls[self._last_id] = call
            self._outgoing.append(call.message)

    def _release(self) -> None:
        """Replace what admission control has reserved for the replies so far by their real size."""
        connection = self.connection
        replies = self._withheld
        size_bytes = sum(map(size_of, replies))
        if replies:
            self._withheld = []
            self._hold(self._held_bytes + size_bytes)
        if connection.output_bytes or connection.number in self._admission.flows:
            self._admission.sent(connection, replies, size_bytes)

    def _hold(self, size_bytes: int) -> None:
        if size_bytes > SMALL_BYTES or self._held_bytes > SMALL_BYTES:
            self._admission.hold(self.connection, size_bytes)
        self._held_bytes = size_bytes

    def _take_room(self) -> None:
        total_bytes = self._held_bytes + self._wanted_bytes
        wake = partial(self._owner.call_soon, self)
        if total_bytes <= SMALL_BYTES or self._admission.admit_reply(self.connection, self._wanted_bytes, wake):
            self._hold(total_bytes)
            self._step()

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        self._scope = scope = trio.CancelScope()
        self._owner.spawn(self._run_task(work, scope))

    async def _run_task(self, work: Coroutine[Any, Any, Any], scope: trio.CancelScope) -> None:
        result = None
        error = None
        try:
            with scope:
                try:
                    result = await work
                except Exception as failure:
                    error = failure
        except ExceptionGroup as bugs:  # they were grouped with the cancellation, which the scope has now taken out
            self._transport.abort(self.connection, bugs)
        if self.connection.open:
            self._transport.attempt(self.connection, self._task_done, result, error)
        drop_frames(error)

    def _task_done(self, result: Any, error: Exception | None) -> None:
        self._scope = None
        if self._state is _State.TASK:
            self._step(result, error)
        else:
            self._end_stream(error)
        self._owner.call_soon(self)
        self._loop.wake()

    # Output

    def _respond(self, response: Response) -> None:
        request = self._request
        self._steps = None
        self._response = response
        if request is None or (not request.is_complete and (self._parser.failure or self._has_hung_up)):
            self._send_response()
        elif not request.is_complete and "expect" not in request.headers and response.status not in (408, 413):
            self._state = _State.SKIP
        elif response.stream is not None:
            self._state = _State.STREAMING
            self._spawn(response.stream(self._write))
        else:
            self._release()
            self._hold(max(self._held_bytes, response.size_bytes))
            self._send_response()

    def _head(self) -> bytes:
        """Return the head of the response, and decide whether it is the connection's last."""
        request = self._request
        response = self._response
        self._response = None
        assert response is not None
        if request is None or not (request.keeps_alive and request.is_complete) or "connection" in response.headers:
            self._is_last = True
        if self._is_retiring and not self._has_work():
            self._is_last = True
        if self._is_last:
            response.headers["connection"] = "close"
        if response.stream is not None and request is not None and request.version == "1.1":
            response.headers["transfer-encoding"] = "chunked"
        self._gateway.responses[response.status] += 1
        return b"%b%b\r\n" % (response.head(), self.date(monotonic_now()))

    def _send_response(self) -> None:
        request = self._request
        response = self._response
        assert response is not None
        self._pieces = pieces_of(() if request is not None and request.method == b"HEAD" else response.parts)
        self._state = _State.SENDING
        self._send_pieces(self._head())

    def _send_pieces(self, head: bytes) -> None:
        connection = self.connection
        if connection.output_bytes and not head:
            return
        pieces = [head]
        size_bytes = 0
        try:
            for piece in self._pieces:
                pieces.append(piece)
                size_bytes += len(piece)
                if size_bytes >= _TURN_BYTES:
                    break
        except Exception as error:
            self._log(error)
            self._transport.lose(connection)
            return
        self._progress += 1
        self._transport.send(connection, b"".join(pieces))
        self._release()
        if size_bytes < _TURN_BYTES:
            self._finish()
        if connection.open and (self._state is _State.SENDING or self._has_work() or connection.reader.pending_bytes):
            self._owner.call_soon(self)

    def _finish(self) -> None:
        """Let go of the current request."""
        if self._request is not None:
            self._hold(0)
            self._request.body = bytearray()
        self._state = _IDLE
        self._request = self._steps = self._skim = self.started = None
        self._pieces = iter(())

    def _chunk(self, data: bytes) -> bytes:
        request = self._request
        if request is None or request.method == b"HEAD":
            return b""
        return b"%x\r\n%b\r\n" % (len(data), data) if request.version == "1.1" else data

    async def _write(self, data: bytes) -> None:
        """Send a part of a stream, and wait until the socket has taken it."""
        connection = self.connection
        self._progress += 1
        self._transport.send(connection, (b"" if self._response is None else self._head()) + self._chunk(data))
        self._loop.share()
        await trio.lowlevel.checkpoint()
        while connection.output_bytes:
            self._drained = drained = trio.Event()
            await drained.wait()
        self._drained = None

    def _end_stream(self, error: Exception | None) -> None:
        request = self._request
        assert request is not None
        if error is not None:
            problem = self._problem_of(error, request)
            if self._response is not None:
                self._respond(problem.response())
                return
            self._is_last = True
        self._transport.send(self.connection, self._chunk(b""))
        self._finish()


def _internal_error(*, is_write: bool) -> Problem:
    return Problem(500, "InternalError", "see the node's log", may_have_applied=is_write)
