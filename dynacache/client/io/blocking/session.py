"""Runs the synchronous client's calls in the caller's thread, in rounds: route, send, wait, settle."""

import os
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Self

from dynacache.client.calls import Call
from dynacache.client.io.blocking.driver import perform_here
from dynacache.client.io.blocking.link import exchange, poll
from dynacache.client.io.blocking.pool import BlockingPool, Lease
from dynacache.client.io.link import Link
from dynacache.client.io.pool import Rounds
from dynacache.client.io.session import Session
from dynacache.client.retries import attempt_deadline_s
from dynacache.client.routing import Router
from dynacache.client.settings import Settings
from dynacache.client.steps import Sleep
from dynacache.errors import DynacacheError
from dynacache.wire.messages import ERROR


class BlockingSession(Session):
    """The connections of one synchronous client."""

    def __init__(self, settings: Settings) -> None:
        """Connect to one node unless the client is lazy, so that a wrong address or secret is reported at once."""
        self._pool = pool = BlockingPool(settings, Router.from_seeds(settings.addresses, settings.cluster_id))
        super().__init__(settings, pool.router)
        if not settings.lazy:
            lease = Lease()
            try:
                perform_here(self.run, pool.connect(partial(pool.acquire, lease), poll))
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

    def close(self) -> None:
        """Close all connections. A request that another thread has already sent is completed first.

        Write-behind queues are flushed before that.
        """
        self.requests.functions.close()
        pool = self.pool
        try:
            if pool.runtime is not None:
                pool.runtime.finish()
        finally:
            pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error. Errors are stored in the calls, not raised."""
        pool, shortcuts = self.pool, self.shortcuts
        is_plain = not shortcuts.is_active and not (calls and calls[0].staleness_s)
        if is_plain:
            _send(pool, calls)
            if shortcuts.is_active:  # a key became hot meanwhile
                shortcuts.wrote(calls)
            return
        plan = shortcuts.begin(calls)
        try:
            while plan.todo:
                _send(pool, plan.todo)
                shortcuts.advance(plan)
        finally:
            shortcuts.end(plan)


def _send(pool: BlockingPool, calls: Sequence[Call[Any]]) -> None:
    """Run calls on the network. The first attempt of a lone call, which usually is its only one, takes no steps."""
    if len(calls) != 1 or pool.closed:
        _take_rounds(pool, pool.rounds(calls))
        return
    call, now_s, lease = calls[0], time.monotonic(), Lease([])
    call.deadline_s = now_s + (call.timeout_s or pool.settings.options.timeout_s)
    try:
        pool.attempt_alone(lease, call, now_s)
    except BaseException:
        pool.release(lease, discard=True)
        raise
    if call.reply is None or call.reply[0] == ERROR:
        _take_rounds(pool, pool.retries(calls))


def _take_rounds(pool: BlockingPool, rounds: Rounds) -> None:
    for step in rounds:
        if isinstance(step, Sleep):
            time.sleep(step.seconds)
            continue
        lease = Lease()
        try:
            _attempt(pool, lease, step)
            pool.release(lease)
        except BaseException:  # not `finally`: the release above can be interrupted too
            pool.release(lease, discard=True)
            raise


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
