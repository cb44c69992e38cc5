"""``get_or_load`` and ``cached`` as methods of the synchronous client and of the simulator's."""

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Any, ParamSpec, Protocol, TypeVar, Unpack, overload

from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.values import Key
from dynacache.errors import InvalidRequest
from dynacache.patterns.decorator import CachedDecorator, CachedFunction, Wrapping
from dynacache.patterns.invocations import Invocation
from dynacache.patterns.keys import KeySpec, TagsSpec
from dynacache.patterns.loading import MISSING, checked_load, peek
from dynacache.patterns.policy import LoadOptions, Policy

__all__ = ["cached", "get_or_load"]

P = ParamSpec("P")
T = TypeVar("T")


class _Cache(Protocol):
    requests: Requests

    def carry(self, call: Call[T]) -> T: ...

    def carry_load(self, key: Key, loader: Callable[[], Any], policy: Policy, tags: Sequence[Key]) -> Any: ...


def get_or_load(
    self: _Cache, key: Key, loader: Callable[[], T], *, tags: Iterable[Key] = (), **options: Unpack[LoadOptions]
) -> T:
    """Return the value of a key. On a miss, call ``loader()``, store its result and return that.

    One caller in the cluster runs its loader while the others wait. A result is not stored if the key was written or
    invalidated during the load. If the cache is unavailable, the loader's result is still returned. The options are
    those of `LoadOptions`.
    """
    policy, checked_tags = checked_load(loader, tags, options)
    value: T = peek(self.requests, key, policy)
    return self.carry_load(key, loader, policy, checked_tags) if value is MISSING else value


@overload
def cached(self: _Cache, function: Callable[P, T], /) -> CachedFunction[P, T, None]:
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
) -> CachedDecorator:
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
    """Return a decorator that caches the results of a function or method, as `get_or_load` does.

    The key is made from the function's name and its arguments, except those named in ``ignore``. ``key`` and ``tags``
    can be templates over the parameters, such as ``"user:{user_id}"``. The result is a `CachedFunction`.
    """
    wrapping = Wrapping(self.requests, key, tags, ignore, Policy(**options))

    def remove(call: Call[Any]) -> None:
        self.carry(call)

    def decorate(function: Any) -> Any:
        keys, requests, policy = wrapping.keys_of(function), self.requests, wrapping.policy
        if inspect.iscoroutinefunction(function):
            raise InvalidRequest("cached: an async function needs the asynchronous client, from dynacache.connect")

        def wrapper(*args: Any, **kwargs: Any) -> Any:
            name = keys.key(args, kwargs)
            value = peek(requests, name, policy)
            if value is MISSING:
                return self.carry_load(
                    name, Invocation(function, keys, name, args, kwargs), policy, keys.tags(args, kwargs)
                )
            return value

        return wrapping.finish(function, wrapper, keys, remove)

    return decorate if function is None else decorate(function)
