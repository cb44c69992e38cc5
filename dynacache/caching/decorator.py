"""The types of ``@cache.cached``, and the decorator itself, which is the same for every client.

A generator function cannot be decorated. Cached functions are pickled by name, so cloudpickle cannot send one that is
defined in ``__main__`` or inside a function. A miss takes about ten stack frames, so a function that calls itself
reaches Python's default recursion limit at a depth of about 90.
"""

import functools
import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, Protocol, TypeVar, overload

import attrs

from dynacache.caching.batch_arguments import ItemArguments
from dynacache.caching.keys.call_keys import KeyMaker, KeySpec, Naming, Scope, TagsSpec, UnclearArgument
from dynacache.caching.loading.batch_loads import BatchLoad, checked_items
from dynacache.caching.loading.invocations import Invocation
from dynacache.caching.loading.lifecycle import is_cancellation
from dynacache.caching.loading.load import MISSING, load_steps, refresh_steps, steps_after_read
from dynacache.caching.loading.near_hits import peek
from dynacache.caching.loading.policy import LoadOptions, Policy
from dynacache.caching.loading.statistics import LoadStatistics
from dynacache.caching.methods.binding import NO_KEY, Binder, Reading
from dynacache.caching.methods.cached_methods import as_method
from dynacache.caching.operations import Operations
from dynacache.caching.results.annotation_checks import Expectation
from dynacache.caching.transactions import uncommitted_reads
from dynacache.client.calls import Call
from dynacache.client.options import seconds_of
from dynacache.client.requests import Requests
from dynacache.client.steps import Runtime, Steps
from dynacache.common.encoding.values import Key
from dynacache.errors import InvalidRequest

P = ParamSpec("P")
Q = ParamSpec("Q")
T = TypeVar("T")
Item = TypeVar("Item")
R = TypeVar("R", covariant=True)
Done = TypeVar("Done", covariant=True)

_NOT_CACHED: Final = "is not cached when its arguments give no key or tags"
_NOT_INVALIDATED: Final = "has no result to invalidate for arguments that give no key"
_ALL_INVALIDATED: Final = "drops all its results when an invalidation's arguments give no key"
_OBJECT_UNKNOWN: Final = "drops all its results when it is invalidated without its object"
_CLASS_UNKNOWN: Final = "may return the key of another class when `key` is called without its object"
_GUESSES: Final = "sends many deletes for each invalidation, because it guesses the types of its arguments"

Start = Callable[[Runtime | None], Steps[Any]]
"""Returns the steps of a load. It gets None from a client that is not open."""
ReadFirst = Callable[[Key], tuple[Any, Call[Any] | None]]
"""Makes a call's first read without steps. Returns a fresh result, or else `MISSING` and the read if it was made."""


class CachedFunction(Protocol[P, R, Done]):
    """A function or method decorated with ``cached``. If it is async, await all but `key` and `statistics`."""

    __name__: str

    if TYPE_CHECKING:  # Before Python 3.11.9, `inspect` would take the class for a wrapper of this property.

        @property
        def __wrapped__(self) -> Callable[P, R]:
            """The function without the cache."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Return the cached result, or call the function and store its result."""

    def refresh(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the function now, and store and return its result. Other callers get the old one meanwhile."""

    @overload
    def many(
        self: "CachedFunction[..., Coroutine[Any, Any, T], Any]",
        items: Iterable[Item],
        loader: Callable[..., Awaitable[Mapping[Item, T]] | Mapping[Item, T]],
        /,
        **shared: Any,
    ) -> Coroutine[Any, Any, dict[Item, T]]: ...
    @overload
    def many(
        self: "CachedFunction[..., T, None]",
        items: Iterable[Item],
        loader: Callable[..., Mapping[Item, T]],
        /,
        **shared: Any,
    ) -> dict[Item, T]: ...
    def many(self, items: Iterable[Any], loader: Callable[..., Any], /, **shared: Any) -> Any:
        """Return a dict of the results for some items, and load the missing ones with ``loader(missing, **shared)``.

        An item is an argument, or a tuple of several, and ``shared`` are the other arguments. The loader returns a dict
        by item. An item that it leaves out is neither returned nor cached.
        """

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> Done:
        """Remove the result for these arguments. A call that is already running does not store its result."""

    def invalidate_all(self) -> Done:
        """Remove the results for all arguments. If the decorator was given ``key``, use a tag instead."""

    def key(self, *args: P.args, **kwargs: P.kwargs) -> Key:
        """Return the cache key for these arguments."""

    def statistics(self) -> LoadStatistics:
        """Return this process's counts of the function's hits, misses, errors and load time."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> "CachedFunction[..., R, Done]": ...  # may be a class method
    @overload
    def __get__(
        self: "CachedFunction[Concatenate[Any, Q], R, Done]", instance: object, owner: type, /
    ) -> "CachedFunction[Q, R, Done]": ...


class CachedDecorator(Protocol):
    """What ``cached`` returns."""

    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, function: Callable[P, Awaitable[T]], /
    ) -> CachedFunction[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]: ...
    @overload
    def __call__(self, function: Callable[P, T], /) -> CachedFunction[P, T, None]: ...


class PartlyKeyedFunction(CachedFunction[P, R, Done], Protocol[P, R, Done]):
    """A `CachedFunction` whose key may leave out arguments. A type cannot say which, so they are not checked."""

    def invalidate(self, *args: Any, **kwargs: Any) -> Done:
        """Remove a result, given the arguments that its key depends on."""

    def key(self, *args: Any, **kwargs: Any) -> Key:
        """Return a cache key, given the arguments that it depends on."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> "PartlyKeyedFunction[..., R, Done]": ...
    @overload
    def __get__(
        self: "CachedFunction[Concatenate[Any, Q], R, Done]", instance: object, owner: type, /
    ) -> "PartlyKeyedFunction[Q, R, Done]": ...


class PartlyKeyedDecorator(Protocol):
    """What ``cached`` returns if it is given ``key`` or ``ignore``."""

    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, function: Callable[P, Awaitable[T]], /
    ) -> PartlyKeyedFunction[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]: ...
    @overload
    def __call__(self, function: Callable[P, T], /) -> PartlyKeyedFunction[P, T, None]: ...


def _wrap(key_of: Callable[..., Key], near: Callable[[Key], Any] | None, load: Callable[..., Any]) -> Any:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        key = key_of(args, kwargs)
        if near is not None and (value := near(key)) is not MISSING:
            return value
        return load(key, args, kwargs)

    return wrapper


@attrs.frozen
class Driver:
    """How a client serves one kind of function. For async functions, ``load``, ``remove`` and the wrapper are async."""

    requests: Requests
    load: Callable[[Start], Any]
    remove: Callable[..., Any]
    """Runs any number of calls."""
    warn: Callable[[str], None] = lambda text: None
    wrap: Callable[..., Any] = _wrap
    first_reader: Callable[[Requests, Policy, Invocation], ReadFirst | None] = lambda requests, policy, loader: None
    mark: Callable[[Callable[..., Any]], Callable[..., Any]] = lambda operation: operation
    """Makes an operation show whether it must be awaited."""
    scope: Scope | None = None
    caching: "type[Caching] | None" = None
    """A subclass to use instead of `Caching`."""


def decorated(
    driver_for: Callable[[Any], Driver],
    key: KeySpec,
    tags: TagsSpec,
    ignore: Iterable[str],
    options: LoadOptions,
    function: Any,
) -> Any:
    """Return a `CachedFunction`. It is a real function unless it is a method, because frameworks inspect it."""
    if isinstance(function, classmethod | staticmethod | property):
        raise InvalidRequest(f"cached: put @{type(function).__name__} above @cached, not below it")
    if not callable(function) and isinstance(seconds_of(function), int | float):
        raise InvalidRequest(f"cached: got {function!r:.80}, expected a function; write ttl={function!r:.80}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function) or not callable(function):
        raise InvalidRequest(f"cached: got {function!r:.80}, expected a function that returns its result")
    driver = driver_for(function)
    keys = KeyMaker(function, key, tags, ignore, driver.scope)
    policy = Policy(**options)
    if policy.follows_transactions:
        uncommitted_reads.listen()  # a transaction may write before the first call
    keys.claim(driver.requests.functions, driver.requests.namespace)
    caching = (driver.caching or Caching)(function, keys, driver, policy, Expectation(function))
    if problems := keys.foreseen_problems():
        caching.warn_once(_NOT_CACHED, problems)
    wrapper = functools.update_wrapper(caching.wrapper(), function)
    operations = caching.operations()
    operations.add_to(wrapper)
    return as_method(wrapper, operations, keys) if keys.is_method or keys.owner else wrapper


@attrs.define(eq=False)
class Caching:
    """The operations of one cached function. A call whose key is None runs without the cache."""

    function: Any
    keys: KeyMaker
    driver: Driver
    policy: Policy
    expectation: Expectation
    warned_of: set[str] = attrs.field(factory=set)
    requests: Requests = attrs.field(init=False)
    binder: Binder = attrs.field(init=False)
    call: Callable[..., Any] = attrs.field(init=False)
    """Returns the cached result, or calls the function."""
    _any_call: Invocation = attrs.field(init=False)
    """Stands for the function where only the shape of its results matters."""
    _read_first: ReadFirst | None = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.requests = self.policy.applied_to(self.driver.requests)
        self.binder = Binder(self.keys, self.function, functools.partial(self.warn_once, _CLASS_UNKNOWN))
        self._any_call = self._invocation("", (), {})
        self._read_first = self.driver.first_reader(self.requests, self.policy, self._any_call)
        self.call = self.driver.wrap(self.key_of, None if self.requests.near is None else self.peek, self.load)

    def wrapper(self) -> Any:
        """Return the function that takes the place of the decorated one."""
        return self.call

    def operations(self) -> Operations:
        """Return the methods of `CachedFunction`."""
        mark = self.driver.mark
        return Operations(
            key=self.key,
            invalidate=mark(self.invalidate),
            refresh=mark(self.refresh),
            many=mark(self.many),
            invalidate_all=mark(self.invalidate_all),
            statistics=self.policy.statistics,
        )

    def key_of(self, args: tuple[Any, ...], kwargs: dict[str, Any], scoped: Naming | None = None) -> Key | None:
        """Return the key of a call, if it has one."""
        try:
            return self.keys.key(args, kwargs, scoped)
        except Exception as error:  # a template or a key function can raise anything
            self._report_uncached(error)
            return None

    def peek(self, key: Key | None) -> Any:
        """Return a fresh result from the near cache, or `MISSING`."""
        return MISSING if key is None else peek(self.requests, key, self.policy, self._any_call)

    def load(self, key: Key | None, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return a result from the cluster, or call the function."""
        if key is None:
            self.policy.counters.uncacheable += 1
            self.policy.counters.misses += 1
            return self.function(*args, **kwargs)
        read = None
        if self._read_first is not None:
            value, read = self._read_first(key)
            if value is not MISSING:
                return value
        call = Invocation(self.function, self.keys, key, args, kwargs, self.expectation, self._report_uncached)
        if read is None:
            return self.driver.load(functools.partial(load_steps, self.requests, key, call, self.policy, ()))
        return self.driver.load(functools.partial(steps_after_read, self.requests, call, self.policy, read))

    def _invocation(self, key: Key, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Invocation:
        return Invocation(self.function, self.keys, key, args, kwargs, self.expectation, self._report_uncached)

    def key(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Key:
        """As `CachedFunction.key`. ``instance`` holds what a method is bound to, if it is."""
        instance = self.binder.bound_to_key(instance, args, kwargs)
        return self.keys.key_of_some(instance, *args, **kwargs)

    def refresh(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        """As `CachedFunction.refresh`."""
        args = self.binder.completed("refresh", instance, args, kwargs)
        invocation = self._invocation(self.keys.key(args, kwargs), args, kwargs)
        return self.driver.load(functools.partial(refresh_steps, self.requests, invocation, self.policy))

    def many(self, instance: tuple[Any, ...], items: Any, loader: Callable[..., Any], /, **shared: Any) -> Any:
        """As `CachedFunction.many`."""
        items = checked_items("items", items, loader)
        instance = self.binder.bound_to_items(instance, items, shared)
        arguments = ItemArguments(self.keys.signature, self.keys.keyed, instance, shared)
        keys = {item: self.key_of(*arguments.of(item)) for item in items}
        for item, key in keys.items():
            if key is None:  # the function itself is not called, so it cannot report wrong arguments
                self.keys.bind_given(*arguments.of(item))

        def single(item: Any) -> Invocation:
            return self._invocation(keys[item] or "", *arguments.of(item))

        batch = BatchLoad(self.requests, self.policy, keys, functools.partial(loader, **shared), single)
        return self.driver.load(batch.run)

    def invalidate(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        """As `CachedFunction.invalidate`."""
        readings = self.binder.readings(instance, args, kwargs)
        if None in readings and self.keys.needs_object:
            return self._invalidate_without_object()
        try:
            keys = self._keys_of_each(readings, args, kwargs)
        except InvalidRequest as error:
            if self.keys.prefix:  # the arguments may stand for any of its results
                self._report(_ALL_INVALIDATED, error)
                return self.invalidate_all()
            self._report(_NOT_INVALIDATED, error)
            keys = []
        return self.remove(self.requests.invalidate, keys)

    def _invalidate_without_object(self) -> Any:
        advice = self.binder.advice("invalidate")
        if not self.keys.prefix:  # a pattern could match other keys
            raise TypeError(advice)
        self.warn_once(_OBJECT_UNKNOWN, advice)
        return self.invalidate_all()

    def _keys_of_each(self, readings: list[Reading], args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[Key]:
        """Return the keys of a call under each reading that has any."""
        warn = functools.partial(self.warn_once, _GUESSES)
        keys: list[Key] = []
        errors: list[Exception] = []
        for reading in readings:
            instance = (None,) if reading is None else reading  # the key ignores an unknown object
            try:
                keys += self.keys.keys_to_invalidate(instance, args, kwargs, warn)
            except NO_KEY as error:
                errors.append(error)
                is_unbound_with_object = None in readings and args and (args[0] is None or self.keys.accepts(args[0]))
                may_be_meant = reading is readings[0] or is_unbound_with_object
                if may_be_meant and isinstance(error, UnclearArgument):
                    raise
        if not keys:
            raise errors[0]
        return keys

    def invalidate_all(self) -> Any:
        """As `CachedFunction.invalidate_all`."""
        if not self.keys.prefix:
            raise InvalidRequest("invalidate_all: this function has its own key; give it a tag, and invalidate that")
        if self.keys.scope is not None:
            return self.remove(self.requests.invalidate_tag, [self.keys.scope.name(self.keys.own_tag)])
        escaped = re.sub(r"([*?\[\\])", r"\\\1", self.keys.prefix)
        return self.remove(self.requests.invalidate_pattern, [escaped + "*"])

    def _report_uncached(self, error: Exception) -> None:
        self._report(_NOT_CACHED, error)

    def _report(self, effect: str, error: Exception) -> None:
        """Log a failure to make a key, or raise it if the function is strict."""
        if self.policy.strict or is_cancellation(error):
            raise error
        self.warn_once(effect, str(error) if isinstance(error, InvalidRequest) else f"{error!r:.300}")

    def warn_once(self, effect: str, cause: str) -> None:
        """Log a problem, unless one with this effect has been logged."""
        if effect not in self.warned_of:
            self.warned_of.add(effect)
            name = getattr(self.function, "__qualname__", type(self.function).__qualname__)
            self.driver.warn(f"{name} {effect}: {cause}")

    def remove(self, build: Callable[[Key], Call[Any]], names: Iterable[Key]) -> Any:
        """Build and send the invalidations of some keys, tags or patterns."""
        return self.driver.remove(*[self.policy.invalidation(build(name)) for name in names])
