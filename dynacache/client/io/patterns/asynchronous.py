"""The caching patterns of the asynchronous client. Background work runs in the client's tasks, and ends with them.

Writes are the exception: see `dynacache.client.io.patterns.lasting`.
"""

import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import Any, Generic, ParamSpec, Protocol, Self, TypeVar, Unpack, overload

import anyio
import anyio.to_thread

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.patterns.lasting import Lasting
from dynacache.client.io.patterns.runtime import LOADING, LOG, RealRuntime
from dynacache.client.options import Duration
from dynacache.client.requests import Requests
from dynacache.client.values import Key
from dynacache.errors import InvalidRequest, UncertainError
from dynacache.patterns.backing import Backing
from dynacache.patterns.decorator import AsyncCachedDecorator, CachedFunction, Wrapping
from dynacache.patterns.invocations import Invocation
from dynacache.patterns.keys import KeySpec, TagsSpec
from dynacache.patterns.loading import MISSING, Load, checked_load, peek
from dynacache.patterns.policy import LoadOptions, Policy
from dynacache.patterns.steps import Invoke, Sleep, Step, Steps
from dynacache.patterns.stores import AsyncStore, Store
from dynacache.patterns.write_behind import WriteBehind

__all__ = ["AsyncBackedCache", "AsyncRuntime", "backed_by", "cached", "get_or_load"]

K = TypeVar("K")
V = TypeVar("V")
P = ParamSpec("P")
T = TypeVar("T")

_Run = Callable[[Sequence[Call[Any]]], Awaitable[None]]
_POLL_S = 0.01


class _Cache(Protocol):
    requests: Requests

    @property
    def carrier(self) -> AsyncSession: ...

    async def run(self, calls: Sequence[Call[Any]]) -> None: ...

    async def carry(self, call: Call[T]) -> T: ...


class AsyncRuntime(RealRuntime):
    """Performs steps in the calling task."""

    def __init__(self, session: AsyncSession) -> None:
        super().__init__(session.pool)
        self._session, self._spawn = session, session.pool.spawn
        self._lasting = partial(Lasting, session.pool)
        self._is_guarded = False
        self._drains: set[Lasting] = set()
        self._writes: dict[anyio.Event, bool] = {}
        """The end of each unfinished write, and whether its task has started."""

    @classmethod
    def of(cls, cache: _Cache) -> "AsyncRuntime":
        """Return the runtime of an open client."""
        pool = cache.carrier.pool
        if pool.runtime is None:
            pool.runtime = cls(cache.carrier)
        runtime: AsyncRuntime = pool.runtime
        return runtime

    def new_event(self) -> anyio.Event:
        """Return an event for `Sleep`."""
        return anyio.Event()

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in a new task."""
        if not self.closed:
            self._spawn(partial(self._perform_alone, steps))

    def start_writing(self, steps: Steps[None]) -> None:
        """Run steps in a new task, which is cancelled only after the queues have been finished."""
        lasting = self._lasting(partial(_take, self._session.run))

        async def work() -> None:
            try:
                with lasting.scope:
                    await _drive(lasting.take, steps)
            except Exception:
                LOG.exception("a background task failed")
            finally:
                self._drains.discard(lasting)

        self._drains.add(lasting)
        self._spawn(work)

    async def complete(self, run: _Run, steps: Steps[None]) -> None:
        """Run steps to their end, even if the caller is cancelled. An error that it cannot get is then logged."""
        done, lasting, is_awaited = anyio.Event(), self._lasting(partial(_take, run)), True
        errors: list[Exception] = [UncertainError("the write was interrupted")]

        async def work() -> None:
            self._writes[done] = True
            try:
                with lasting.scope:
                    await _drive(lasting.take, steps)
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
        self._writes[done] = False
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
            while self._writes.get(done) or (done in self._writes and not self.closed):  # noqa: ASYNC110
                await anyio.sleep(_POLL_S)

    async def finish(self) -> None:
        """Wait for the writes that have begun, and flush the write-behind queues."""
        await self._finish(partial(_take, self._session.run))

    async def _finish(self, take: Callable[[Step], Awaitable[Any]]) -> None:
        with anyio.CancelScope(shield=True):
            await self.wait_for_writes()
            await _drive(take, self.finish_queues())

    async def _guard(self) -> None:
        """Finish when the client's tasks are cancelled, as they are at the end of the event loop."""
        try:
            await anyio.sleep_forever()
        except anyio.get_cancelled_exc_class():
            try:
                await self._finish(self._lasting(partial(_take, self._session.run)).take)
            except Exception as error:
                LOG.error("write-behind could not finish at exit: %r", error)
            finally:
                for drain in self._drains:
                    drain.scope.cancel()
            raise

    async def _perform_alone(self, steps: Steps[Any]) -> None:
        try:
            await _perform(self._session.run, steps)
        except Exception:
            if not self.closed:
                LOG.exception("a background task failed")


def _perform(run: _Run, steps: Steps[T]) -> Awaitable[T]:
    return _drive(partial(_take, run), steps)


async def _drive(take: Callable[[Step], Awaitable[Any]], steps: Steps[T]) -> T:
    resume: Callable[[Any], Step] = steps.send
    outcome: Any = None
    while True:
        try:
            step = resume(outcome)
        except StopIteration as ended:
            result: T = ended.value
            return result
        try:
            resume, outcome = steps.send, await take(step)
        except BaseException as error:
            resume, outcome = steps.throw, error


async def _take(run: _Run, step: Step) -> Any:
    if isinstance(step, Invoke):
        return await _invoke(step)
    if not isinstance(step, Sleep):
        await run(step)
    elif step.event is None:
        await anyio.sleep(step.seconds)
    else:
        with anyio.move_on_after(step.seconds):
            await step.event.wait()
    return None


async def _invoke(step: Invoke) -> Any:
    outer = LOADING.get()
    LOADING.set((*outer, step.key))
    try:
        in_thread = step.blocks and not inspect.iscoroutinefunction(step.function)
        result = await anyio.to_thread.run_sync(step.function) if in_thread else step.function()
        return await result if inspect.isawaitable(result) else result
    finally:
        LOADING.set(outer)


def _load(cache: _Cache, key: Key, loader: Callable[[], Any], policy: Policy, tags: Sequence[Key]) -> Awaitable[Any]:
    return _perform(cache.run, Load(AsyncRuntime.of(cache), cache.requests, key, Invoke(loader), policy, tags).run())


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
    policy, checked_tags = checked_load(loader, tags, options)
    value = peek(self.requests, key, policy)
    return await _load(self, key, loader, policy, checked_tags) if value is MISSING else value


@overload
def cached(
    self: _Cache, function: Callable[P, Awaitable[T]], /
) -> CachedFunction[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]:
    """Without parentheses."""


@overload
def cached(
    self: _Cache,
    /,
    *,
    key: KeySpec = None,
    tags: TagsSpec = (),
    ignore: Iterable[str] = (),
    **options: Unpack[LoadOptions],
) -> AsyncCachedDecorator:
    """With options."""


def cached(
    self: _Cache,
    function: Any = None,
    /,
    *,
    key: KeySpec = None,
    tags: TagsSpec = (),
    ignore: Iterable[str] = (),
    **options: Unpack[LoadOptions],
) -> Any:
    """Return a decorator that caches the results of an async function or method, as `get_or_load` does.

    The key is made from the function's name and its arguments, except those named in ``ignore``. ``key`` and ``tags``
    can be templates over the parameters, such as ``"user:{user_id}"``. The result is a `CachedFunction`.
    """
    wrapping = Wrapping(self.requests, key, tags, ignore, Policy(**options))

    async def remove(call: Call[Any]) -> None:
        await self.carry(call)

    def decorate(function: Any) -> Any:
        keys, requests, policy = wrapping.keys_of(function), self.requests, wrapping.policy
        if not inspect.iscoroutinefunction(function) and not inspect.iscoroutinefunction(inspect.unwrap(function)):
            raise InvalidRequest("cached: a function that is not async needs the synchronous dynacache.Client")

        async def wrapper(*args: Any, **kwargs: Any) -> Any:
            name = keys.key(args, kwargs)
            value = peek(requests, name, policy)
            if value is MISSING:
                return await _load(
                    self, name, Invocation(function, keys, name, args, kwargs), policy, keys.tags(args, kwargs)
                )
            return value

        return wrapping.finish(function, wrapper, keys, remove)

    return decorate if function is None else decorate(function)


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
    return AsyncBackedCache(self, Backing(self.requests, store, prefix, Policy(**options), write_behind))


class AsyncBackedCache(Generic[K, V]):
    """A table behind a cache, from ``backed_by``. A write that has begun is completed even if its task is cancelled."""

    def __init__(self, cache: _Cache, backing: Backing) -> None:
        """Use the client's ``backed_by`` method instead of calling this."""
        self._cache, self._backing = cache, backing

    @property
    def pending(self) -> int:
        """The number of keys in the write-behind queue."""
        return self._backing.pending(AsyncRuntime.of(self._cache))

    @overload
    async def get(self, key: K) -> V | None: ...
    @overload
    async def get(self, key: K, default: T) -> V | T: ...
    async def get(self, key: K, default: Any = None) -> Any:
        """Return a row's value, or ``default`` if there is no such row."""
        return await _perform(self._cache.run, self._backing.get(AsyncRuntime.of(self._cache), key, default))

    async def set(self, key: K, value: V) -> None:
        """Write a row. Raises the store's error with write-through, and Overloaded if a write-behind queue stays full.

        Raises UncertainError if the database has the row but the cache could not be reached.
        """
        await self._write(key, value)

    async def delete(self, key: K) -> None:
        """Delete a row. Raises as `set` does."""
        await self._write(key, None)

    async def invalidate(self, key: K) -> None:
        """Remove a row from the cache, after something else has changed it in the database."""
        await self._cache.carry(self._cache.requests.delete(self._backing.cache_key(key)))

    async def flush(self, timeout: Duration | None = None) -> None:
        """Wait until the changes made so far are in the database. After TimedOut they stay queued."""
        await _perform(self._cache.run, self._backing.flush(AsyncRuntime.of(self._cache), timeout))

    async def aclose(self) -> None:
        """Finish all writes, and refuse more. After TimedOut, the rows that were left have gone to ``on_failure``."""
        runtime = AsyncRuntime.of(self._cache)
        with anyio.CancelScope(shield=True):
            await runtime.wait_for_writes()
            await _perform(self._cache.run, self._backing.close(runtime))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.aclose()

    async def _write(self, key: K, value: V | None) -> None:
        runtime = AsyncRuntime.of(self._cache)
        await runtime.complete(self._cache.run, self._backing.set(runtime, key, value))
