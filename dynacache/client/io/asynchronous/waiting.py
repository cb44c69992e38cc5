"""Waits for a batch of calls, and for a socket, in the cheapest way that each event loop offers.

One task waits for a batch, once. Calls may end before it starts waiting or after it was cancelled. The task is parked
directly, which costs a third as much as an event.
"""

import asyncio
import contextlib
import inspect
import socket
import sys
from collections.abc import Callable
from typing import Any, Protocol

import anyio
import attrs

from dynacache.client.io.asynchronous.loops import in_trio_run, trio_lowlevel
from dynacache.common.imports import IMPORTING


class Waiter(Protocol):
    """Counts down; wakes its task at zero."""

    waiting: int

    def __init__(self, waiting: int) -> None: ...

    def done_one(self) -> None:
        """One call has ended."""

    async def wait(self) -> None:
        """Return when all calls have ended."""


@attrs.define(eq=False)
class TrioWaiter:
    """For tasks of Trio."""

    waiting: int
    _task: Any = attrs.field(default=None, init=False)

    def done_one(self) -> None:
        """One call has ended."""
        self.waiting -= 1
        if not self.waiting and self._task is not None:
            trio_lowlevel().reschedule(self._task)
            self._task = None

    async def wait(self) -> None:
        """Return when all calls have ended."""
        if self.waiting:
            self._task = trio_lowlevel().current_task()
            await trio_lowlevel().wait_task_rescheduled(self._abort)

    def _abort(self, _: object) -> Any:
        self._task = None
        return trio_lowlevel().Abort.SUCCEEDED


@attrs.define(eq=False)
class EventWaiter:
    """For tasks of asyncio."""

    waiting: int
    _future: asyncio.Future[None] | None = attrs.field(default=None, init=False)

    def done_one(self) -> None:
        """One call has ended."""
        self.waiting -= 1
        if not self.waiting and self._future is not None and not self._future.done():
            self._future.set_result(None)

    async def wait(self) -> None:
        """Return when all calls have ended."""
        if self.waiting:
            self._future = asyncio.get_running_loop().create_future()
            await self._future


def load_backend() -> None:
    """Have AnyIO import its module for the running event loop now. It would otherwise do so without the lock."""
    with IMPORTING:
        anyio.get_cancelled_exc_class()


def waiter_type() -> type[TrioWaiter] | type[EventWaiter]:
    """Return the waiter class for the current event loop. Each new pool asks before it uses AnyIO."""
    load_backend()
    return TrioWaiter if in_trio_run() else EventWaiter


async def whenever_readable(sock: socket.socket, callback: Callable[[], None]) -> None:
    """Call ``callback`` each time that a socket is readable, until cancelled.

    Asyncio calls it from the loop itself if it can, which saves two system calls and a pass for each reply.
    """
    if not in_trio_run():
        loop = asyncio.get_running_loop()
        with contextlib.suppress(NotImplementedError):  # the default loop on Windows
            loop.add_reader(sock, callback)
            try:
                await anyio.sleep_forever()
            finally:
                loop.remove_reader(sock)
    while True:
        await anyio.wait_readable(sock)
        callback()


def marked_async(operation: Callable[..., Any]) -> Callable[..., Any]:
    """Mark an operation that returns a coroutine, so that mocks and frameworks know to await it.

    An ``async def`` would read its arguments only when it is awaited, and they may have changed by then.
    """

    def marked(*args: Any, **kwargs: Any) -> Any:
        return operation(*args, **kwargs)

    marked.__name__ = operation.__name__  # with ``__wrapped__``, a mock would look past the mark
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(marked)
    else:
        vars(marked)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return marked
