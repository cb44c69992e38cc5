"""The general path of an HTTP connection: runs a request's steps (``steps``), reads its body and sends its response.

Each step yields what it waits for, which becomes the connection's state (``conversation``).
"""

import traceback
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final

import trio

from dynacache.client.calls import Call
from dynacache.common.entropy import monotonic_now
from dynacache.common.namespaces.names import DEFAULT
from dynacache.common.wire.requests import only_reads
from dynacache.core.admission.core import SMALL_BYTES
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.events import Message, Note
from dynacache.errors import AuthenticationFailed, DynacacheError, Overloaded, TlsFailed, UncertainError
from dynacache.server.connections import Connection
from dynacache.server.gateway.http.access import withdrawn
from dynacache.server.gateway.http.api.channels import failure_event
from dynacache.server.gateway.http.app import respond
from dynacache.server.gateway.http.conversation import READING, Conversation, State
from dynacache.server.gateway.http.endpoints import Gateway
from dynacache.server.gateway.http.messages import Request, Response, bare_response, pieces_of
from dynacache.server.gateway.http.parser import SLICE_BYTES
from dynacache.server.gateway.http.problems import BodyTooLarge, Problem, drop_frames, problem_of
from dynacache.server.gateway.http.shortcuts import Started
from dynacache.server.gateway.http.steps import Room, Skim, Steps

_TURN_BYTES: Final = 64 * 1024
"""The most that a connection parses or renders in one turn."""
_REFUSALS: Final = (400, 403, 408, 413, 415)
"""The statuses that count as errors without any call. A browser gets 401 and 404 in ordinary use."""


class StepRunner:
    """Serves the requests of one connection that take no shortcut."""

    def __init__(
        self,
        gateway: Gateway,
        connection: Connection,
        conversation: Conversation,
        *,
        date: Callable[[float], bytes],
        wake: Callable[[], None],
        start_task: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        """``date`` returns the line of the ``Date`` header. ``wake`` resumes the connection in a later turn."""
        self._gateway = gateway
        self._connection = connection
        self._conversation = conversation
        self._date = date
        self._wake = wake
        self._start_task = start_task
        self._server = server = gateway.server
        self._loop = server.loop
        self._transport = server.loop.transport
        self._admission = server.loop.admission

        self._steps: Steps[Response] | None = None
        self._has_called = False
        """The current request has made a call, whose outcome is counted with it."""
        self._body_limit_bytes = 0
        self._skim: Skim | None = None
        self._calls: dict[int, Call[Any]] = {}
        """The unanswered calls of the current step, by id."""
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

    # Called by the connection

    def route(self, request: Request, take_slot: Callable[[], Overloaded | None]) -> None:
        """Begin a request."""
        self._conversation.request = request
        self._conversation.progress += 1
        request.read_head()
        self._has_called = False
        self._steps = respond(self._gateway, request, self._connection, take_slot)
        self._step()

    def fall_back(self, started: Started, reply: Message) -> None:
        """Take over a request whose shortcut has had an unusual reply."""
        request = self._conversation.request
        assert request is not None
        shortcut, key, message = started
        request.read_head()
        self._withheld.append(reply)
        sent_s = self._conversation.started_s
        if only_reads(message):
            sent_s += self._queued_s()
        self._has_called = True
        self._steps = shortcut.fall_back(request, key, message, reply, sent_s)
        self._step()

    def take_replies(self, replies: list[Message]) -> None:
        """Give native replies to their calls, and go on once all have one."""
        for reply in replies:
            if (call := self._calls.pop(reply[1], None)) is not None:
                call.reply = reply
                if not call.changes:
                    call.deadline_s += self._queued_s()
                self._withheld.append(reply)
        if self._conversation.state is State.REPLIES and not self._calls:
            self._step()
        elif self._conversation.state is State.REPLIES:  # the others may be waiting for these reservations
            self._release()
        elif not replies:  # the compiled loop has left output
            self._admission.sent(self._connection, [], 0)

    def awaited(self) -> list[int]:
        """Return the ids of the unanswered calls."""
        return list(self._calls)

    def advance(self) -> None:
        """Do one turn's share of the current request, unless it waits for replies or a task."""
        state = self._conversation.state
        if state in READING:
            self._read_body()
        elif state is State.TURN:
            self._step()
        elif state is State.ROOM:
            self._take_room()
        elif state is State.SENDING:
            self._send_pieces(b"")

    def time_out(self, limit_s: float) -> None:
        """Stop waiting for a body that is late."""
        state = self._conversation.state
        if state is State.SKIP:
            self._send_response()
        elif state is State.SKIM:
            self._step()
            self._wake()
        elif state is State.BODY:
            self._step(error=Problem(408, "RequestTimeout", f"the request body did not arrive within {limit_s:g} s"))

    def output_drained(self) -> None:
        """Let a stream go on, because the socket has taken its output."""
        if self._drained is not None:
            self._drained.set()
            self._loop.share()

    def refusal(self, error: DynacacheError) -> bytes:
        """Return the bytes that explain why the connection is being closed."""
        conversation = self._conversation
        request = conversation.request
        if conversation.state is State.SENDING:
            return b""
        if conversation.state is State.STREAMING and self._response is None:
            return self._chunk(failure_event(error)) + self._chunk(b"")
        is_write = request is not None and request.method not in (b"GET", b"HEAD")
        may_have_applied = is_write and conversation.state not in (*READING, State.SHORT_BODY)
        if isinstance(error, TlsFailed) and self._connection.tls is None:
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

    def close(self) -> None:
        """Abandon the current request, because the connection has ended."""
        self._wake = _do_nothing  # it would keep a reference cycle
        if self._scope is not None:
            self._scope.cancel()
        self._finish()

    # Steps

    def _step(self, result: Any = None, error: Exception | None = None) -> None:
        """Run the request's steps until they wait or end."""
        conversation = self._conversation
        steps = self._steps
        request = conversation.request
        assert steps is not None
        assert request is not None
        try:
            step = steps.send(result) if error is None else steps.throw(error)
        except StopIteration as stop:
            self.respond_with(stop.value)
            return
        except Exception as failure:
            self.respond_with(self._problem_of(failure, request).response())
            return
        if step is None:
            conversation.state = State.TURN
            self._wake()
            return
        self._release()
        if isinstance(step, int):
            conversation.state = State.BODY
            self._body_limit_bytes = step
            self._read_body()
        elif isinstance(step, Skim):
            conversation.state = State.SKIM
            self._skim = step
            self._read_body()
        elif isinstance(step, list):
            self._submit(step)
        elif isinstance(step, Room):
            conversation.state = State.ROOM
            self._wanted_bytes = step.size_bytes
            self._take_room()
        else:
            conversation.state = State.TASK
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
        meter = self._loop.meter
        if meter is not None and problem.status in _REFUSALS and not self._has_called:
            meter.count_refused(DEFAULT)
            meter.count_failure(DEFAULT, str(problem.document["error"]))
        return problem

    def _log(self, error: Exception) -> None:
        if fields := self._transport.bugs.add(error, monotonic_now()):
            fields["traceback"] = "".join(traceback.format_exception(error))
            self._server.log.write(Note("http.failed", fields, "error"))

    def _submit(self, calls: list[Call[Any]]) -> None:
        conversation = self._conversation
        self._has_called = True
        conversation.state = State.REPLIES
        conversation.started_s = monotonic_now()
        for call in calls:
            call.message[1] = conversation.last_id = conversation.last_id + 1
            self._calls[conversation.last_id] = call
            conversation.outgoing.append(call.message)

    def _queued_s(self) -> float:
        """Return how long the native requests waited for buffer memory. A read keeps that time for its retries."""
        return max(0.0, self._connection.admitted_s - self._conversation.started_s)

    def _release(self) -> None:
        """Replace what admission control has reserved for the replies so far by their real size."""
        connection = self._connection
        replies = self._withheld
        size_bytes = sum(map(size_of, replies))
        if replies:
            self._withheld = []
            self._hold(self._held_bytes + size_bytes)
        if connection.output_bytes or connection.number in self._admission.flows:
            self._admission.sent(connection, replies, size_bytes)

    def _hold(self, size_bytes: int) -> None:
        if size_bytes > SMALL_BYTES or self._held_bytes > SMALL_BYTES:
            self._admission.reserve_for_gateway(self._connection, size_bytes)
        self._held_bytes = size_bytes

    def _take_room(self) -> None:
        total_bytes = self._held_bytes + self._wanted_bytes
        if total_bytes <= SMALL_BYTES or self._admission.admit_reply(self._connection, self._wanted_bytes, self._wake):
            self._hold(total_bytes)
            self._step()

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        self._has_called = True
        self._scope = scope = trio.CancelScope()
        self._start_task(self._run_task(work, scope))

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
            self._transport.abort(self._connection, bugs)
        if self._connection.open:
            self._transport.attempt(self._connection, self._task_done, result, error)
        drop_frames(error)

    def _task_done(self, result: Any, error: Exception | None) -> None:
        self._scope = None
        if self._conversation.state is State.TASK:
            self._step(result, error)
        else:
            self._end_stream(error)
        self._wake()
        self._loop.wake()

    # The body

    def _read_body(self) -> None:
        conversation = self._conversation
        parser = conversation.parser
        request = conversation.request
        assert request is not None
        for _ in range(_TURN_BYTES // SLICE_BYTES):
            if conversation.unread and not (request.is_complete or parser.failure):
                parser.feed(conversation.unread.popleft())
        size_bytes = max(request.length, len(request.body))
        is_broken = not request.is_complete and conversation.has_input_ended()
        if conversation.state is State.SKIP:
            request.body.clear()
            if request.is_complete or is_broken:
                self._send_response()
        elif conversation.state is State.SKIM and not self._pass_body(request):
            self._step()
        elif conversation.state is State.BODY and size_bytes > self._body_limit_bytes:
            self._step(error=BodyTooLarge(self._body_limit_bytes))
        elif is_broken:
            self.respond_with(bare_response(parser.failure or 400))
        elif request.is_complete:
            self._step()
        elif request.version == "1.1" and request.headers.pop("expect", "").lower() == "100-continue":
            self._transport.send(self._connection, b"HTTP/1.1 100 Continue\r\n\r\n")

    def _pass_body(self, request: Request) -> bool:
        """Give what has arrived to the current `Skim`, and return whether to go on."""
        conversation = self._conversation
        assert self._skim is not None
        piece = bytes(request.body)
        request.body.clear()
        conversation.progress += bool(piece)
        return self._skim.take(piece) and not conversation.has_input_ended()

    # Output

    def respond_with(self, response: Response) -> None:
        """Send a response, after the rest of an unwanted body."""
        conversation = self._conversation
        request = conversation.request
        self._steps = None
        self._response = response
        if request is None or (not request.is_complete and (conversation.parser.failure or conversation.has_hung_up)):
            self._send_response()
        elif not request.is_complete and "expect" not in request.headers and response.status not in (408, 413):
            conversation.state = State.SKIP
        elif response.stream is not None:
            conversation.state = State.STREAMING
            self._spawn(response.stream(self._write))
        else:
            self._release()
            self._hold(max(self._held_bytes, response.size_bytes))
            self._send_response()

    def _head(self) -> bytes:
        """Return the head of the response, and decide whether it is the connection's last."""
        conversation = self._conversation
        request = conversation.request
        response = self._response
        self._response = None
        assert response is not None
        if request is None or not (request.keeps_alive and request.is_complete) or "connection" in response.headers:
            conversation.is_last = True
        if conversation.is_retiring and not conversation.has_work():
            conversation.is_last = True
        if conversation.is_last:
            response.headers["connection"] = "close"
        if response.stream is not None and request is not None and request.version == "1.1":
            response.headers["transfer-encoding"] = "chunked"
        self._gateway.responses[response.status] += 1
        return b"%b%b\r\n" % (response.head(), self._date(monotonic_now()))

    def _send_response(self) -> None:
        request = self._conversation.request
        response = self._response
        assert response is not None
        self._pieces = pieces_of(() if request is not None and request.method == b"HEAD" else response.parts)
        self._conversation.state = State.SENDING
        self._send_pieces(self._head())

    def _send_pieces(self, head: bytes) -> None:
        conversation = self._conversation
        connection = self._connection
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
        conversation.progress += 1
        self._transport.send(connection, b"".join(pieces))
        self._release()
        if size_bytes < _TURN_BYTES:
            self._finish()
        has_more = conversation.state is State.SENDING or conversation.has_work() or connection.reader.pending_bytes
        if connection.open and has_more:
            self._wake()

    def _finish(self) -> None:
        """Let go of the current request."""
        conversation = self._conversation
        if conversation.request is not None:
            self._hold(0)
            conversation.request.body = bytearray()
        conversation.state = State.IDLE
        conversation.request = self._steps = self._skim = None
        self._pieces = iter(())

    def _chunk(self, data: bytes) -> bytes:
        request = self._conversation.request
        if request is None or request.method == b"HEAD":
            return b""
        return b"%x\r\n%b\r\n" % (len(data), data) if request.version == "1.1" else data

    async def _write(self, data: bytes) -> None:
        """Send a part of a stream, and wait until the socket has taken it."""
        connection = self._connection
        self._conversation.progress += 1
        self._transport.send(connection, (b"" if self._response is None else self._head()) + self._chunk(data))
        self._loop.share()
        await trio.lowlevel.checkpoint()
        while connection.output_bytes:
            self._drained = drained = trio.Event()
            await drained.wait()
        self._drained = None

    def _end_stream(self, error: Exception | None) -> None:
        request = self._conversation.request
        assert request is not None
        if error is not None:
            problem = self._problem_of(error, request)
            if self._response is not None:
                self.respond_with(problem.response())
                return
            self._conversation.is_last = True
        self._transport.send(self._connection, self._chunk(b""))
        self._finish()


def _internal_error(*, is_write: bool) -> Problem:
    return Problem(500, "InternalError", "see the node's log", may_have_applied=is_write)


def _do_nothing() -> None:
    pass
