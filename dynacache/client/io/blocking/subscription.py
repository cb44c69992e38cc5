"""Subscriptions for the synchronous client.

The iterating thread keeps one poll request open on each member and waits for all of them at once; there are no other
threads. Nothing is requested while nobody waits, so a slow caller makes queues overflow at the nodes, which report it.
"""

import os
import time
from collections import deque
from collections.abc import Iterable
from types import TracebackType
from typing import Any, Generic, Self, TypeVar

import attrs

from dynacache.client.calls import Call
from dynacache.client.channels import changed_interest
from dynacache.client.io.blocking.link import poll
from dynacache.client.io.blocking.pool import BlockingPool, Lease
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.link import Link
from dynacache.client.io.patterns.blocking import BlockingRuntime
from dynacache.client.io.pool import CLOSED
from dynacache.client.options import Duration
from dynacache.client.results import error_of
from dynacache.client.values import Key
from dynacache.client.watching import (
    FAREWELL_S,
    LOOK_S,
    SPARE_ATTEMPTS,
    Conversation,
    Conversations,
    EventsLost,
    Interest,
    patience_s,
    rediscovery,
)
from dynacache.entropy import draw_random, wall_ms_now
from dynacache.errors import DynacacheError, InvalidRequest, UnavailableError

ItemT = TypeVar("ItemT")


@attrs.define(eq=False)
class _Line:
    """The connection to one member."""

    conversation: Conversation[Any]
    lease: Lease = attrs.field(factory=Lease)
    link: Link | None = None
    call: Call[Any] | None = None
    due_s: float = 0.0
    """When the next request may be sent."""

    @property
    def is_waiting(self) -> bool:
        """Whether a request is in flight."""
        return self.call is not None and self.call.reply is None and self.call.error is None


@attrs.define(eq=False)
class Subscription(Generic[ItemT]):
    """A stream of `KeyEvent` items from `Client.subscribe`, or of `Message` items from `Client.listen`.

    An `EventsLost` item stands for those that were missed.

    Use it from one thread at a time. Until it is closed, it has a connection of its own to each node.
    """

    _session: BlockingSession
    _interest: Interest[ItemT]
    _timeout_s: float
    _conversations: Conversations[ItemT] = attrs.field(init=False)
    _lines: dict[Conversation[ItemT], _Line] = attrs.field(init=False, factory=dict)
    _ready: deque[ItemT | EventsLost] = attrs.field(init=False, factory=deque)
    _looked_s: float = attrs.field(init=False, default=-LOOK_S)
    _closed: bool = attrs.field(init=False, default=False)
    _pool: BlockingPool = attrs.field(init=False)
    _links: BlockingPool = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Wait until every reachable node has accepted the subscription."""
        self._conversations = Conversations(self._interest, draw_random(), SPARE_ATTEMPTS)
        self._pool = self._session.pool
        self._links = BlockingRuntime.of(self._session).subscription_pool
        until_s = time.monotonic() + self._timeout_s
        if self._pool.router.table is None:
            self._session.run((self._session.requests.ping(timeout=self._timeout_s),))
        try:
            while not self._conversations.are_settled and time.monotonic() < until_s:
                self._turn(until_s)
            self._conversations.require_begun()
        except BaseException:
            self.close()
            raise

    @property
    def nodes(self) -> list[str]:
        """The nodes that have accepted the subscription."""
        return self._conversations.subscribed

    def get(self, timeout: Duration | None = None) -> ItemT | EventsLost | None:
        """Return the next item, or None once ``timeout`` seconds have passed or the subscription is closed."""
        until_s = time.monotonic() + patience_s(timeout)
        while not self._ready and not self._closed:
            self._turn(until_s)
            if not self._ready and time.monotonic() >= until_s:
                return None
        return self._ready.popleft() if self._ready else None

    def change(self, *channels: Key, patterns: Iterable[Key] = ()) -> None:
        """Replace the channels and patterns of a subscription from ``listen``. Queued messages are still delivered.

        Raises InvalidRequest or Overloaded, and then keeps the previous ones.
        """
        before = self._conversations.wanted
        if refusal := self._change(changed_interest(before, channels, patterns)):
            self._change(before)
            raise refusal

    def _change(self, interest: Interest[ItemT]) -> DynacacheError | None:
        calls = self._conversations.change(interest)
        self._session.run(list(calls.values()))
        return self._conversations.changed(calls)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ItemT | EventsLost:
        item = self.get()
        if item is None:
            raise StopIteration
        return item

    def close(self) -> None:
        """Unsubscribe at every node. Closing again does nothing."""
        self._closed = True
        lines, self._lines = list(self._lines.values()), {}
        if self._pool.process == os.getpid():  # after a fork, the subscription is still the parent's
            self._leave(lines)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def _turn(self, until_s: float) -> None:
        """Send the requests that are due, and wait briefly for a reply."""
        if self._pool.process != os.getpid():
            raise InvalidRequest("this subscription was made before a fork; subscribe again in this process")
        if self._pool.closed:
            raise UnavailableError(CLOSED)
        if time.monotonic() - self._looked_s >= LOOK_S:
            self._look(until_s)
        lines, now_s = list(self._lines.values()), time.monotonic()
        try:
            for line in lines:
                if line.call is None and line.due_s <= now_s:
                    self._send(line, line.conversation.next_call())
            due_s = min(
                (line.due_s if line.call is None else 0.0 for line in lines if not line.is_waiting), default=until_s
            )
            _wait(lines, min(until_s, due_s, now_s + LOOK_S))
        except BaseException:
            for line in lines:
                self._drop(line, discard=True)  # no event is lost: the nodes send again what was not acknowledged
            raise
        for line in lines:
            if line.call is not None and not line.is_waiting:
                self._take(line, line.call)

    def _look(self, until_s: float) -> None:
        """Follow changes of membership."""
        timeout_s = min(max(until_s - time.monotonic(), LOOK_S), self._timeout_s)
        self._session.run(rediscovery(self._pool.router, timeout_s))
        self._looked_s = time.monotonic()
        begun, ended = self._conversations.follow(self._pool.nodes())
        self._lines |= {one: _Line(one) for one in begun}
        self._leave([self._lines.pop(one) for one in ended])

    def _send(self, line: _Line, call: Call[Any]) -> None:
        line.call = call
        call.deadline_s = time.monotonic() + (call.timeout_s or self._timeout_s)
        try:
            if line.link is None:
                until_s = time.monotonic() + self._pool.settings.policy.attempt_timeout_s
                line.link = self._links.acquire(line.lease, line.conversation.endpoint, until_s)
        except DynacacheError as error:
            call.error = error
        else:
            line.link.submit((call,), time.monotonic())
            line.link.send()

    def _leave(self, lines: list[_Line]) -> None:
        """Unsubscribe, wait briefly for the replies, and release the links."""
        until_s, finished = time.monotonic() + FAREWELL_S, False
        try:
            for line in lines:
                line.call = None
                if call := line.conversation.farewell():
                    self._send(line, call)
            while any(line.is_waiting for line in lines) and time.monotonic() < until_s:
                _wait(lines, until_s)
            finished = True
        finally:
            for line in lines:
                self._drop(line, discard=not finished)

    def _take(self, line: _Line, call: Call[Any]) -> None:
        """Handle a finished request."""
        line.call = None
        if call.reply is not None:
            call.error = error_of(call.reply)
        if line.link is not None and (line.link.failure is not None or line.link.timed_out):
            self._drop(line, discard=True)
        self._ready.extend(line.conversation.answered(call, wall_ms_now()))
        line.due_s = time.monotonic() + line.conversation.pause_s

    def _drop(self, line: _Line, *, discard: bool) -> None:
        line.link = line.call = None
        self._links.release(line.lease, discard=discard)


def _wait(lines: list[_Line], until_s: float) -> None:
    poll([line.link for line in lines if line.link is not None], until_s)
