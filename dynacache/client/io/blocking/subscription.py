"""Key events for the synchronous client: a context manager to iterate over, driven by the thread that iterates.

What: a connection to each member with one question under way on each; `get` waits on all of them at once.

Invariant: nothing is asked while nobody waits, so a caller who is slow lets queues overflow at the nodes, where that is
counted and told, and never here. When it is closed, be it by an exception, every node that answers knows, and has a
place free for the next one. One thread uses a subscription at a time.

Why no threads: a thread for each node would have to be ended, and what it holds handed over, to learn no more than one
poll over a few sockets tells.
"""

import os
import select
import time
from collections import deque
from types import TracebackType
from typing import Any, Final, Self

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.blocking.link import BlockingLink
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.options import Duration, seconds_of
from dynacache.client.results import error_of
from dynacache.client.watching import FAREWELL_S, Conversation, Conversations, EventsLost, KeyEvent, Watch
from dynacache.entropy import draw_random, wall_ms_now
from dynacache.errors import DynacacheError

__all__ = ["Subscription"]

_LOOK_S: Final = 0.5
"""How often the members are looked at, and the longest single wait."""
_CONNECT_S: Final = 1.0


@attrs.define(eq=False)
class _Line:
    """The connection to one member."""

    conversation: Conversation
    link: BlockingLink | None = None
    call: Call[Any] | None = None
    due_s: float = 0.0
    """When the next question may be asked."""

    @property
    def is_waiting(self) -> bool:
        """Whether a question is under way."""
        return self.call is not None and self.call.reply is None and self.call.error is None


@attrs.define(eq=False)
class Subscription:
    """Iterate over it: each item is a `KeyEvent`, or an `EventsLost` where some were."""

    _session: BlockingSession
    _watch: Watch
    _timeout_s: float
    _conversations: Conversations = attrs.field(init=False)
    _lines: dict[Conversation, _Line] = attrs.field(init=False, factory=dict)
    _ready: deque[KeyEvent | EventsLost] = attrs.field(init=False, factory=deque)
    _looked_s: float = attrs.field(init=False, default=-_LOOK_S)
    _closed: bool = attrs.field(init=False, default=False)
    _process: int = attrs.field(init=False, factory=os.getpid)

    def __attrs_post_init__(self) -> None:
        """Return once every node that can be reached has taken the subscription."""
        self._conversations = Conversations(self._watch, draw_random())
        until_s = time.monotonic() + self._timeout_s
        try:
            while not self._conversations.are_settled and time.monotonic() < until_s:
                self._turn(until_s)
            self._conversations.require_begun()
        except BaseException:
            self.close()
            raise

    def get(self, timeout: Duration | None = None) -> KeyEvent | EventsLost | None:
        """Wait for the next item; None when ``timeout`` (seconds, None: for ever) has passed or it is closed."""
        until_s = float("inf") if timeout is None else time.monotonic() + seconds_of(timeout)
        while not self._ready and not self._closed:
            self._turn(until_s)
            if not self._ready and time.monotonic() >= until_s:
                return None
        return self._ready.popleft() if self._ready else None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> KeyEvent | EventsLost:
        item = self.get()
        if item is None:
            raise StopIteration
        return item

    def close(self) -> None:
        """End it, also at the nodes: their places for it are free when this returns. Does nothing the second time."""
        self._closed = True
        lines, self._lines = list(self._lines.values()), {}
        if self._process == os.getpid():  # else a fork has left us connections that are the parent's
            self._leave(lines)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def _turn(self, until_s: float) -> None:
        """Ask whoever may be asked, and wait for one answer, or for a moment."""
        now_s = time.monotonic()
        if now_s - self._looked_s >= _LOOK_S:
            self._look(now_s)
        for line in self._lines.values():
            if line.call is None and line.due_s <= now_s:
                self._ask(line)
        waiting = [line for line in self._lines.values() if line.call is not None]
        due_s = min((line.due_s for line in self._lines.values() if line.call is None), default=now_s + _LOOK_S)
        wait_s = max(0.0, min(_LOOK_S, until_s - now_s, due_s - now_s))
        if any(line.call is not None and line.call.error is not None for line in waiting):
            wait_s = 0.0
        self._wait(waiting, wait_s)
        for line in waiting:
            self._take(line)

    def _look(self, now_s: float) -> None:
        self._looked_s = now_s
        begun, ended = self._conversations.follow(self._session.pool.nodes())
        self._leave([self._lines.pop(one) for one in ended])
        for one in begun:
            self._lines[one] = _Line(one)

    def _ask(self, line: _Line) -> None:
        """Send the next question, over a connection of its own."""
        line.call = line.conversation.next_call()
        try:
            if line.link is None:
                line.link = self._session.pool.acquire(line.conversation.endpoint, time.monotonic() + _CONNECT_S)
            self._send(line.link, line.call)
        except DynacacheError as error:
            line.call.error = error

    def _send(self, link: BlockingLink, call: Call[Any]) -> None:
        now_s = time.monotonic()
        call.endpoint, call.deadline_s = link.endpoint, now_s + (call.timeout_s or self._timeout_s)
        link.protocol.submit(call.message, 0, now_s, call.deadline_s, call)
        link.push()

    def _leave(self, lines: list[_Line]) -> None:
        """Tell nodes that nobody listens any more, wait a moment for them to know, and give the connections up. Where a
        connection has broken, its end tells the node."""
        until_s = time.monotonic() + FAREWELL_S
        try:
            for line in lines:
                link = line.link
                line.call = None if link is None or link.failure else line.conversation.farewell()
                if link is not None and line.call is not None:
                    self._send(link, line.call)
            while any(line.is_waiting for line in lines) and (left_s := until_s - time.monotonic()) > 0:
                self._wait(lines, left_s)
        finally:
            for line in lines:
                self._drop(line)

    def _wait(self, lines: list[_Line], wait_s: float) -> None:
        """Receive what comes on any of the connections, for so long."""
        links = {line.link.fileno(): line.link for line in lines if line.link is not None and not line.link.failure}
        if not links:
            time.sleep(wait_s)
            return
        poller = select.poll()
        for number, link in links.items():
            poller.register(number, link.interest)
        for number, event in poller.poll(wait_s * 1000):
            link = links[number]
            if event & ~select.POLLOUT:
                link.take()
            if event & select.POLLOUT and link.failure is None:
                link.push()

    def _take(self, line: _Line) -> None:
        """Act on the end of a question, if it has come."""
        call, link = line.call, line.link
        assert call is not None
        now_s = time.monotonic()
        if link is not None and line.is_waiting:
            link.expire(now_s)
        if line.is_waiting:
            return
        line.call = None
        if call.reply is not None:
            call.error = error_of(call.reply)
        if link is not None and (link.failure is not None or call.reply is None):
            self._drop(line)
        self._ready.extend(line.conversation.answered(call, wall_ms_now()))
        line.due_s = now_s + line.conversation.pause_s

    def _drop(self, line: _Line) -> None:
        link, line.link, line.call = line.link, None, None
        if link is not None:
            self._session.pool.release(link)
