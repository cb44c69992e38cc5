"""The runtimes of the caching patterns in tasks of asyncio or Trio."""

import weakref
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any, TypeVar

from dynacache.caching.io.runtime import LOG, RealRuntime
from dynacache.caching.io.threads import BlockingRuntime
from dynacache.caching.loading.load import MISSING
from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.background import Background, current_loop, is_stopped
from dynacache.client.io.asynchronous.driver import Run, perform_in_task
from dynacache.client.io.asynchronous.threads import SharedEvent, Workers
from dynacache.client.io.asynchronous.waiting import load_backend
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.pool import Pool
from dynacache.client.steps import Invoke, Steps
from dynacache.common.encoding.values import Key

T = TypeVar("T")

_Work = Callable[[], Coroutine[Any, Any, None]]


class TaskRuntime(RealRuntime):
    """Performs steps in the calling task, and background work in the tasks that ``spawn`` starts."""

    in_task = True

    def __init__(self, pool: Pool, run: Run, spawn: Callable[[_Work], None]) -> None:
        super().__init__(pool)
        self.lock = pool.monitor.lock
        self.local_loads = pool.monitor.task_loads
        self._run, self._spawn = run, spawn

    def new_event(self) -> SharedEvent:
        """Return an event for `Sleep`."""
        return SharedEvent()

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
    """The runtime of an event loop that has no connections of its own. Requests run in worker threads.

    An ordinary load leaves no task behind, so the loop may be closed or dropped as soon as the load returns.
    """

    def __init__(self, session: BlockingSession) -> None:
        self.workers = Workers.of(session.pool)
        super().__init__(session.pool, partial(self.workers.call, session.run), self._start_task)
        self._session = session
        self.sending_limit = session.pool.settings.connections_per_node
        self._in_threads = BlockingRuntime.of(session)
        self._loop = weakref.ref(current_loop())
        self._tasks: dict[_Work, Background] = {}

    @classmethod
    def of(cls, session: BlockingSession) -> "LoopRuntime":
        """Return the runtime in the running event loop."""
        by_loop = BlockingRuntime.of(session).in_loops
        loop = current_loop()
        runtime: LoopRuntime | None = by_loop.get(loop)
        if runtime is None:
            load_backend()
            with session.pool.lock:
                for other in list(by_loop):  # an unfinished task keeps its loop from being collected
                    if is_stopped(other) and other.is_closed():
                        del by_loop[other]
                runtime = by_loop[loop] = cls(session)
        return runtime

    @property
    def closed(self) -> bool:
        """Whether the client has been closed, or the event loop has stopped."""
        loop = self._loop()
        return super().closed or loop is None or is_stopped(loop)

    def perform(self, run: Callable[[Sequence[Call[Any]]], None], steps: Steps[T]) -> Awaitable[T]:
        """Run steps in the calling task, and their calls in worker threads."""
        return perform_in_task(partial(self.workers.call, run), self.host.for_task(run, steps))

    def start_renewing(self, steps: Steps[None]) -> None:
        """Run steps in a new thread."""
        self._in_threads.start(steps)

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in a new task. The release of a lease must not overtake the cancelled read that asks for it."""
        abandoned, self.workers.abandoned = self.workers.abandoned, None

        def afterwards() -> Steps[Any]:
            if abandoned is not None:
                yield Invoke(abandoned.acquire, blocks=True)
                abandoned.release()
            yield from steps

        super().start(self.host.for_task(self._session.run, afterwards()))

    def _start_task(self, work: _Work) -> None:
        async def run(_: object) -> None:
            try:
                await work()
            finally:
                del self._tasks[work]

        self._tasks[work] = Background(run)


def wrap_async(
    key_of: Callable[..., Key], near: Callable[[Key], Any] | None, load: Callable[..., Awaitable[Any]]
) -> Any:
    """Return the wrapper of a cached async function."""

    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        key = key_of(args, kwargs)
        if near is not None and (value := near(key)) is not MISSING:
            return value
        return await load(key, args, kwargs)

    return wrapper
