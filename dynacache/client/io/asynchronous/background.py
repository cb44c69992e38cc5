"""Background tasks that belong to an event loop instead of a task.

A task group must be left by the task that entered it, but applications open a client in one task and close it in
another: start-up and shutdown hooks, pytest-asyncio fixtures. So the group lives in a task of its own.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, Final

import anyio
import anyio.abc
import attrs

from dynacache.client.io.asynchronous.cancellation import uninterrupted
from dynacache.client.io.asynchronous.loops import trio_lowlevel
from dynacache.errors import InvalidRequest

OTHER_LOOP: Final = "this client was opened in another event loop, and its subscriptions work only there"


def current_loop() -> Any:
    """Return what identifies the running event loop."""
    lowlevel = trio_lowlevel()
    return lowlevel.current_trio_token() if lowlevel and lowlevel.in_trio_task() else asyncio.get_running_loop()


def _is_of_trio(loop: Any) -> bool:
    return not isinstance(loop, asyncio.AbstractEventLoop)


def is_stopped(loop: Any) -> bool:
    """Return whether this is an asyncio loop that is not running. Trio cannot stop with tasks left."""
    return isinstance(loop, asyncio.AbstractEventLoop) and not loop.is_running()


def call_in_loop(loop: Any, function: Callable[[], object]) -> None:
    """From any thread, have an event loop call a function soon, unless that loop has shut down."""
    with contextlib.suppress(RuntimeError):
        (loop.run_sync_soon if _is_of_trio(loop) else loop.call_soon_threadsafe)(function)


@attrs.define(eq=False, repr=False)
class Background:
    """Runs ``main`` with a task group until `stop` is called or the event loop shuts down."""

    _main: Callable[[anyio.abc.TaskGroup], Awaitable[None]]
    finished: anyio.Event = attrs.field(factory=anyio.Event, init=False)
    loop: Any = attrs.field(factory=current_loop, init=False)
    _scope: anyio.CancelScope = attrs.field(factory=anyio.CancelScope, init=False)
    _task: Any = attrs.field(init=False)
    """Asyncio keeps only weak references to tasks."""
    _error: Exception | None = attrs.field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        """Start the task."""
        if _is_of_trio(self.loop):
            self._task = trio_lowlevel().spawn_system_task(self._run, name="dynacache")
        else:
            self._task = self.loop.create_task(self._run(), name="dynacache")
            self._task.add_done_callback(lambda _: self.finished.set())  # it may be cancelled before it starts

    def check_loop(self) -> None:
        """Raise InvalidRequest in any other event loop, where waiting for these tasks would hang."""
        if current_loop() is not self.loop:
            raise InvalidRequest(OTHER_LOOP)

    def cancel_soon(self) -> None:
        """From any thread, ask the tasks' event loop to cancel them."""
        call_in_loop(self.loop, self._scope.cancel)

    async def stop(self) -> None:
        """Cancel the tasks and wait for them. From another event loop, only ask their own loop to cancel them."""
        if current_loop() is not self.loop:
            self.cancel_soon()
            return
        self._scope.cancel()
        await uninterrupted(self.finished.wait)
        if self._error is not None:
            raise self._error

    async def _run(self) -> None:
        try:
            with self._scope:
                async with anyio.create_task_group() as tasks:
                    await self._main(tasks)
        except Exception as error:
            self._error = error
        finally:
            self.finished.set()
            del self._main  # it is a method of this object's owner
