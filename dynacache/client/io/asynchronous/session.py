"""Runs the asynchronous client's calls in the caller's task.

The client's tasks and their connections belong to one event loop, its home. A lazy client makes its home in the loop of
a call that finds it without one. Calls from other loops use blocking connections in worker threads, so those loops hold
no sockets and can end at any time.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

import attrs

from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.io.asynchronous.background import OTHER_LOOP, current_loop
from dynacache.client.io.asynchronous.cancellation import uninterrupted
from dynacache.client.io.asynchronous.driver import perform_in_task
from dynacache.client.io.asynchronous.pool import AsyncPool
from dynacache.client.io.asynchronous.threads import Workers
from dynacache.client.io.blocking.pool import BlockingPool
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.monitor import Monitor
from dynacache.client.io.session import Session
from dynacache.client.io.simulated import Route
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.unsettled import UNSETTLED
from dynacache.errors import InvalidRequest, UnavailableError

_BLOCKING_CONNECTIONS: Final = 16
_NOT_OPEN: Final = "the client is not open, or was closed: use `async with` or `await client.open()`"
_NOT_SYNCHRONOUS: Final = "dynacache.connect returns the async client: use `async with`, or `dynacache.Client`"


@attrs.frozen
class _InThreads:
    """Runs calls outside the home loop."""

    pool: BlockingPool

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        await Workers.of(self.pool).call(self.pool.run, calls)


def _set_hot(all_shortcuts: Sequence[Shortcuts], node: str, hashes: object) -> None:
    for shortcuts in all_shortcuts:
        shortcuts.set_hot(node, hashes)


class AsyncSession(Session):
    """The connections of one asynchronous client."""

    def __init__(self, settings: Settings, route: Route | None = None) -> None:
        """Create a closed client. Use `dynacache.connect` instead of calling this."""
        self.config = settings
        self._monitor = Monitor.of(settings)
        super().__init__(settings, self.router, route)
        self._pool: AsyncPool | None = None
        self._opens_on_use = settings.lazy
        """True for a lazy client until `open` or `aclose` is called."""
        self._blocking: BlockingSession | None = None

    @property
    def monitor(self) -> Monitor:
        """The router and circuit breaker of this process. Its lock also guards opening and closing."""
        monitor = self._monitor = self._monitor.in_this_process()
        return monitor

    @property
    def router(self) -> Router:
        """The client's view of the cluster."""
        return self.monitor.router

    def _known_nodes(self) -> Sequence[Endpoint]:
        return self.router.nodes

    @property
    def home(self) -> AsyncPool | None:
        """The open connections in the home loop, whichever that is."""
        pool = self._pool
        return pool if pool is not None and not pool.closed and pool.monitor is self.monitor else None

    @property
    def is_open(self) -> bool:
        """Whether the client is open, or will open itself on first use."""
        pool = self._pool
        return self._opens_on_use or (pool is not None and not pool.closed)

    @property
    def blocking(self) -> BlockingSession:
        """The connections for plain functions and other event loops. Raises UnavailableError unless open."""
        if (blocking := self._blocking) is not None and self.is_open:
            return blocking
        with self.monitor.lock:
            if not self.is_open:
                raise UnavailableError(_NOT_OPEN)
            if self._blocking is None:
                settings = attrs.evolve(
                    self.config, lazy=True, near_cache=None, connections_per_node=_BLOCKING_CONNECTIONS
                )
                self._blocking = BlockingSession(settings, self.monitor)
                self.router.on_hot = partial(_set_hot, (self.shortcuts, self._blocking.shortcuts))
            return self._blocking

    @property
    def pool(self) -> AsyncPool:
        """The connections. Raises UnavailableError if the client is not open, InvalidRequest in another event loop."""
        pool = self._pool_here()
        if pool is None:
            raise InvalidRequest(OTHER_LOOP)
        return pool

    @property
    def callers_pool(self) -> AsyncPool | BlockingPool:
        """The connections that the calling task uses, in any event loop."""
        return self._pool_here() or self.blocking.pool

    def _pool_here(self) -> AsyncPool | None:
        """Return the connections, or None outside the home loop. Raises UnavailableError if the client is not open."""
        pool = self._pool
        if pool is None or pool.closed:
            with self.monitor.lock:
                if not self._opens_on_use:
                    raise UnavailableError(_NOT_OPEN)
                self._pool = pool = self.home or AsyncPool(self.config, self.monitor, self.requests)
        return pool if pool.background.loop is current_loop() else None

    async def open(self) -> Self:
        """Open the client in the running event loop, as ``async with`` does. Any task may call `aclose` later."""
        if self._opens_on_use:
            self._pool_here()
            self._opens_on_use = False
            return self
        if self._pool is not None and not self._pool.closed:
            raise InvalidRequest("this client is open already")
        self._pool = pool = AsyncPool(self.config, self.monitor, self.requests)
        if not pool.settings.lazy:
            try:
                await perform_in_task(self.run, pool.connect(lambda seed, _: pool.link_to(seed), pool.wait_for_links))
            except BaseException:
                await self.aclose()
                raise
        return self

    async def aclose(self) -> None:
        """Close all connections. Calls in flight fail at once. The client can be opened again.

        Write-behind queues are flushed before that.
        """
        self.requests.functions.close()
        try:
            if (home := self.home) is not None and home.runtime is not None:
                await uninterrupted(home.runtime.finish)
        finally:
            with self.monitor.lock:
                self._opens_on_use = False
                pool, self._pool = self._pool, None
                blocking, self._blocking = self._blocking, None
                self.monitor.reset()
            if blocking is not None:
                blocking.close()
            if pool is not None:
                await pool.close()

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    if not TYPE_CHECKING:  # so that a type checker reports the mistake too

        def __enter__(self):
            raise TypeError(_NOT_SYNCHRONOUS)

        def __exit__(self, *_):
            raise TypeError(_NOT_SYNCHRONOUS)

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error. Errors are stored in the calls, not raised."""
        if (observer := hooks.observer) is None:
            await self._run_unobserved(calls)
        else:
            with observer(calls):
                await self._run_unobserved(calls)
        if UNSETTLED:
            self._note_writes(calls)

    async def _run_unobserved(self, calls: Sequence[Call[Any]]) -> None:
        pool = self._pool_here() or _InThreads(self.blocking.pool)
        shortcuts = self.shortcuts
        if not (shortcuts.is_active and shortcuts.concern(calls)) and not (calls and calls[0].staleness_s):
            await pool.run(calls)
            if shortcuts.is_active:  # a key became hot meanwhile
                shortcuts.wrote(calls)
            return
        plan = shortcuts.begin(calls)
        try:
            while plan.todo:
                await pool.run(plan.todo)
                shortcuts.advance(plan)
        finally:
            shortcuts.end(plan)
