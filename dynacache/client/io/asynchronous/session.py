"""Runs the asynchronous client's calls in the caller's task."""

import threading
from collections.abc import Sequence
from typing import Any, Final, Self

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.cancellation import uninterrupted
from dynacache.client.io.asynchronous.driver import perform_in_task
from dynacache.client.io.asynchronous.pool import AsyncPool
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.session import Session
from dynacache.client.routing import Router
from dynacache.client.settings import Settings
from dynacache.errors import InvalidRequest, UnavailableError

_BLOCKING_CONNECTIONS: Final = 16
_NOT_OPEN: Final = "the client is not open, or was closed: use `async with` or `await client.open()`"


class AsyncSession(Session):
    """The connections of one asynchronous client."""

    def __init__(self, settings: Settings) -> None:
        """Create a closed client. Use `dynacache.connect` instead of calling this."""
        self.config = settings
        self.router = Router.from_seeds(settings.addresses, settings.cluster_id)
        super().__init__(settings, self.router)
        self._pool: AsyncPool | None = None
        self._opens_on_use = settings.lazy
        """True for a lazy client until `open` or `aclose` is called."""
        self._blocking: BlockingSession | None = None
        self._blocking_lock = threading.Lock()

    @property
    def is_open(self) -> bool:
        """Whether the client is open, or will open itself on first use."""
        pool = self._pool
        return self._opens_on_use or (pool is not None and not pool.closed)

    @property
    def blocking(self) -> BlockingSession:
        """The connections of cached functions that are not async. Raises UnavailableError unless open."""
        with self._blocking_lock:
            if not self.is_open:
                raise UnavailableError(_NOT_OPEN)
            self._blocking = self._blocking or BlockingSession(
                attrs.evolve(self.config, lazy=True, near_cache=None, connections_per_node=_BLOCKING_CONNECTIONS)
            )
            return self._blocking

    @property
    def pool(self) -> AsyncPool:
        """The connections. Raises UnavailableError if the client is not open, InvalidRequest in another event loop."""
        pool = self._pool
        if pool is None or pool.closed:
            if not self._opens_on_use:
                raise UnavailableError(_NOT_OPEN)
            self._pool = pool = AsyncPool(self.config, self.router, self.requests)
        pool.background.check_loop()
        return pool

    async def open(self) -> Self:
        """Open the client in the running event loop, as ``async with`` does. Any task may call `aclose` later."""
        if self._opens_on_use:
            self._pool, self._opens_on_use = self.pool, False
            return self
        if self._pool is not None and not self._pool.closed:
            raise InvalidRequest("this client is open already")
        self._pool = pool = AsyncPool(self.config, self.router, self.requests)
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
            if self._pool is not None and self._pool.runtime is not None and not self._pool.closed:
                await uninterrupted(self._pool.runtime.finish)
        finally:
            pool, self._pool, self._opens_on_use = self._pool, None, False
            with self._blocking_lock:
                blocking, self._blocking = self._blocking, None
            if blocking is not None:
                blocking.close()
            if pool is not None:
                await pool.close()

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error. Errors are stored in the calls, not raised."""
        pool, shortcuts = self.pool, self.shortcuts
        is_plain = not shortcuts.is_active and not (calls and calls[0].staleness_s)
        if is_plain:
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
