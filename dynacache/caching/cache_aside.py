"""``cached`` as a method of every client, and ``get_or_load`` as one of the synchronous client."""

import functools
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any, ParamSpec, Protocol, TypeVar, Unpack, overload

from dynacache.caching.annotations import is_async
from dynacache.caching.batch_arguments import single_loader
from dynacache.caching.decorator import (
    CachedDecorator,
    CachedFunction,
    Driver,
    PartlyKeyedDecorator,
    Start,
    decorated,
)
from dynacache.caching.keys.call_keys import KeySpec, TagsSpec
from dynacache.caching.loading.batch_loads import BatchLoad, checked_items
from dynacache.caching.loading.load import MISSING, checked_load, load_steps
from dynacache.caching.loading.near_hits import peek
from dynacache.caching.loading.policy import LoadOptions, Policy
from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.tags import shortened, tags_field
from dynacache.common.encoding.values import Key, encode_keys
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.errors import InvalidRequest

P = ParamSpec("P")
T = TypeVar("T")
KeyT = TypeVar("KeyT", bound=Key)


class _Cache(Protocol):
    requests: Requests

    def execute(self, call: Call[T]) -> T: ...

    def execute_load(self, start: Start) -> Any: ...


class _Decorating(Protocol):
    def _driver_for(self, function: Any) -> Driver: ...


def get_or_load(
    self: _Cache, key: Key, loader: Callable[[], T], *, tags: Iterable[Key] = (), **options: Unpack[LoadOptions]
) -> T:
    """Return the value of a key. On a miss, call ``loader()``, store its result and return that.

    One caller in the cluster runs its loader while the others wait. A result is not stored if the key was written or
    invalidated during the load. If the cache is unavailable, the loader's result is still returned. The options are
    those of `LoadOptions`.
    """
    key = shortened(key, USER_KEY_LIMIT_BYTES)
    policy, checked_tags = checked_load(loader, tags, options)
    value: T = peek(self.requests, key, policy, loader)
    if value is MISSING:
        value = self.execute_load(functools.partial(load_steps, self.requests, key, loader, policy, checked_tags))
    return value


def get_or_load_many(
    self: _Cache,
    keys: Iterable[KeyT],
    loader: Callable[[list[KeyT]], Mapping[KeyT, T]],
    *,
    tags: Iterable[Key] | Callable[[KeyT], Iterable[Key]] = (),
    **options: Unpack[LoadOptions],
) -> dict[KeyT, T]:
    """Return a dict of the values of some keys, and load the missing ones with one call of ``loader(missing_keys)``.

    The loader returns a dict by key. A key that it leaves out is neither returned nor cached. Each key is otherwise
    treated as by `get_or_load`. ``tags`` can be a function that returns the tags of a key.
    """
    values: dict[KeyT, T] = self.execute_load(batch_of(self.requests, keys, loader, tags, options).run)
    return values


def batch_of(requests: Requests, keys: object, loader: Any, tags: Any, options: LoadOptions) -> BatchLoad:
    """Return the batch for the arguments of ``get_or_load_many``. Raises InvalidRequest."""
    names = {key: shortened(key, USER_KEY_LIMIT_BYTES) for key in checked_items("keys", keys, loader)}
    encode_keys(list(names.values()), requests.head)  # refuses None, for example
    policy, shared_tags = checked_load(loader, () if callable(tags) else tags, options)
    single = single_loader(loader)

    def tags_of(key: Key) -> Sequence[Key]:
        return (tags_field(tags(key)) or ()) if callable(tags) else shared_tags

    return BatchLoad(policy.applied_to(requests), policy, names, loader, lambda key: single, tags_of)


@overload
def cached(  # type: ignore[overload-overlap]
    self: _Decorating, function: Callable[P, Awaitable[T]], /
) -> CachedFunction[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]:
    """Without parentheses, on an async function."""


@overload
def cached(self: _Decorating, function: Callable[P, T], /) -> CachedFunction[P, T, None]:
    """Without parentheses."""


@overload
def cached(self: _Decorating, /, *, tags: TagsSpec = (), **options: Unpack[LoadOptions]) -> CachedDecorator:
    """With options."""


@overload
def cached(
    self: _Decorating,
    /,
    *,
    key: KeySpec = None,
    tags: TagsSpec = (),
    ignore: Iterable[str] = (),
    **options: Unpack[LoadOptions],
) -> PartlyKeyedDecorator:
    """With a key that may leave arguments out."""


def cached(
    self: _Decorating,
    function: Any = None,
    /,
    *,
    key: KeySpec = None,
    tags: TagsSpec = (),
    ignore: Iterable[str] = (),
    **options: Unpack[LoadOptions],
) -> Any:
    """Return a decorator that caches the results of a function or method, async or not, as `get_or_load` does.

    The key is made from the function's name and its arguments, except those named in ``ignore``. ``key`` and ``tags``
    can be templates over the parameters, such as ``"user:{user_id}"``. The result is a `CachedFunction`.
    """
    Policy(**options)
    decorate = functools.partial(decorated, self._driver_for, key, tags, ignore, options)
    return decorate if function is None else decorate(function)


def driver_for(self: _Cache, function: object) -> Driver:
    """Return the driver of functions that are not async. Raises InvalidRequest for one that is."""
    if is_async(function):
        raise InvalidRequest("cached: this client cannot run an async function")

    def remove(*calls: Call[Any]) -> None:
        for call in calls:
            self.execute(call)

    return Driver(self.requests, self.execute_load, remove)
