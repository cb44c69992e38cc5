"""Subscriptions for the asynchronous client.

One task per member polls it for events, offers them to the caller, and waits until they are taken. A slow caller
therefore holds back the next polls, and queues overflow at the nodes, which report it. Taking involves no await, so a
cancelled caller loses nothing. Each task unsubscribes when it is cancelled.
"""

import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from types import TracebackType
from typing import Any, Generic, Self, TypeVar

import anyio
import anyio.abc
import attrs

from dynacache.client.calls import Call
from dynacache.client.channels import changed_interest
from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import move_on_after, uninterrupted
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.options import Duration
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
from dynacache.errors import DynacacheError

ItemT = TypeVar("ItemT")


@attrs.define(eq=False)
class AsyncSubscription(Generic[ItemT]):
    """A stream of `KeyEvent` items from `AsyncClient.subscribe`, or of `Message` items from `AsyncClient.listen`.

    Enter it with ``async with``, and iterate with ``async for``. An `EventsLost` stands for items that were missed.
    """

    _session: AsyncSession
    _interest: Interest[ItemT]
    _timeout_s: float
    _run: Callable[[Sequence[Call[Any]]], Awaitable[None]]
    """Sends the subscription's requests. A gateway checks them against its caller's token there."""
    _conversations: Conversations[ItemT] = attrs.field(init=False)
    _scopes: dict[Conversation[ItemT], anyio.CancelScope] = attrs.field(init=False, factory=dict)
    _ready: deque[ItemT | EventsLost] = attrs.field(init=False, factory=deque)
    _failure: DynacacheError | None = attrs.field(init=False, default=None)
    _moved: anyio.Event = attrs.field(init=False)
    _background: Background | None = attrs.field(init=False, default=None)
    _offers: deque[tuple[list[ItemT | EventsLost], anyio.Event]] = attrs.field(init=False, factory=deque)
    """The items of a poll, with the event that lets its task go on."""
    _is_running: bool = attrs.field(init=False, default=False)

    def __attrs_post_init__(self) -> None:
        """Prepare for the first conversations."""
        self._conversations = Conversations(self._interest, draw_random(), SPARE_ATTEMPTS)

    async def __aenter__(self) -> Self:
        """Wait until every reachable node has accepted the subscription.

        Raises Overloaded if a node has no free slot, UnavailableError if none is reachable, and InvalidRequest if key
        events are off.
        """
        if self._session.pool.router.table is None:
            await self._session.run((self._session.requests.ping(timeout=self._timeout_s),))
        self._moved, self._is_running = anyio.Event(), True
        self._background = Background(self._look)
        try:
            with move_on_after(self._timeout_s):
                while self._failure is None and not self._conversations.are_settled:
                    await self._moved.wait()
            if self._failure is not None:
                raise self._failure
            self._conversations.require_begun()
        except BaseException:
            await self._close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._close()

    @property
    def nodes(self) -> list[str]:
        """The nodes that have accepted the subscription."""
        return self._conversations.subscribed

    async def get(self, timeout: Duration | None = None) -> ItemT | EventsLost | None:
        """Return the next item, or None once ``timeout`` seconds have passed or the subscription is closed."""
        until_s, has_waited = time.monotonic() + patience_s(timeout), False
        while not self._ready and self._background is not None:
            self._background.check_loop()
            if self._offers:
                items, taken = self._offers.popleft()
                self._ready.extend(items)
                taken.set()
            elif self._failure is not None:
                raise self._failure
            elif not self._is_running:
                await self._close()
            elif has_waited and time.monotonic() >= until_s:
                break
            else:  # at least once, so that a loop without a timeout lets the polls run
                with move_on_after(until_s - time.monotonic()):
                    await self._moved.wait()
                has_waited = True
        return self._ready.popleft() if self._ready else None

    async def change(self, *channels: Key, patterns: Iterable[Key] = ()) -> None:
        """Replace the channels and patterns of a subscription from ``listen``. Queued messages are still delivered.

        Raises InvalidRequest or Overloaded, and then keeps the previous ones.
        """
        before = self._conversations.wanted
        wanted = changed_interest(before, channels, patterns)

        async def change_or_restore() -> None:
            if refusal := await self._change(wanted):
                await self._change(before)
                raise refusal

        await uninterrupted(change_or_restore)

    async def _change(self, interest: Interest[ItemT]) -> DynacacheError | None:
        calls = self._conversations.change(interest)
        await self._run(list(calls.values()))
        return self._conversations.changed(calls)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ItemT | EventsLost:
        item = self._ready.popleft() if self._ready else await self.get()
        if item is None:
            raise StopAsyncIteration
        return item

    async def _look(self, tasks: anyio.abc.TaskGroup) -> None:
        """Keep one task for each member."""
        try:
            while True:
                pool = self._session.pool
                begun, ended = self._conversations.follow(pool.nodes())
                for one in begun:
                    self._scopes[one] = scope = anyio.CancelScope()
                    tasks.start_soon(self._converse, one, scope, tasks)
                for one in ended:
                    self._scopes.pop(one).cancel()
                with anyio.move_on_after(LOOK_S):
                    await pool.background.finished.wait()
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
                    if one.pause_s:
                        await anyio.sleep(one.pause_s)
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
        background, self._background = self._background, None
        if background is not None:
            try:
                await background.stop()
            finally:
                self._offers.clear()
