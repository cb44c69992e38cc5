"""The runtimes of the caching patterns in tasks of asyncio or Trio."""

import threading
from collections.abc import Awaitable, Callable, Coroutine, MutableMapping, Sequence
from functools import partial
from typing import Any, TypeVar

import anyio
import anyio.to_thread

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.background import Background, current_loop
from dynacache.client.io.asynchronous.driver import Run, perform_in_task
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.patterns.runtime import LOG, RealRuntime
from dynacache.client.io.pool import Pool
from dynacache.client.patterns.loading import MISSING
from dynacache.client.steps import Invoke, Steps
from dynacache.client.values import Key

T = TypeVar("T")

_Work = Callable[[], Coroutine[Any, Any, None]]


class TaskRuntime(RealRuntime):
    """Performs steps in the calling task, and background work in the tasks that ``spawn`` starts."""

    def __init__(self, pool: Pool, run: Run, spawn: Callable[[_Work], None]) -> None:
        super().__init__(pool)
        self._run, self._spawn = run, spawn

    def new_event(self) -> anyio.Event:
        """Return an event for `Sleep`."""
        return anyio.Event()

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in a new task."""
        if not self.closed:
            self._spawn(partial(self._perform_alone, steps))

    async def _perform_alone(self, steps: Steps[Any]) -> None:
        try:
            await perform_in_task(self._run, steps)
        except Exception:
            if not self.closed:
                LOG.exception("a background task failed")


class LoopRuntime(TaskRuntime):
    """The runtime of a synchronous client's async functions in one event loop. Requests run in worker threads."""

    def __init__(self, session: BlockingSession) -> None:
        super().__init__(session.pool, partial(self.in_thread, session.run), self._start_task)
        self.sending_limit = session.pool.settings.connections_per_node
        self._threads = anyio.CapacityLimiter(2 * self.sending_limit)
        """Not the default limiter, which the application's own work can use up."""
        self._tasks: dict[_Work, Background] = {}
        self._abandoned: threading.Lock | None = None

    @classmethod
    def of(cls, session: BlockingSession, by_loop: MutableMapping[Any, "LoopRuntime"]) -> "LoopRuntime":
        """Return the runtime in the running event loop."""
        loop = current_loop()
        return by_loop.get(loop) or by_loop.setdefault(loop, cls(session))

    def perform(self, run: Callable[[Sequence[Call[Any]]], None], steps: Steps[T]) -> Awaitable[T]:
        """Run steps in the calling task, and their calls in worker threads."""
        return perform_in_task(partial(self.in_thread, run), steps)

    async def in_thread(self, function: Callable[[Any], T], argument: Any) -> T:
        """Call a function of the client. If the task is cancelled, the thread goes on alone."""
        running = threading.Lock()

        def call() -> T:
            with running:
                return function(argument)

        try:
            return await anyio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=self._threads)
        except anyio.get_cancelled_exc_class():
            self._abandoned = running
            raise

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in a new task. The release of a lease must not overtake the cancelled read that asks for it."""
        abandoned, self._abandoned = self._abandoned, None

        def afterwards() -> Steps[Any]:
            if abandoned is not None:
                yield Invoke(abandoned.acquire, blocks=True)
                abandoned.release()
            yield from steps

        super().start(afterwards())

    def _start_task(self, work: _Work) -> None:
        async def run(_: object) -> None:
            try:
                await work()
            finally:
                del self._tasks[work]

        self._tasks[work] = Background(run)


def wrap_async(key_of: Callable[..., Key], near: Callable[[Key], Any], load: Callable[..., Awaitable[Any]]) -> Any:
    """Return the wrapper of a cached async function."""

    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        value = near(name := key_of(args, kwargs))
        return await load(name, args, kwargs) if value is MISSING else value

    return wrapper
