"""Runs the asynchronous client's writes to their end, even if their callers are cancelled.

A write that is interrupted leaves the cache stale, or loses a queued row. So writes run in shielded tasks, and the
client waits for them when it closes, or when its event loop shuts down without that. The loop's shutdown also ends the
client's connections, so the remaining requests then go over blocking ones.

A write is in one of these states:

- *Scheduled*: `AsyncRuntime.complete` has asked for its task. If the loop shuts down now, that task never starts.
- *Running*: its task takes its steps through `Lasting`. Closing the client waits for it.
- *Queued*: with write-behind, its row waits in a queue. Another task drains that, and closing the client flushes it.
- *Done*: its caller gets the outcome. If that caller was cancelled, an error is logged instead.
"""

import enum
import functools
import inspect
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import anyio
import attrs

from dynacache.caching.io.runtime import LOG
from dynacache.caching.io.tasks import TaskRuntime
from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.driver import Run, drive, take_step
from dynacache.client.io.asynchronous.pool import AsyncPool
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.steps import Invoke, Step, Steps
from dynacache.errors import UncertainError

_POLL_S: Final = 0.01


class _WriteState(enum.Enum):
    SCHEDULED = enum.auto()
    RUNNING = enum.auto()


@attrs.define(eq=False)
class Lasting:
    """Takes the steps of one task, which must be shielded by ``scope``."""

    pool: AsyncPool
    take_normally: Callable[[Step], Awaitable[Any]]
    scope: anyio.CancelScope = attrs.field(factory=lambda: anyio.CancelScope(shield=True))

    async def take(self, step: Step) -> Any:
        """Take a step. No shield stops the cancellation with which asyncio shuts down, so it is repeated after that."""
        if isinstance(step, Invoke) and step.blocks and not inspect.iscoroutinefunction(step.function):
            step = attrs.evolve(step, function=_once(step.function))
        try:
            if not (isinstance(step, Sequence) and self.pool.closed):
                outcome = await self.take_normally(step)
                if not (isinstance(step, Sequence) and self.pool.closed):
                    return outcome
        except anyio.get_cancelled_exc_class():
            if self.scope.cancel_called:
                raise
        if isinstance(step, Sequence):
            return self._run_blocking([call for call in step if call.failed])
        return await self.take_normally(step)

    def _run_blocking(self, calls: Sequence[Call[Any]]) -> None:
        again = [attrs.evolve(call, reply=None, error=None, waiter=None, attempts=0, tried=()) for call in calls]
        with BlockingSession(attrs.evolve(self.pool.settings, lazy=True, near_cache=None, zone="")) as session:
            session.run(again)
        for call, repeated in zip(calls, again, strict=True):
            call.reply, call.error = repeated.reply, repeated.error


class AsyncRuntime(TaskRuntime):
    """The runtime of an asynchronous client, whose writes outlast their callers."""

    def __init__(self, session: AsyncSession) -> None:
        super().__init__(session.pool, session.run, session.pool.spawn)
        self._session = session
        self._lasting = partial(Lasting, session.pool)
        self._is_guarded = False
        self._drains: set[Lasting] = set()
        self._writes: dict[anyio.Event, _WriteState] = {}
        """The state of each unfinished write, by the event of its end."""

    def start_writing(self, steps: Steps[None]) -> None:
        """Run steps in a new task, which is cancelled only after the queues have been finished."""
        lasting = self._lasting(partial(take_step, self._session.run))

        async def work() -> None:
            try:
                with lasting.scope:
                    await drive(lasting.take, steps)
            except Exception:
                LOG.exception("a background task failed")
            finally:
                self._drains.discard(lasting)

        self._drains.add(lasting)
        self._spawn(work)

    async def complete(self, run: Run, steps: Steps[None]) -> None:
        """Run steps to their end, even if the caller is cancelled. An error that it cannot get is then logged."""
        done = anyio.Event()
        lasting = self._lasting(partial(take_step, run))
        is_awaited = True
        errors: list[Exception] = [UncertainError("the write was interrupted")]

        async def work() -> None:
            self._writes[done] = _WriteState.RUNNING
            try:
                with lasting.scope:
                    await drive(lasting.take, steps)
                errors.clear()
            except Exception as error:
                errors[0] = error
            finally:
                del self._writes[done]
                done.set()
                if errors and not is_awaited:
                    LOG.error("a write failed after its caller was cancelled: %r", errors[0])

        if not self._is_guarded:
            self._is_guarded = True
            self._spawn(self._guard)
        self._writes[done] = _WriteState.SCHEDULED
        self._spawn(work)
        try:
            await done.wait()
        finally:
            is_awaited = False
        if errors:
            raise errors[0]

    async def wait_for_writes(self) -> None:
        """Wait for the writes that have begun. When asyncio shuts down, a task that has not started never will."""
        for done in list(self._writes):
            while self._will_end(done):  # noqa: ASYNC110
                await anyio.sleep(_POLL_S)

    def _will_end(self, done: anyio.Event) -> bool:
        state = self._writes.get(done)
        return state is _WriteState.RUNNING or (state is _WriteState.SCHEDULED and not self.closed)

    async def finish(self) -> None:
        """Wait for the writes that have begun, and flush the write-behind queues."""
        await self._finish(partial(take_step, self._session.run))

    async def _finish(self, take: Callable[[Step], Awaitable[Any]]) -> None:
        with anyio.CancelScope(shield=True):
            await self.wait_for_writes()
            await drive(take, self.finish_queues())

    async def _guard(self) -> None:
        """Finish when the client's tasks are cancelled, as they are at the end of the event loop."""
        try:
            await anyio.sleep_forever()
        except anyio.get_cancelled_exc_class():
            try:
                await self._finish(self._lasting(partial(take_step, self._session.run)).take)
            except Exception as error:
                LOG.error("write-behind could not finish at exit: %r", error)
            finally:
                for drain in self._drains:
                    drain.scope.cancel()
            raise


def _once(function: Callable[[], Any]) -> Callable[[], Any]:
    """Return a function whose second call waits for the first, which may still run in another thread."""
    lock = threading.Lock()
    remembered = functools.cache(function)

    def call() -> Any:
        with lock:
            return remembered()

    return call
