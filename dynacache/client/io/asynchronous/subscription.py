"""Key events for the asynchronous client: an async context manager to iterate over.

What: one task for each member asks it for events; what they hear meets in a channel without room, from which the
iterator takes.

Invariant: a caller who does not take holds the tasks back, and with them the next questions, so nothing piles up here;
what then overflows at the nodes is counted there and told. Leaving the block, also by an exception or a cancellation,
ends every task, each with a word to its node, which has a place free then. A subscription that can never work (key
events are off) raises where the caller enters or iterates.

Why a context manager and not a bare generator: a task group must not outlive the block that opened it, and a generator
that is dropped half-way is closed whenever the collector gets to it.
"""

import contextlib
from collections import deque
from types import TracebackType
from typing import Any, Self

import anyio
import anyio.abc
import attrs
from anyio.streams.memory import MemoryObjectReceiveStream, MemoryObjectSendStream

from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.watching import FAREWELL_S, Conversation, Conversations, EventsLost, KeyEvent, Watch
from dynacache.entropy import draw_random, wall_ms_now
from dynacache.errors import DynacacheError

__all__ = ["AsyncSubscription"]

_LOOK_S = 0.5
"""How often the members are looked at."""

_Told = list[KeyEvent | EventsLost]


@attrs.define(eq=False)
class AsyncSubscription:
    """Enter it, then iterate: each item is a `KeyEvent`, or an `EventsLost` where some were."""

    _session: AsyncSession
    _watch: Watch
    _timeout_s: float
    _conversations: Conversations = attrs.field(init=False)
    _scopes: dict[Conversation, anyio.CancelScope] = attrs.field(init=False, factory=dict)
    _ready: deque[KeyEvent | EventsLost] = attrs.field(init=False, factory=deque)
    _failure: DynacacheError | None = attrs.field(init=False, default=None)
    _moved: anyio.Event = attrs.field(init=False)
    _tasks: anyio.abc.TaskGroup | None = attrs.field(init=False, default=None)
    _sender: MemoryObjectSendStream[_Told] = attrs.field(init=False)
    _receiver: MemoryObjectReceiveStream[_Told] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Prepare for the first conversations."""
        self._conversations = Conversations(self._watch, draw_random())

    async def __aenter__(self) -> Self:
        """Return once every node that can be reached has taken the subscription. Raises Overloaded if one is full,
        UnavailableError if none could be reached, InvalidRequest if key events are off."""
        self._sender, self._receiver = anyio.create_memory_object_stream[_Told](0)
        self._moved = anyio.Event()
        tasks = self._tasks = anyio.create_task_group()
        await tasks.__aenter__()
        try:
            tasks.start_soon(self._look, tasks)
            with anyio.move_on_after(self._timeout_s):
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

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> KeyEvent | EventsLost:
        while not self._ready:
            if self._failure is not None:
                raise self._failure
            if self._tasks is None:
                raise StopAsyncIteration
            self._ready.extend(await self._receiver.receive())
        return self._ready.popleft()

    async def _look(self, tasks: anyio.abc.TaskGroup) -> None:
        """Hold a conversation with every member, whoever comes and goes."""
        while True:
            begun, ended = self._conversations.follow(self._session.router.nodes)
            for one in begun:
                tasks.start_soon(self._converse, one)
            for one in ended:
                scope = self._scopes.pop(one, None)
                if scope is not None:
                    scope.cancel()
            await anyio.sleep(_LOOK_S)

    async def _converse(self, one: Conversation) -> None:
        with anyio.CancelScope() as scope:
            self._scopes[one] = scope
            try:
                await self._follow(one)
            finally:
                await self._leave(one)

    async def _follow(self, one: Conversation) -> None:
        """Ask for events until cancelled, or until it turns out that there will never be any."""
        while True:
            call: Any = one.next_call()
            await self._session.run_one(call)
            try:
                told = one.answered(call, wall_ms_now())
            except DynacacheError as error:
                self._failure = self._failure or error
                self._move()
                await self._sender.send([])  # wakes the iterator, which raises the failure
                return
            self._move()
            if told:
                await self._sender.send(told)
            if one.pause_s:
                await anyio.sleep(one.pause_s)

    async def _leave(self, one: Conversation) -> None:
        """Tell the node that nobody listens any more, whatever has been cancelled. Where the client itself is closing
        there is nobody left to do it, but its connections end, which tells the node as well."""
        call = one.farewell()
        if call is not None:
            with anyio.move_on_after(FAREWELL_S, shield=True), contextlib.suppress(DynacacheError):
                await self._session.run_one(call)

    def _move(self) -> None:
        self._moved.set()
        self._moved = anyio.Event()

    async def _close(self) -> None:
        tasks, self._tasks = self._tasks, None
        if tasks is not None:
            tasks.cancel_scope.cancel()
            try:
                await tasks.__aexit__(None, None, None)
            finally:
                self._sender.close()
                self._receiver.close()
