"""The asynchronous client's connections, with one timer for all deadlines and keep-alives.

Any number of tasks share a connection. A lone caller sends at once. Otherwise the first task that queues a call lets
the others run once and then sends for all of them, so fifty tasks that were woken together cost one system call.
"""

import math
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import anyio
import anyio.abc
import attrs
from anyio.lowlevel import checkpoint

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import move_on_after
from dynacache.client.io.asynchronous.claims import CancelledClaims
from dynacache.client.io.asynchronous.link import AsyncLink, LoneRequest
from dynacache.client.io.asynchronous.waiting import EventWaiter, TrioWaiter, Waiter, waiter_type
from dynacache.client.io.link import STALL_MS
from dynacache.client.io.pool import CLOSED, Pool, Rounds
from dynacache.client.plain import plain_call
from dynacache.client.requests import Requests
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.steps import Sleep
from dynacache.client.watching import LOOK_S
from dynacache.errors import ConnectionLost, UnavailableError

TICK_S = 0.02
"""Deadlines are acted on at most this late."""
KEEP_ALIVE_S = 60.0
"""A link that is idle for this long is pinged, because nodes close silent connections."""
_FLUSH_AT_ONCE: Final = 8
"""A batch of this size is sent without waiting for other tasks to join it."""
_Submitted = Sequence[tuple[AsyncLink, Sequence[Call[object]]]]


@attrs.define(eq=False, repr=False, on_setattr=attrs.setters.NO_OP)
class AsyncPool(Pool):
    """The connections of one open client, in the event loop that creates this object."""

    requests: Requests
    waiter: type[TrioWaiter] | type[EventWaiter] = attrs.field(factory=waiter_type, init=False)
    _cancelled: CancelledClaims = attrs.field(factory=CancelledClaims, init=False)
    _progressed: anyio.Event = attrs.field(factory=anyio.Event, init=False)
    """Set, and replaced, whenever a link changes."""
    _member_watches: dict[tuple[Endpoint, ...], anyio.Lock] = attrs.field(factory=dict, init=False)
    """By the members that the waiting subscriptions know."""
    background: Background = attrs.field(init=False)
    _tasks: anyio.abc.TaskGroup | None = attrs.field(default=None, init=False)
    """None until the background task has started."""
    _early: list[Callable[[], Coroutine[Any, Any, None]]] = attrs.field(factory=list, init=False)
    _links: dict[Endpoint, list[AsyncLink]] = attrs.field(factory=dict, init=False)
    _retiring: list[AsyncLink] = attrs.field(factory=list, init=False)
    """Links with an old secret. They get no new calls, and are closed when theirs have ended."""
    _dirty: dict[AsyncLink, None] = attrs.field(factory=dict, init=False)
    callers: int = attrs.field(default=0, init=False)
    """Tasks that have calls in flight."""
    is_gathering: bool = attrs.field(default=False, init=False)
    """A task lets the others run once, and will send what others queue."""
    _wakes_s: float = attrs.field(default=math.inf, init=False)
    _wake: anyio.Event = attrs.field(factory=anyio.Event, init=False)

    def __attrs_post_init__(self) -> None:
        """Start the timer."""
        super().__attrs_post_init__()
        self.background = Background(self._watch)

    async def run(self, calls: Sequence[Call[object]]) -> None:
        """Run calls until each has a reply or an error."""
        if len(calls) == 1 and (timeout_ms := self.prepare_alone(call := calls[0])):
            call.reply = await self.ask(call.endpoint, call.message, timeout_ms, call)
        else:
            await self._run_in_rounds(calls)

    async def ask(
        self, owner: Endpoint | None, message: list[Any], timeout_ms: int, call: Call[object] | None = None
    ) -> Any:
        """Run one request, given its preferred owner and the timeout in its message, and return the reply.

        Usually a link is idle, and its next read is the reply. In any other case the general path takes over. An error
        is stored in ``call``. A plain request has none, and its error is raised.
        """
        may_be_refused = self.closed or self.breaker.is_suspicious or self.backpressure.retrying
        if owner is None or may_be_refused or (call and self._cancelled):
            unsent = call or plain_call(message)
            await self._run_in_rounds((unsent,))
            return call.reply if call else unsent.result(0)
        now_s = self.host.monotonic()
        link = self.link_to(owner)
        is_busy = self.callers or link.lone or link.backlog
        if not is_busy and link.ready and link.send_frame(link.protocol.frame_alone(message, now_s)):
            link.lone = lone = LoneRequest(message, now_s, self.waiter(1), call)
            if link.backlog:
                link.track_lone()
            if now_s + min(timeout_ms, STALL_MS) / 1000 < self._wakes_s:
                self._wake.set()
            self.callers += 1
            try:
                await lone.waiter.wait()
            except BaseException:
                if call and lone.reply is None:
                    self._cancelled.note(link, (call,))
                raise
            finally:
                self.callers -= 1
            if lone.reply is not None:
                return lone.reply
            assert lone.call is not None
            sent = lone.call
        else:
            sent = call or link.call_for(message, now_s)
            sent.waiter = waiter = self.waiter(1)
            self.submit(link, (sent,), now_s)
            await self._exchange(waiter, ((link, (sent,)),))
        if not sent.failed:
            return sent.reply
        await self._take_rounds(self.retries((sent,)))
        return call.reply if call else sent.result(0)

    async def _run_in_rounds(self, calls: Sequence[Call[object]]) -> None:
        if self.breaker.is_suspicious or self.backpressure.retrying:
            await checkpoint()  # a task that repeats a rejected call must not starve the others
        await self._take_rounds(self.rounds(calls))

    async def _take_rounds(self, rounds: Rounds) -> None:
        try:
            for todo in rounds:
                if isinstance(todo, Sleep):
                    with move_on_after(todo.seconds):
                        await self.background.finished.wait()
                    continue
                now_s = self.host.monotonic()
                waiter = self.waiter(len(todo))
                for call in todo:
                    call.waiter = waiter
                await self._exchange(waiter, self._submit_all(todo, now_s))
        finally:
            rounds.close()

    def _submit_all(self, calls: Sequence[Call[object]], now_s: float) -> _Submitted:
        """Queue each call behind the cancelled request for its claim, or else for the node that the router chooses."""
        submitted: list[tuple[AsyncLink, Sequence[Call[object]]]] = []
        if self._cancelled:
            followers = self._cancelled.followers(calls)
            calls = [call for call in calls if call not in followers]
            for call, link in followers.items():
                call.endpoint = link.endpoint
                submitted.append((link, (call,)))
        for endpoint, group in self.route(calls, now_s).items():
            submitted.append((self.link_to(endpoint), group))
        for link, its_calls in submitted:
            self.submit(link, its_calls, now_s)
        return submitted

    def link_to(self, endpoint: Endpoint) -> AsyncLink:
        """Return the least loaded link to an endpoint, or a new one if all are busy and the limit allows it."""
        links = self._links.get(endpoint)
        if not links:
            return self._open(endpoint)
        if self.settings.connections_per_node == 1:
            return links[0]
        best = min(links, key=lambda link: link.in_flight)
        return self._open(endpoint) if best.in_flight and len(links) < self.settings.connections_per_node else best

    def submit(self, link: AsyncLink, calls: Sequence[Call[object]], now_s: float) -> None:
        """Queue calls for the next flush."""
        link.track_lone()
        link.submit(calls, now_s)
        self._dirty[link] = None
        if link.next_deadline() < self._wakes_s:
            self._wake.set()

    async def _exchange(self, waiter: Waiter, submitted: _Submitted) -> None:
        """Send what is queued, after the other ready tasks have added their calls, and wait for the caller's own."""
        self.callers += 1
        try:
            if self.callers == 1 or waiter.waiting >= _FLUSH_AT_ONCE:
                self.flush()
            elif not self.is_gathering:
                self.is_gathering = True
                try:
                    await checkpoint()
                finally:
                    self.is_gathering = False
                    self.flush()
            await waiter.wait()
        except BaseException:
            for link, calls in submitted:
                self._cancelled.note(link, calls)
            raise
        finally:
            self.callers -= 1

    def flush(self) -> None:
        """Send what was queued."""
        dirty, self._dirty = self._dirty, {}
        for link in dirty:
            link.send()

    async def wait_for_links(self, _: object, until_s: float) -> None:
        """Wait until any link changes, at most until a monotonic time."""
        with move_on_after(until_s - self.host.monotonic()):
            await self._progressed.wait()

    async def wait_for_other_members(self, known: tuple[Endpoint, ...]) -> None:
        """Wait until the members change, none is reachable, or the client closes.

        One caller polls and the others queue behind it, so many subscriptions share one timer.
        """
        await self._wait_to_look()
        lock = self._member_watches.setdefault(known, anyio.Lock())
        try:
            async with lock:
                while not self.closed and not self.router.lost and self.nodes() == known:
                    await self._wait_to_look()
        finally:
            if not lock.locked():
                self._member_watches.pop(known, None)

    async def _wait_to_look(self) -> None:
        with anyio.move_on_after(LOOK_S):
            await self.background.finished.wait()

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run ``work``, which must raise nothing, in a task that is cancelled when the client closes."""
        if self._tasks is None:
            self._early.append(work)
        else:
            self._tasks.start_soon(work)

    async def close(self) -> None:
        """Fail all calls in flight and close all connections."""
        self.closed = True
        await self.background.stop()

    def disconnect(self) -> None:
        """Close all connections. Calls in flight are retried as after a lost connection."""
        for link in self._all_links():
            link.end(ConnectionLost(f"the connection to {link.endpoint} is being renewed"), blame=False)

    def _all_links(self) -> list[AsyncLink]:
        return [link for links in self._links.values() for link in links] + self._retiring

    async def _watch(self, tasks: anyio.abc.TaskGroup) -> None:
        self._tasks = tasks
        while self._early:
            tasks.start_soon(self._early.pop(0))
        for link in self._all_links():
            tasks.start_soon(link.run)
        try:
            while True:
                now_s = self.host.monotonic()
                self._wakes_s = max(self._tick(now_s), now_s + TICK_S)
                with anyio.move_on_after(self._wakes_s - now_s):
                    await self._wake.wait()
                if self._wake.is_set():
                    self._wake = anyio.Event()
                    self._wakes_s = -math.inf
                    await anyio.sleep(TICK_S)
        finally:
            self.closed = True
            for link in self._all_links():
                link.end(UnavailableError(CLOSED), blame=False)

    def _tick(self, now_s: float) -> float:
        """Act on deadlines and idle links; return the next deadline."""
        next_s = now_s + KEEP_ALIVE_S
        for link in self._all_links():
            link.expire(now_s)
            self._keep_alive(link, now_s)
            if link.has_old_secret(now_s):
                self._retire(link)
            next_s = min(next_s, link.next_deadline(), link.secret_check_s)
        if not self.is_gathering:
            self.flush()
        return next_s

    def _retire(self, link: AsyncLink) -> None:
        self._forget(link)
        if link.in_flight:
            self._retiring.append(link)
        else:
            link.end(ConnectionLost(f"the connection to {link.endpoint} is being renewed"), blame=False)

    def _forget(self, link: AsyncLink) -> None:
        links = self._links.get(link.endpoint, [])
        if link in self._retiring:
            self._retiring.remove(link)
        elif link in links:
            links.remove(link)
            if not links:
                del self._links[link.endpoint]

    def _open(self, endpoint: Endpoint) -> AsyncLink:
        link = AsyncLink(endpoint, self.settings, self.router, self.lock, self._on_change)
        self._links.setdefault(endpoint, []).append(link)
        if self._tasks is not None:
            self._tasks.start_soon(link.run)
        return link

    def _on_change(self, link: AsyncLink) -> None:
        if link.failure is None:
            self._wake.set()
            self._drop_unknown()
        else:
            self._forget(link)
        self._progressed.set()
        self._progressed = anyio.Event()

    def _drop_unknown(self) -> None:
        """Close idle links to endpoints that the router has forgotten."""
        known = set(self.router.endpoints.values())
        for link in self._all_links():
            if link.endpoint not in known and not link.in_flight:
                link.end(UnavailableError(f"{link.endpoint} is not a member"), blame=False)

    def _keep_alive(self, link: AsyncLink, now_s: float) -> None:
        if not link.ready or link.failure is not None or now_s - link.protocol.heard_s <= KEEP_ALIVE_S:
            return
        if link.ping is not None and link.ping.error is not None:
            link.end(ConnectionLost(f"{link.endpoint} did not answer a ping"))
        elif not link.in_flight:
            link.ping = self.requests.ping()
            link.ping.deadline_s = now_s + 2 * self.settings.policy.attempt_timeout_s
            self.submit(link, (link.ping,), now_s)
