"""Runs the synchronous client's calls in the caller's thread."""

import os
from collections.abc import Sequence
from functools import partial
from typing import Any, Self

from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.io.blocking.driver import perform_here
from dynacache.client.io.blocking.link import poll
from dynacache.client.io.blocking.pool import BlockingPool, Lease
from dynacache.client.io.monitor import Monitor
from dynacache.client.io.session import Session
from dynacache.client.io.simulated import Route
from dynacache.client.settings import Settings
from dynacache.client.unsettled import UNSETTLED


class BlockingSession(Session):
    """The connections of one synchronous client."""

    def __init__(self, settings: Settings, monitor: Monitor | None = None, route: Route | None = None) -> None:
        """Connect to one node unless the client is lazy, so that a wrong address or secret is reported at once."""
        self._pool = pool = BlockingPool(settings, monitor or Monitor.of(settings))
        super().__init__(settings, pool.router, route)
        if not settings.lazy:
            lease = Lease()
            try:
                perform_here(pool.host, self.run, pool.connect(partial(pool.acquire, lease), partial(poll, pool.host)))
                pool.release(lease)
            except BaseException:
                pool.close()
                pool.release(lease)
                raise

    @property
    def pool(self) -> BlockingPool:
        """The connections of this process."""
        pool = self._pool
        if pool.process != os.getpid():
            pool = self._pool = self._successor_of(pool)
        return pool

    def _successor_of(self, pool: BlockingPool) -> BlockingPool:
        return pool.after_fork()

    def close(self) -> None:
        """Close all connections. A request that another thread has already sent is completed first.

        Write-behind queues are flushed before that.
        """
        self.requests.functions.close()
        self._close_pool()

    def _close_pool(self) -> None:
        pool = self.pool
        try:
            if pool.runtime is not None:
                pool.runtime.finish()
        finally:
            pool.close()
            pool.monitor.reset()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error. Errors are stored in the calls, not raised."""
        if (observer := hooks.observer) is None:
            self._run_unobserved(calls)
        else:
            with observer(calls):
                self._run_unobserved(calls)
        if UNSETTLED:
            self._note_writes(calls)

    def _run_unobserved(self, calls: Sequence[Call[Any]]) -> None:
        pool, shortcuts = self.pool, self.shortcuts
        if not (shortcuts.is_active and shortcuts.concern(calls)) and not (calls and calls[0].staleness_s):
            pool.run(calls)
            if shortcuts.is_active:  # a key became hot meanwhile
                shortcuts.wrote(calls)
            return
        plan = shortcuts.begin(calls)
        try:
            while plan.todo:
                pool.run(plan.todo)
                shortcuts.advance(plan)
        finally:
            shortcuts.end(plan)
