"""Runs the synchronous client's calls in the caller's thread, in rounds: route, send, wait, settle."""

import os
import time
from collections.abc import Sequence
from types import TracebackType
from typing import Any, Self

from dynacache.client.calls import Call
from dynacache.client.io.blocking.link import exchange, poll
from dynacache.client.io.blocking.pool import BlockingPool, Lease
from dynacache.client.io.link import Link
from dynacache.client.io.pool import connect_error, requests_for
from dynacache.client.io.shortcuts import shortcuts_for
from dynacache.client.retries import attempt_deadline_s
from dynacache.client.routing import Router
from dynacache.client.settings import Settings
from dynacache.errors import DynacacheError, ProtocolError
from dynacache.wire.messages import ERROR


class BlockingSession:
    """The connections of one synchronous client."""

    def __init__(self, settings: Settings) -> None:
        """Connect to one node unless the client is lazy, so that a wrong address or secret is reported at once."""
        self._pool = pool = BlockingPool(settings, Router.from_seeds(settings.addresses, settings.cluster_id))
        self.shortcuts = shortcuts_for(settings, pool.router)
        self.requests = requests_for(settings, pool.router, self.shortcuts.near)
        if not settings.lazy:
            lease = Lease()
            try:
                _connect(pool, lease)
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
            pool = self._pool = pool.after_fork()
        return pool

    @property
    def timeout_s(self) -> float:
        """The default timeout of an operation, in seconds."""
        return self.requests.options.timeout_s

    @property
    def carrier(self) -> "BlockingSession":
        """The object that holds the connections."""
        return self

    def close(self) -> None:
        """Close all connections. A request that another thread has already sent is completed first.

        Write-behind queues are flushed before that.
        """
        pool = self.pool
        try:
            if pool.runtime is not None:
                pool.runtime.finish()
        finally:
            pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error. Errors are stored in the calls, not raised."""
        pool, shortcuts = self.pool, self.shortcuts
        is_plain = not shortcuts.is_active and not (calls and calls[0].staleness_s)
        if is_plain:
            self._run(pool, calls)
            if shortcuts.is_active:  # a key became hot meanwhile
                shortcuts.wrote(calls)
            return
        plan = shortcuts.begin(calls)
        try:
            while plan.todo:
                self._run(pool, plan.todo)
                shortcuts.advance(plan)
        finally:
            shortcuts.end(plan)

    def _run(self, pool: BlockingPool, calls: Sequence[Call[Any]]) -> None:
        if len(calls) != 1 or pool.closed:
            for todo in pool.start(calls):
                _finish(pool, todo, 0.0)
            return
        call, now_s, lease = calls[0], time.monotonic(), Lease([])
        call.deadline_s = now_s + (call.timeout_s or pool.settings.options.timeout_s)
        try:
            pool.attempt_alone(lease, call, now_s)
        except BaseException:
            pool.release(lease, discard=True)
            raise
        if call.reply is None or call.reply[0] == ERROR:
            _finish(pool, *pool.settle(calls))


def _finish(pool: BlockingPool, todo: Sequence[Call[Any]], delay_s: float) -> None:
    """Attempt calls, after a delay, until none is to be retried."""
    while todo and not pool.closed:
        if delay_s:
            time.sleep(delay_s)
        lease = Lease()
        try:
            _attempt(pool, lease, todo)
            pool.release(lease)
        except BaseException:  # not `finally`: the release above can be interrupted too
            pool.release(lease, discard=True)
            raise
        todo, delay_s = pool.settle(todo)
    if todo:
        pool.abandon(todo)


def _attempt(pool: BlockingPool, lease: Lease, todo: Sequence[Call[Any]]) -> None:
    """Make one attempt of each call."""
    now_s, policy = time.monotonic(), pool.settings.policy
    groups = pool.route(todo, now_s)
    leased: dict[Link, list[Call[Any]]] = {}
    for endpoint in groups if len(groups) == 1 else sorted(groups, key=lambda each: each.address):
        calls = groups[endpoint]
        try:
            leased[pool.acquire(lease, endpoint, attempt_deadline_s(calls[0], policy, now_s))] = calls
        except DynacacheError as error:
            for call in calls:
                call.error = type(error)(str(error))
    now_s = time.monotonic()
    for link, calls in leased.items():
        link.submit(calls, now_s)
        link.send()  # this node works while the next one's calls are encoded
    exchange(list(leased))


def _connect(pool: BlockingPool, lease: Lease) -> None:
    """Reach any seed and wait briefly for its topology. Without one, requests go to the seeds."""
    links: list[Link] = []
    for seed, until_s in pool.connect_schedule():
        links.append(pool.acquire(lease, seed, until_s))
        while any(link.failure is None for link in links) and time.monotonic() < until_s:
            poll(links, until_s)
            if ready := [link for link in links if link.ready and link.failure is None]:
                until_s = time.monotonic() + pool.settings.policy.attempt_timeout_s
                while pool.router.table is None and ready[0].failure is None and time.monotonic() < until_s:
                    poll(ready, until_s)
                if not isinstance(ready[0].failure, ProtocolError):
                    return
    raise connect_error(links)
