"""The types of ``@cache.cached``, and the part of it that is the same for both clients."""

import functools
import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, overload

import attrs

from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.values import Key
from dynacache.errors import InvalidRequest
from dynacache.patterns.keys import KeyMaker, KeySpec, TagsSpec
from dynacache.patterns.policy import Policy

__all__ = ["AsyncCachedDecorator", "CachedDecorator", "CachedFunction", "Wrapping"]

P = ParamSpec("P")
Q = ParamSpec("Q")
T = TypeVar("T")
R = TypeVar("R", covariant=True)
Done = TypeVar("Done", covariant=True)


class CachedFunction(Protocol[P, R, Done]):
    """A function or method decorated with ``cached``. With the asynchronous client, await its invalidations."""

    __name__: str

    @property
    def __wrapped__(self) -> Callable[P, R]:
        """The function without the cache."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Return the cached result, or call the function and store its result."""

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> Done:
        """Remove the result for these arguments. A call that is already running does not store its result."""

    def invalidate_all(self) -> Done:
        """Remove the results for all arguments. If the decorator was given ``key``, use a tag instead."""

    def key(self, *args: P.args, **kwargs: P.kwargs) -> Key:
        """Return the cache key for these arguments."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> "CachedFunction[..., R, Done]": ...  # may be a class method
    @overload
    def __get__(
        self: "CachedFunction[Concatenate[Any, Q], R, Done]", instance: object, owner: type, /
    ) -> "CachedFunction[Q, R, Done]": ...


class CachedDecorator(Protocol):
    """What the synchronous client's ``cached`` returns."""

    def __call__(self, function: Callable[P, T], /) -> CachedFunction[P, T, None]:
        """Wrap a function."""


class AsyncCachedDecorator(Protocol):
    """What the asynchronous client's ``cached`` returns."""

    def __call__(
        self, function: Callable[P, Awaitable[T]], /
    ) -> CachedFunction[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]:
        """Wrap an async function."""


@attrs.frozen
class Wrapping:
    """The arguments of ``cached``."""

    requests: Requests
    key: KeySpec
    tags: TagsSpec
    ignore: Iterable[str]
    policy: Policy

    def keys_of(self, function: Any) -> KeyMaker:
        """Check a function, and return what makes its keys."""
        if isinstance(function, classmethod | staticmethod | property):
            raise InvalidRequest(f"cached: put @{type(function).__name__} above @cached, not below it")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function) or not callable(function):
            raise InvalidRequest(f"cached: got {function!r:.80}, expected a function that returns its result")
        return KeyMaker(function, self.key, self.tags, self.ignore)

    def finish(self, function: Any, wrapper: Any, keys: KeyMaker, remove: Callable[[Call[Any]], Any]) -> Any:
        """Make a `CachedFunction`. It is a real function where it can be, because frameworks inspect it."""
        requests = self.requests

        def invalidate_all() -> Any:
            if not keys.prefix:
                raise InvalidRequest(
                    "invalidate_all: this function has its own key; give it a tag, and invalidate that"
                )
            return remove(requests.invalidate_pattern(re.sub(r"([*?\[\\])", r"\\\1", keys.prefix) + "*"))

        functools.update_wrapper(wrapper, function)
        wrapper.key = lambda *args, **kwargs: keys.key_of_some(*args, **kwargs)
        wrapper.invalidate = lambda *args, **kwargs: remove(requests.delete(keys.key_of_some(*args, **kwargs)))
        wrapper.invalidate_all = invalidate_all
        return functools.update_wrapper(_Method(wrapper), wrapper) if keys.is_method else wrapper


class _Method(functools.partial[Any]):
    """A cached method. Binding it binds ``invalidate`` and ``key`` too, which a plain function would not do."""

    __module__ = "functools"  # Pydantic takes any other descriptor in a model for a field without a type

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return self
        wrapper: Any = self.func
        bound: Any = functools.partial(wrapper, instance)
        bound.__name__, bound.__qualname__, bound.__doc__ = wrapper.__name__, wrapper.__qualname__, wrapper.__doc__
        bound.__wrapped__ = wrapper.__wrapped__.__get__(instance)
        bound.key = functools.partial(wrapper.key, instance)
        bound.invalidate = functools.partial(wrapper.invalidate, instance)
        bound.invalidate_all = wrapper.invalidate_all
        return bound
