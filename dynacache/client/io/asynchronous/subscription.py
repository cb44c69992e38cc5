"""Subscriptions for the asynchronous client.

One task per member polls it for events, offers them to the caller, and waits until they are taken. A slow caller
therefore holds back the next polls, and queues overflow at the nodes, which report it. Taking involves no await, so a
cancelled caller loses nothing. Each task unsubscribes when it is cancelled.
"""

import contextlib
import math
from collections import deque
from typing import Self, TypeVar

import anyio
import anyio.abc
import attrs

from dynacache.client.bindings import Awaited, bind
from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import move_on_after
from dynacache.client.io.asynchronous.driver import awaited, perform_in_task
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.subscription import BaseSubscription, feed_near_cache
from dynacache.client.near import NearStore
from dynacache.client.settings import Settings
from dynacache.client.watching import FAREWELL_S, Conversation, rediscovery
from dynacache.common.entropy import wall_ms_now
from dynacache.common.interests import EventsLost
from dynacache.errors import DynacacheError

ItemT = TypeVar("ItemT")


@bind(steps=awaited)
class AsyncSubscription(BaseSubscription[Awaited, ItemT]):
    """A stream of `KeyEvent` items from `AsyncClient.subscribe`, or of `Message` items from `AsyncClient.listen`.

    Enter it with ``async with``, and iterate with ``async for``. An `EventsLost` stands for items that were missed.
    """

    _session: AsyncSession

    def _open(self) -> None:
        self._scopes: dict[Conversation[ItemT], anyio.CancelScope] = {}
        self._offers: deque[tuple[list[ItemT | EventsLost], anyio.Event]] = deque()
        """The items of a poll, with the event that lets its task go on."""
        self._failure: DynacacheError | None = None
        self._moved, self._is_running = anyio.Event(), True
        self._background = Background(self._look)

    async def __aenter__(self) -> Self:
        """Wait until every reachable node has accepted the subscription.

        Raises Overloaded if a node has no free slot, UnavailableError if none is reachable, and InvalidRequest if key
        events are off.
        """
        await perform_in_task(self._run, self._subscribe())
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ItemT | EventsLost:
        item = self._ready.popleft() if self._ready else await self.get()
        if item is None:
            raise StopAsyncIteration
        return item

    async def _turn(self, until_s: float) -> None:
        """Take an offer only when nothing is ready, so that unread items stay bounded."""
        self._background.check_loop()
        if self._is_running and self._failure is None and (self._ready or not self._offers):
            with move_on_after(until_s - self._host.monotonic()):
                await self._moved.wait()
        if self._offers and not self._ready:
            items, taken = self._offers.popleft()
            self._ready.extend(items)
            taken.set()
        elif self._is_open and self._failure is not None:
            raise self._failure
        elif not self._is_running:
            await self._close()

    async def _look(self, tasks: anyio.abc.TaskGroup) -> None:
        """Keep one task for each member."""
        try:
            while True:
                pool = self._session.pool
                nodes = pool.nodes()
                begun, ended = self._conversations.follow(nodes)
                for one in begun:
                    self._scopes[one] = scope = anyio.CancelScope()
                    tasks.start_soon(self._converse, one, scope, tasks)
                for one in ended:
                    self._scopes.pop(one).cancel()
                await pool.wait_for_other_members(nodes)
                await self._session.run(rediscovery(pool.router, self._timeout_s))
        except DynacacheError as error:
            self._fail(error, tasks)
        finally:
            self._is_running = False
            self._move()

    async def _converse(self, one: Conversation[ItemT], scope: anyio.CancelScope, tasks: anyio.abc.TaskGroup) -> None:
        """Poll one member until cancelled, or until an error shows that there will never be events."""
        with scope:
            try:
                while True:
                    call = one.next_call()
                    await self._run((call,))
                    items = one.answered(call, wall_ms_now())
                    del call  # neither the reply nor the items may stay in memory while this task waits
                    self._move()
                    if items:
                        self._offers.append((items, taken := anyio.Event()))
                        await taken.wait()
                    del items
                    if delay_s := one.delay_s(self._host.monotonic()):
                        await anyio.sleep(delay_s)
            except DynacacheError as error:
                self._fail(error, tasks)
            finally:
                await self._leave(one)

    async def _leave(self, one: Conversation[ItemT]) -> None:
        """Unsubscribe, even when cancelled. If the client is already closed, the node frees the slot by itself."""
        call = one.farewell()
        if call is not None:
            with anyio.move_on_after(FAREWELL_S, shield=True), contextlib.suppress(DynacacheError):
                await self._session.run((call,))

    def _fail(self, error: DynacacheError, tasks: anyio.abc.TaskGroup) -> None:
        self._failure = self._failure or error
        self._move()
        tasks.cancel_scope.cancel()

    def _move(self) -> None:
        self._moved.set()
        self._moved = anyio.Event()

    async def _close(self) -> None:
        if self._is_open:
            self._is_open = False
            try:
                await self._background.stop()
            finally:
                self._offers.clear()


@attrs.define(eq=False)
class AsyncNearFeed:
    """Keeps a near cache current: a task with connections of its own, in the client's event loop."""

    settings: Settings
    store: NearStore
    _background: Background | None = None
    _settled: anyio.Event = attrs.field(init=False)

    def start(self) -> None:
        """Start the task unless it is running."""
        if self._background is None or self._background.finished.is_set():
            self._settled = anyio.Event()
            self._background = Background(self._follow)

    async def wait_settled(self) -> None:
        """Start, and wait briefly, so that the first reads can be kept."""
        self.start()
        with move_on_after(self.settings.options.timeout_s):
            await self._settled.wait()

    async def stop(self) -> None:
        """Unsubscribe, and wait for the task."""
        background, self._background = self._background, None
        if background is not None:
            await background.stop()
        self.store.reset()

    def move(self, settings: Settings) -> None:
        """Cancel the task from any thread. The next `start` uses other settings."""
        self.settings = settings
        background, self._background = self._background, None
        if background is not None:
            background.cancel_soon()

    async def _follow(self, _: anyio.abc.TaskGroup) -> None:
        settled = self._settled
        async with AsyncSession(attrs.evolve(self.settings, lazy=True, near_cache=None)) as session:
            await perform_in_task(
                session.run, feed_near_cache(self.store, session, AsyncSubscription, settled, math.inf)
            )
