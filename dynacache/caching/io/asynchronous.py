"""The caching patterns of the asynchronous client. Background work runs in the client's tasks, and ends with them.

Writes are the exception: see `dynacache.caching.io.lasting`.
"""

import inspect
import weakref
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol, Self, TypeVar, Unpack, overload

import attrs

from dynacache.caching.annotations import is_async
from dynacache.caching.backing.stores import AsyncStore, Store
from dynacache.caching.backing.write_behind import WriteBehind
from dynacache.caching.cache_aside import KeyT, batch_of
from dynacache.caching.decorator import Driver, Start
from dynacache.caching.io.backed import BaseBackedCache
from dynacache.caching.io.blocking import execute_load
from dynacache.caching.io.lasting import AsyncRuntime
from dynacache.caching.io.runtime import LOG
from dynacache.caching.io.tasks import LoopRuntime, TaskRuntime, wrap_async
from dynacache.caching.loading.load import MISSING, checked_load, load_steps
from dynacache.caching.loading.near_hits import peek
from dynacache.caching.loading.policy import LoadOptions, Policy
from dynacache.client.bindings import Awaited, bind
from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.cancellation import uninterrupted
from dynacache.client.io.asynchronous.driver import awaited, perform_in_task
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.asynchronous.waiting import marked_async
from dynacache.client.io.blocking.driver import perform_here
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Runtime, Shielded, Sleep, Steps
from dynacache.client.tags import shortened
from dynacache.common.encoding.values import Key
from dynacache.common.entropy import wall_ms_now
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.errors import InvalidRequest, Overloaded, UnavailableError

K = TypeVar("K")
V = TypeVar("V")
T = TypeVar("T")

_POLL_S = 0.01
_warned: "weakref.WeakSet[AsyncSession]" = weakref.WeakSet()


class _Cache(Protocol):
    requests: Requests

    @property
    def executor(self) -> AsyncSession: ...

    async def run(self, calls: Sequence[Call[Any]]) -> None: ...

    async def execute(self, call: Call[T]) -> T: ...


def _runtime_of(session: AsyncSession) -> TaskRuntime:
    """Return the runtime of an open client in the running event loop."""
    pool = session._pool_here()
    if pool is None:
        return LoopRuntime.of(session.blocking)
    if pool.runtime is None:
        pool.runtime = AsyncRuntime(session)
    runtime: AsyncRuntime = pool.runtime
    return runtime


def _warn_not_open(session: AsyncSession) -> None:
    if session not in _warned:
        _warned.add(session)
        LOG.warning("the client is not open, so loaders run without the cache; use `async with` or lazy=True")


async def _load(cache: _Cache, start: Start) -> Any:
    session = cache.executor
    if not session.is_open:
        _warn_not_open(session)
        return await perform_in_task(cache.run, start(None))
    return await perform_in_task(cache.run, start(_runtime_of(session)))


@overload
async def get_or_load(
    self: _Cache,
    key: Key,
    loader: Callable[[], Awaitable[T]],
    *,
    tags: Iterable[Key] = (),
    **options: Unpack[LoadOptions],
) -> T:
    """With an async loader."""


@overload
async def get_or_load(
    self: _Cache, key: Key, loader: Callable[[], T], *, tags: Iterable[Key] = (), **options: Unpack[LoadOptions]
) -> T:
    """With a plain loader."""


async def get_or_load(
    self: _Cache, key: Key, loader: Callable[[], Any], *, tags: Iterable[Key] = (), **options: Unpack[LoadOptions]
) -> Any:
    """Return the value of a key. On a miss, await ``loader()``, store its result and return that.

    One caller in the cluster runs its loader while the others wait. A result is not stored if the key was written or
    invalidated during the load. If the cache is unavailable, the loader's result is still returned. The options are
    those of `LoadOptions`. A loader that is not async runs in the event loop, so it must not block.
    """
    key = shortened(key, USER_KEY_LIMIT_BYTES)
    policy, checked_tags = checked_load(loader, tags, options)
    value = peek(self.requests, key, policy, loader)
    if value is MISSING:
        value = await _load(self, partial(load_steps, self.requests, key, loader, policy, checked_tags))
    return value


async def get_or_load_many(
    self: _Cache,
    keys: Iterable[KeyT],
    loader: Callable[[list[KeyT]], Awaitable[Mapping[KeyT, T]] | Mapping[KeyT, T]],
    *,
    tags: Iterable[Key] | Callable[[KeyT], Iterable[Key]] = (),
    **options: Unpack[LoadOptions],
) -> dict[KeyT, T]:
    """Return a dict of the values of some keys, and load the missing ones with one call of ``loader(missing_keys)``.

    The loader returns a dict by key. A key that it leaves out is neither returned nor cached. Each key is otherwise
    treated as by `get_or_load`. ``tags`` can be a function that returns the tags of a key.
    """
    values: dict[KeyT, T] = await _load(self, batch_of(self.requests, keys, loader, tags, options).run)
    return values


def driver_for(self: _Cache, function: Any) -> Driver:
    """Return the driver of a cached function. One that is not async uses blocking connections, from any thread."""

    async def remove(*calls: Call[Any]) -> None:
        for call in calls:
            await self.execute(call)

    if is_async(function) or is_async(inspect.unwrap(function)):
        return Driver(self.requests, partial(_load, self), remove, LOG.warning, wrap_async, mark=marked_async)
    if self.requests.is_of_session:
        raise InvalidRequest("cached: a session of the asynchronous client decorates only async functions")
    session = self.executor
    requests = attrs.evolve(self.requests, near_store=None)

    def load(start: Start) -> Any:
        try:
            blocking = session.blocking
        except UnavailableError:
            blocking = None
        if blocking is None:
            _warn_not_open(session)
            return perform_here(session._host, lambda calls: None, start(None))
        return execute_load(blocking, start)

    def remove_at_once(*calls: Call[Any]) -> None:
        try:
            session.blocking.run(calls)
        finally:
            session.shortcuts.wrote(calls)
        for call in calls:
            call.result(wall_ms_now())

    return Driver(requests, load, remove_at_once, LOG.warning)


def backed_by(
    self: _Cache,
    store: AsyncStore[K, V] | Store[K, V],
    *,
    prefix: str,
    write_behind: WriteBehind | None = None,
    **options: Unpack[LoadOptions],
) -> "AsyncBackedCache[K, V]":
    """Return a cache in front of a `Store` or `AsyncStore`, whose rows are cached under ``prefix`` and their key.

    Reads load missing rows as `get_or_load` does. Writes go to the store before they return, or through a queue if
    ``write_behind`` is given. A `Store` is called in worker threads.
    """
    policy = Policy(**options)
    return AsyncBackedCache(self, store, prefix, write_behind, policy)


@bind(steps=awaited)
class AsyncBackedCache(BaseBackedCache[Awaited, K, V]):
    """A table behind a cache, from ``backed_by``. A write that has begun is completed even if its task is cancelled."""

    def __init__(self, cache: Any, store: object, prefix: str, behind: WriteBehind | None, policy: Policy) -> None:
        """Use the client's ``backed_by`` method instead of calling this."""
        super().__init__(cache, store, prefix, behind, policy)
        self._writers: weakref.WeakSet[AsyncRuntime] = weakref.WeakSet()
        """The runtimes of the home loops that have written. One that is shutting down may still drain its queue."""

    def _runtime(self) -> TaskRuntime:
        return _runtime_of(self._cache.executor)

    def _queue_runtimes(self) -> list[Runtime]:
        own = self._runtime()
        with own.lock:  # those of a parent process have another lock
            return [own, *(other for other in self._writers if other is not own and other.lock is own.lock)]

    def _write(self, key: K, value: V | None) -> Steps[None]:
        """Outside the client's home loop, write through: no task there is sure to live until a queue is drained."""
        for other in self._queue_runtimes()[1:]:
            yield from self._wait_until_written(other, key)
        runtime = self._runtime()
        if isinstance(runtime, AsyncRuntime):
            with runtime.lock:
                self._writers.add(runtime)
            yield Invoke(partial(runtime.complete, self._run, self._backing.set(runtime, key, value)))
        else:
            yield Shielded(attrs.evolve(self._backing, behind=None).set(runtime, key, value))

    def _wait_until_written(self, runtime: Runtime, key: K) -> Steps[None]:
        """Keep a write from overtaking an earlier one of its key in another loop's queue. Raises Overloaded."""
        queue = runtime.queues.get(self._backing)
        began_s = runtime.now_s()
        while queue is not None and queue.will_write(key):
            if runtime.now_s() - began_s >= queue.options.timeout:
                raise Overloaded("an earlier change of this row is still queued in another event loop")
            yield from queue.hasten(key, _POLL_S)
            yield Sleep(_POLL_S)

    @overload
    async def get(self, key: K) -> V | None: ...
    @overload
    async def get(self, key: K, default: T) -> V | T: ...
    async def get(self, key: K, default: Any = None) -> Any:
        """Return a row's value, or ``default`` if there is no such row."""
        return await perform_in_task(self._run, self._backing.get(self._runtime(), key, default))

    async def aclose(self) -> None:
        """Finish all writes, and refuse more. After TimedOut, the rows that were left have gone to ``on_failure``."""
        runtimes = self._queue_runtimes()

        async def close() -> None:
            for runtime in runtimes:
                if isinstance(runtime, AsyncRuntime):
                    await runtime.wait_for_writes()
                await perform_in_task(self._run, self._backing.close(runtime))

        await uninterrupted(close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
