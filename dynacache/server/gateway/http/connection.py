"""One HTTP connection in the data loop. It serves one request at a time; pipelined ones wait unparsed.

A common request takes a *shortcut* (``shortcuts``): one native request, whose usual reply is rendered directly. This
module has the input, the time limits and that path. Any other request, or unusual reply, goes to ``step_runner``.
``conversation`` has the states that the two share.
"""

from collections.abc import Coroutine
from functools import partial
from typing import Any, Final, Protocol

from dynacache.common import fast_paths
from dynacache.common.tls.session import HANDSHAKE_BYTE
from dynacache.common.wire.messages import MISS
from dynacache.core.events import Message
from dynacache.core.observability.slow_log import Sender
from dynacache.errors import DynacacheError, Overloaded, TlsFailed
from dynacache.server.connections import Connection
from dynacache.server.gateway.http.conversation import READING, Conversation, State
from dynacache.server.gateway.http.endpoints import Gateway
from dynacache.server.gateway.http.messages import Request, bare_response
from dynacache.server.gateway.http.parser import HEAD_LIMIT_BYTES, SLICE_BYTES
from dynacache.server.gateway.http.problems import Problem
from dynacache.server.gateway.http.shortcuts import Started, usual_response
from dynacache.server.gateway.http.step_runner import StepRunner
from dynacache.server.tls_stream import HANDSHAKE_LIMIT_BYTES

_IDLE: Final = State.IDLE
_REPLIES: Final = State.REPLIES
"""Every shortcut passes through these two, and a global is faster to read than an enum member."""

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
        self._conversation = Conversation()
        wake = partial(owner.call_soon, self)
        self._runner = StepRunner(
            owner.gateway, connection, self._conversation, date=owner.date, wake=wake, start_task=owner.spawn
        )
        self._received_bytes = 0
        """Counted only for `_screen`."""
        self._is_screened = True
        """It uses TLS, or has no slot yet."""
        self._has_slot = False
        self._takes_shortcuts = fast_paths.enabled
        self.started: Started | None = None
        """The current request, if it has taken a shortcut."""
        self._seen: tuple[int, State, bool] = 0, _IDLE, True
        """The progress, state and `_awaits_request` that `overdue` last saw. A change restarts the time limit."""
        self._seen_s = connection.opened_s
        connection.dialect = self
        connection.feed = self._feed
        connection.ended = self._ended

    # Called by the data loop

    def _feed(self, data: bytes | memoryview) -> list[Message]:
        conversation = self._conversation
        if self._is_screened:
            data = self._screen(data)
            if not self.connection.open:
                return []
        parser = conversation.parser
        connection = self.connection
        requests = parser.requests
        if conversation.state is not _IDLE or conversation.has_work() or len(data) > SLICE_BYTES:
            conversation.keep_unread(data)
        else:
            parser.feed(data)
            if len(requests) == 1 and not (parser.failure or connection.output_bytes):
                self._begin(requests.popleft(), connection.heard_s)
                if self.started is not None:
                    outgoing = conversation.outgoing
                    conversation.outgoing = []
                    return outgoing
                return self._settle()
        return self._advance(connection.heard_s)

    def reply(self, replies: list[Message]) -> None:
        """Take native replies."""
        conversation = self._conversation
        connection = self.connection
        started = self.started
        if not connection.open:
            return
        if started is None:
            self._runner.take_replies(replies)
        else:
            reply = replies[-1]
            if reply[1] != conversation.last_id:  # a topology
                if len(replies) > 1:
                    self.reply(replies[:-1])
                return
            self.started = None
            if (data := usual_response(started, reply, self.date(conversation.started_s))) is None:
                self._runner.fall_back(started, reply)
            else:
                self._transport.send(connection, data)
                self._gateway.responses[404 if reply[0] == MISS else 200] += 1
                conversation.state = _IDLE
                conversation.request = None
                if connection.output_bytes or connection.number in self._admission.flows:
                    self._admission.sent(connection, [reply], len(data))
        if conversation.outgoing or conversation.has_work():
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

    def command_name(self, rid: int) -> None:
        """Leave it to the operation."""

    def slow_sender(self, native: Sender, rid: int) -> Sender | None:
        """Return how the slow log names this client."""
        return native._replace(protocol="http")

    def may_read(self) -> bool:
        """Return whether to read from the socket, and go on if the output has drained."""
        conversation = self._conversation
        connection = self.connection
        if connection.closing_s is not None:
            return True
        if not connection.output_bytes:
            self._runner.output_drained()
            if conversation.state is State.SENDING or (conversation.state is _IDLE and conversation.has_work()):
                self._owner.call_soon(self)
        return not (conversation.has_hung_up or connection.paused or conversation.unread)

    def hang_up(self) -> None:
        """Finish the requests that have arrived. A second call means that the socket has failed."""
        conversation = self._conversation
        request = conversation.request
        is_endless = conversation.state is State.STREAMING and request is not None and request.method != b"HEAD"
        if self.is_idle or conversation.has_hung_up or is_endless or not self.connection.open:
            self._transport.lose(self.connection)
        else:
            conversation.has_hung_up = True
            self._transport.watch(self.connection)
            self._owner.call_soon(self)

    def overdue(self, now_s: float) -> None:
        """Act if the client has kept the connection waiting for too long, or should move to another node."""
        conversation = self._conversation
        node = self._server.node
        if node is not None and node.turn.state.is_drained:
            self.retire()
        connection = self.connection
        config = self._server.config
        state = conversation.state
        awaits_request = self._awaits_request()
        if self._seen != (conversation.progress, state, awaits_request) or connection.paused:
            self._seen = (conversation.progress, state, awaits_request)
            self._seen_s = now_s
        elif connection.output_bytes:
            self._seen_s = max(self._seen_s, connection.progress_s)
        limit_s = config.http.client_timeout_s
        if state in (State.SKIP, State.SKIM, State.SHORT_BODY):
            limit_s = min(limit_s, _SKIP_S)
        elif self._server.access.tls is not None and not conversation.progress and self._is_shaking_hands():
            limit_s = config.network.hello_timeout_s
        elif awaits_request:
            limit_s = self._idle_limit_s()
        if now_s - self._seen_s <= limit_s:
            return
        if connection.output_bytes:
            self._transport.lose(connection)
        elif state is _IDLE:
            self.close()
        elif state is State.SHORT_BODY:
            assert conversation.request is not None
            self._runner.route(conversation.request, self._take_slot)
            self._seen = (conversation.progress, conversation.state, False)  # its time limit keeps running
            self._owner.call_soon(self)
        else:
            self._runner.time_out(limit_s)

    def _awaits_request(self) -> bool:
        """Return whether everything has been answered, and no further request has begun."""
        conversation = self._conversation
        is_unused = not conversation.progress and not conversation.parser.unproductive_bytes
        return self.is_idle and (is_unused or conversation.parser.is_between_requests)

    def _idle_limit_s(self) -> float:
        http = self._server.config.http
        capacity = self._transport.capacity
        if capacity.runs_short(capacity.http):
            return min(http.idle_timeout_s, http.client_timeout_s)
        return http.idle_timeout_s

    def refusal(self, error: DynacacheError) -> bytes:
        """Return the bytes that explain why the connection is being closed."""
        return self._runner.refusal(error)

    def awaited(self) -> list[int]:
        """Return the ids of the native requests whose replies it waits for."""
        rids = self._runner.awaited() if self.started is None else [self._conversation.last_id]
        return [] if self._conversation.outgoing else rids

    def _ended(self, _: DynacacheError | None) -> None:
        self._owner.forget(self)
        self._runner.close()
        self.started = None
        self._conversation.unread.clear()
        self._conversation.parser.close()

    # Called by the compiled loop

    @property
    def awaits_body(self) -> bool:
        """Whether all that is missing is more of the body of a request that may take a shortcut."""
        conversation = self._conversation
        return (
            conversation.state is State.SHORT_BODY
            and not conversation.parser.is_between_requests
            and not conversation.has_work()
        )

    def is_plain(self) -> bool:
        """Return whether the next input belongs to a request that may take a shortcut, and overtakes nothing."""
        conversation = self._conversation
        is_between_requests = (
            conversation.state is _IDLE and conversation.parser.is_between_requests and not conversation.has_work()
        )
        if not (is_between_requests or self.awaits_body):
            return False
        tls = self.connection.tls
        return self._takes_shortcuts and (tls is None or not self._server.access.withdrawal(None, tls))

    def count_hits(self, count: int) -> None:
        """Count requests that the loop has answered."""
        self._conversation.progress += count
        self._gateway.responses[200] += count

    def start_shortcut(self, data: bytes, now_s: float) -> Message | None:
        """Take input, and return its native request if it is one request that takes a shortcut.

        Otherwise a turn must go on with it, by feeding no further bytes, unless the connection `awaits_body`.
        """
        conversation = self._conversation
        if len(data) > SLICE_BYTES or not self.is_plain():
            conversation.keep_unread(data)
            return None
        parser = conversation.parser
        parser.feed(data)
        unanswered = [*parser.requests] if conversation.request is None else [conversation.request, *parser.requests]
        if len(unanswered) != 1 or parser.failure or not unanswered[0].keeps_alive:
            return None
        (request,) = unanswered
        if parser.is_between_requests and (started := self.shortcuts.start(request)):
            parser.requests.clear()
            return self.await_reply(request, started, now_s)
        if conversation.request is None and self._may_await_body(request):
            self._await_body(parser.requests.pop())
        return None

    def leave_to_turn(self, message: Message) -> None:
        """Take back the request of `start_shortcut`. A turn must then go on in the same way."""
        self._conversation.outgoing.append(message)

    def finish_directly(self, reply: Message, response: bytes | None = None) -> bytes | None:
        """End the request that has taken a shortcut, and return the response for the loop to send.

        Return None, with nothing done, if the reply is unusual or other work waits for it.
        """
        conversation = self._conversation
        if self.started is None or reply[1] != conversation.last_id or conversation.has_work():
            return None
        response = response or usual_response(self.started, reply, self.date(conversation.started_s))
        if response is not None:
            self._gateway.responses[404 if reply[0] == MISS else 200] += 1
            conversation.state = _IDLE
            conversation.request = self.started = None
        return response

    # Called by the listener

    @property
    def is_idle(self) -> bool:
        """Whether everything that was read has been answered."""
        return self._conversation.state is _IDLE and not (self._conversation.has_work() or self.connection.output_bytes)

    def retire(self) -> None:
        """End the connection with ``Connection: close``. Closing it between requests would race with the next one."""
        self._conversation.is_retiring = True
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
            elif self._received_bytes > _STRANGER_FREE_BYTES and self._conversation.state is _IDLE and connection.open:
                self._owner.add_stranger(self)
        elif self._has_slot and session is None:
            self._is_screened = False
        return data

    def _is_shaking_hands(self) -> bool:
        tls = self.connection.tls
        return not self._received_bytes or (tls is not None and not tls.is_established)

    def _advance(self, now_s: float) -> list[Message]:
        """Do one turn's share of the work, and return the native requests."""
        conversation = self._conversation
        parser = conversation.parser
        connection = self.connection
        if not connection.open:
            return []
        if conversation.state is State.SHORT_BODY:
            self._read_short_body(now_s)
        elif conversation.state is not _IDLE:
            self._runner.advance()
        elif not connection.output_bytes:
            if conversation.unread and not (parser.requests or parser.failure or conversation.is_last):
                parser.feed(conversation.unread.popleft())
            if conversation.is_last:
                self.close()
            elif parser.requests:
                self._begin(parser.requests.popleft(), now_s)
            elif parser.has_bad_url:
                detail = "the URL is not valid; percent-encode characters outside ASCII, as in /cache/caf%C3%A9"
                self._runner.respond_with(Problem(400, "InvalidRequest", detail).response())
            elif parser.failure:
                self._runner.respond_with(bare_response(parser.failure))
            elif conversation.has_hung_up and not conversation.unread:
                self.close()
        return self._settle()

    def _settle(self) -> list[Message]:
        """Tell the loop and admission control what the connection holds and waits for."""
        conversation = self._conversation
        connection = self.connection
        request = conversation.request
        state = conversation.state
        if not connection.open:
            return []
        outgoing = conversation.outgoing
        conversation.outgoing = []
        connection.reader.pending_bytes = (
            len(request.body) if request is not None and state in (State.BODY, State.TURN) else 0
        )
        if conversation.unread and state in READING:
            self._owner.call_soon(self)
        self._transport.watch(connection)
        return outgoing

    # Beginning a request

    def _begin(self, request: Request, now_s: float) -> None:
        if request.is_complete and request.keeps_alive and self._takes_shortcuts:
            started = self.shortcuts.start(request)
            if started is not None and (self._has_slot or self._take_slot() is None):
                self._conversation.outgoing.append(self.await_reply(request, started, now_s))
                return
        if self._conversation.state is _IDLE and self._may_await_body(request):
            self._await_body(request)
        else:
            self._runner.route(request, self._take_slot)

    def await_reply(self, request: Request, started: Started, now_s: float) -> Message:
        """Begin a request that takes a shortcut, and return its native request, which now has an id."""
        conversation = self._conversation
        conversation.request = request
        conversation.progress += 1
        _, _, message = started
        message[1] = conversation.last_id = conversation.last_id + 1
        self.started = started
        conversation.started_s = now_s
        conversation.state = _REPLIES
        return message

    def _take_slot(self) -> Overloaded | None:
        refusal = None if self._has_slot else self._owner.take_slot(self)
        if refusal is None:
            self._has_slot = True
            self.connection.http = self
        return refusal

    def _may_await_body(self, request: Request) -> bool:
        conversation = self._conversation
        is_trusted = self._has_slot and self._takes_shortcuts
        is_missing = not (request.is_complete or conversation.unread or conversation.has_input_ended())
        return is_trusted and is_missing and request.keeps_alive and self.shortcuts.may_start(request)

    def _await_body(self, request: Request) -> None:
        conversation = self._conversation
        conversation.request = request
        conversation.progress += 1
        conversation.state = State.SHORT_BODY

    def _read_short_body(self, now_s: float) -> None:
        conversation = self._conversation
        request = conversation.request
        assert request is not None
        if conversation.unread and not (request.is_complete or conversation.parser.failure):
            conversation.parser.feed(conversation.unread.popleft())
        if request.is_complete or conversation.has_work():
            self._begin(request, now_s)
