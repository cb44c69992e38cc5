"""Subscriptions for the synchronous client.

The iterating thread keeps one poll request open on each member and waits for all of them at once; there are no other
threads. Nothing is requested while nobody waits, so a slow caller makes queues overflow at the nodes, which report it.
"""

import os
from typing import Any, Final, Self, TypeVar

import attrs

from dynacache.client.bindings import AtOnce, bind
from dynacache.client.calls import Call
from dynacache.client.io.blocking.driver import Worker, blocking, perform_here
from dynacache.client.io.blocking.link import poll
from dynacache.client.io.blocking.pool import Lease
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.forks import is_uwsgi_parent
from dynacache.client.io.host import Event, Host, host_of
from dynacache.client.io.link import Link
from dynacache.client.io.pool import CLOSED
from dynacache.client.io.session import after_fork
from dynacache.client.io.subscription import BaseSubscription, feed_near_cache
from dynacache.client.near import NearStore
from dynacache.client.results import error_of
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.steps import Steps
from dynacache.client.watching import FAREWELL_S, LOOK_S, Conversation, rediscovery
from dynacache.common.entropy import wall_ms_now
from dynacache.common.interests import EventsLost
from dynacache.errors import DynacacheError, InvalidRequest, UnavailableError

ItemT = TypeVar("ItemT")
_JOIN_S: Final = 1.0
_STOP_CHECK_S: Final = 0.1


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


@bind(steps=blocking)
class Subscription(BaseSubscription[AtOnce, ItemT]):
    """A stream of `KeyEvent` items from `Client.subscribe`, or of `Message` items from `Client.listen`.

    An `EventsLost` item stands for those that were missed.

    Use it from one thread at a time. Until it is closed, it has a connection of its own to each node.
    """

    _session: BlockingSession

    def _open(self) -> None:
        self._pool = self._session.pool
        self._links = self._pool.for_subscriptions()
        self._lines: dict[Conversation[ItemT], _Line] = {}
        self._looked_s = -LOOK_S

    def _started(self) -> Self:
        perform_here(self._host, self._run, self._subscribe())
        return self

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ItemT | EventsLost:
        item = self._ready.popleft() if self._ready else self.get()
        if item is None:
            raise StopIteration
        return item

    def close(self) -> None:
        """Unsubscribe at every node. Closing again does nothing."""
        was_open, self._is_open = self._is_open, False
        if was_open and self._pool.process == os.getpid():  # after a fork, the subscription is still the parent's
            lines, self._lines = list(self._lines.values()), {}
            self._leave(lines)

    _close = close

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _turn(self, until_s: float) -> None:
        """Send the requests that are due, and wait briefly for a reply."""
        if self._pool.process != os.getpid():
            raise InvalidRequest("this subscription was made before a fork; subscribe again in this process")
        if self._pool.closed:
            raise UnavailableError(CLOSED)
        if self._host.monotonic() - self._looked_s >= LOOK_S:
            self._look(until_s)
        lines, now_s = list(self._lines.values()), self._host.monotonic()
        try:
            for line in lines:
                if line.call is None and line.due_s <= now_s:
                    self._send(line, line.conversation.next_call())
            due_s = min(
                (line.due_s if line.call is None else 0.0 for line in lines if not line.is_waiting), default=until_s
            )
            _wait(self._host, lines, min(until_s, due_s, now_s + LOOK_S))
        except BaseException:
            for line in lines:
                self._drop(line, discard=True)  # no event is lost: the nodes send again what was not acknowledged
            raise
        for line in lines:
            if line.call is not None and not line.is_waiting:
                self._take(line, line.call)

    def _look(self, until_s: float) -> None:
        """Follow changes of membership."""
        timeout_s = min(max(until_s - self._host.monotonic(), LOOK_S), self._timeout_s)
        self._session.run(rediscovery(self._pool.router, timeout_s))
        self._looked_s = self._host.monotonic()
        begun, ended = self._conversations.follow(self._pool.nodes())
        self._lines |= {one: _Line(one) for one in begun}
        self._leave([self._lines.pop(one) for one in ended])

    def _send(self, line: _Line, call: Call[Any]) -> None:
        line.call = call
        call.deadline_s = self._host.monotonic() + (call.timeout_s or self._timeout_s)
        try:
            if line.link is None:
                until_s = self._host.monotonic() + self._pool.settings.policy.attempt_timeout_s
                line.link = self._links.acquire(line.lease, line.conversation.endpoint, until_s)
        except DynacacheError as error:
            call.error = error
        else:
            line.link.submit((call,), self._host.monotonic())
            line.link.send()

    def _leave(self, lines: list[_Line]) -> None:
        """Unsubscribe, wait briefly for the replies, and release the links."""
        until_s, finished = self._host.monotonic() + FAREWELL_S, False
        try:
            for line in lines:
                line.call = None
                if call := line.conversation.farewell():
                    self._send(line, call)
            while any(line.is_waiting for line in lines) and self._host.monotonic() < until_s:
                _wait(self._host, lines, until_s)
            finished = True
        finally:
            for line in lines:
                self._drop(line, discard=not finished)

    def _take(self, line: _Line, call: Call[Any]) -> None:
        """Handle a finished request."""
        line.call = None
        if call.reply is not None:
            call.error = error_of(call.reply)
        link = line.link
        if link and (link.failure is not None or link.timed_out or link.has_old_secret(self._host.monotonic())):
            self._drop(line, discard=True)
        self._ready.extend(line.conversation.answered(call, wall_ms_now()))
        now_s = self._host.monotonic()
        line.due_s = now_s + line.conversation.delay_s(now_s)

    def _drop(self, line: _Line, *, discard: bool) -> None:
        line.link = line.call = None
        self._links.release(line.lease, discard=discard)


def _wait(host: Host, lines: list[_Line], until_s: float) -> None:
    poll(host, [line.link for line in lines if line.link is not None], until_s)


@attrs.define(eq=False)
class NearFeed:
    """Keeps a near cache current: one thread with connections of its own, in each process that reads."""

    settings: Settings
    shortcuts: Shortcuts
    store: NearStore
    _settled: dict[int, Event] = attrs.field(factory=dict)
    _workers: dict[int, Worker] = attrs.field(factory=dict)
    """Both by process id."""
    _is_closed: bool = False

    def start(self) -> None:
        """Start this process's thread unless it has one. Nothing is kept in a process without the thread."""
        process = os.getpid()
        if process in self._settled or self._is_closed or is_uwsgi_parent():
            return
        settled = host_of(self.settings).new_event()
        if self._settled.setdefault(process, settled) is not settled:
            return
        for parent in self._settled.keys() - {process}:
            del self._settled[parent]
            self._workers.pop(parent, None)
            after_fork(self.shortcuts)  # some servers fork without running Python's hooks
        session = BlockingSession(attrs.evolve(self.settings, lazy=True, near_cache=None, zone=""))
        steps = self._follow(session, settled)
        self._workers[process] = Worker(session.pool.host, session.run, steps, "dynacache near cache")
        if self._is_closed:  # by another thread, which found no worker
            self.stop()  # type: ignore[unreachable]

    def wait_settled(self) -> None:
        """Start, and wait briefly, so that the first reads can be kept."""
        self.start()
        if settled := self._settled.get(os.getpid()):
            settled.wait(self.settings.options.timeout_s)

    def stop(self, *, wait: bool = False) -> None:
        """Ask the thread to unsubscribe and exit."""
        self._is_closed = True
        if worker := self._workers.get(os.getpid()):
            worker.stop()
            if wait:
                worker.thread.join(_JOIN_S)
        if wait:
            self.store.reset()

    def _follow(self, session: BlockingSession, settled: Event) -> Steps[None]:
        with session:
            yield from feed_near_cache(self.store, session, Subscription, settled, _STOP_CHECK_S)
