"""Runs the caching patterns for the synchronous client: ``get_or_load``, ``cached`` and ``backed_by``.

The patterns themselves are in `dynacache.caching` and do no I/O. Each is a generator of *steps*. A load, for
example, asks to read the key, to call the loader after a miss, and to store the result. This module performs those
steps in the calling thread. A `BlockingRuntime` supplies the threads for background work, such as refreshes.

The functions that take ``self`` become methods of clients, namespaces and sessions in
`dynacache.client.io.blocking.client`. ``asynchronous.py`` does the same job for the async client.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, Protocol, Self, TypeVar, Unpack, overload

import attrs

from dynacache.caching import cache_aside
from dynacache.caching.annotations import is_async
from dynacache.caching.backing.stores import Store
from dynacache.caching.backing.write_behind import WriteBehind
from dynacache.caching.decorator import Driver, Start
from dynacache.caching.io.backed import BaseBackedCache
from dynacache.caching.io.plain_loads import first_reader
from dynacache.caching.io.runtime import LOG
from dynacache.caching.io.threads import BlockingRuntime
from dynacache.caching.loading.policy import LoadOptions, Policy
from dynacache.client.bindings import AtOnce, bind
from dynacache.client.calls import Call
from dynacache.client.io.blocking.driver import blocking, perform_here
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.host import Host
from dynacache.client.requests import Requests
from dynacache.client.steps import Steps
from dynacache.common.imports import IMPORTING

K = TypeVar("K")
V = TypeVar("V")
T = TypeVar("T")


class _Cache(Protocol):
    """What the patterns need from a client, a namespace or a session."""

    requests: Requests

    @property
    def executor(self) -> BlockingSession:
        """The object that holds the connections."""
        ...

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error."""
        ...

    def execute(self, call: Call[T]) -> T:
        """Run one call and return its result."""
        ...

    def execute_load(self, start: Start) -> Any:
        """Run a load and return its result."""
        ...

    def _plain_client(self) -> BlockingSession | None:
        """Return the client if this object passes calls on unchanged, so that a hit can take the fast path."""
        ...


def execute_load(self: _Cache | BlockingSession, start: Start) -> Any:
    """Run a load in this thread, and return its result. ``start`` creates the steps of the load."""
    runtime = BlockingRuntime.of(self.executor)
    return perform_here(runtime.host, self.run, start(runtime))


def driver_for(self: _Cache, function: object) -> Driver:
    """Return the callbacks with which ``cached`` loads and removes the results of ``function``.

    An async function runs in its caller's task. Its requests run in worker threads, so they do not block the loop.
    """
    if not is_async(function):
        driver = attrs.evolve(cache_aside.driver_for(self, function), warn=LOG.warning)
        client = self._plain_client()
        return driver if client is None else attrs.evolve(driver, first_reader=partial(first_reader, client))
    # Only a program with async functions pays for Trio and AnyIO.
    with IMPORTING:
        from dynacache.caching.io import tasks
        from dynacache.client.io.asynchronous.waiting import marked_async

    async def load(start: Start) -> Any:
        runtime = tasks.LoopRuntime.of(self.executor)
        return await runtime.perform(self.run, start(runtime))

    async def remove(*calls: Call[Any]) -> None:
        for call in calls:
            await tasks.LoopRuntime.of(self.executor).perform(self.run, _removal(call))

    return Driver(self.requests, load, remove, LOG.warning, tasks.wrap_async, mark=marked_async)


def _removal(call: Call[Any]) -> Steps[None]:
    """Send a delete or invalidation, and raise its error if it fails."""
    yield [call]
    call.result(0)


def backed_by(
    self: _Cache,
    store: Store[K, V],
    *,
    prefix: str,
    write_behind: WriteBehind | None = None,
    **options: Unpack[LoadOptions],
) -> "BackedCache[K, V]":
    """Return a cache in front of a `Store`, whose rows are cached under ``prefix`` and their key.

    Reads load missing rows as `get_or_load` does. Writes go to the store before they return, or through a queue if
    ``write_behind`` is given.
    """
    policy = Policy(**options)
    return BackedCache(self, store, prefix, write_behind, policy)


@bind(steps=blocking)
class BackedCache(BaseBackedCache[AtOnce, K, V]):
    """A table behind a cache, from ``backed_by``. Threads can share it."""

    @property
    def _host(self) -> Host:
        return self._runtime().host

    def _runtime(self) -> BlockingRuntime:
        return BlockingRuntime.of(self._cache.executor)

    @overload
    def get(self, key: K) -> V | None: ...
    @overload
    def get(self, key: K, default: T) -> V | T: ...
    def get(self, key: K, default: Any = None) -> Any:
        """Return a row's value, or ``default`` if there is no such row."""
        return perform_here(self._host, self._run, self._backing.get(self._runtime(), key, default))

    def close(self) -> None:
        """Flush, and refuse further writes. After TimedOut, the rows that were left have gone to ``on_failure``."""
        perform_here(self._host, self._run, self._backing.close(self._runtime()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
