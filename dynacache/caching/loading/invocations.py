"""Keeps a loader's result from being stored under a key that was made from other arguments.

A background refresh runs after its call has returned, when the caller is free to change what it passed. So the refresh
gets a copy. A loader that runs on the caller's own objects is checked instead: they must still give the same key.
"""

import contextlib
import functools
import types
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.results.annotation_checks import Expectation
from dynacache.client.steps import CachedCall
from dynacache.common.encoding.values import Key

_SESSIONS: Final = ("Session", "AsyncSession", "scoped_session", "async_scoped_session")


@attrs.define(eq=False)
class Invocation(CachedCall):
    """One call of a cached function, as a loader."""

    function: Callable[..., Any]
    keys: KeyMaker
    key: Key
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    expectation: Expectation
    report_uncached: Callable[[Exception], None]
    """Logs why the call runs without the cache, or raises that error if the function is strict."""
    has_changed: bool = False

    def __call__(self) -> Any:
        """Call the function."""
        fits_its_key(self)
        return self.function(*self.args, **self.kwargs)


def fits_its_key(loader: object) -> bool:
    """Return whether a loader's arguments have given its key each time that this was asked."""
    if not isinstance(loader, Invocation):
        return True
    if loader.keys.is_plain(loader.args, loader.kwargs):
        return True
    try:
        loader.has_changed |= loader.keys.key(loader.args, loader.kwargs) != loader.key
    except Exception:
        loader.has_changed = True
    return not loader.has_changed


def detached(loader: Callable[[], Any]) -> Callable[[], Any] | None:
    """Return a loader that can run after its call has returned, or None if its arguments cannot be copied."""
    if not isinstance(loader, Invocation):
        return loader
    try:
        args, kwargs = loader.keys.copied(loader.args, loader.kwargs)
    except Exception:
        return None
    return attrs.evolve(loader, args=args, kwargs=kwargs)


def objects_of(loaders: Sequence[object]) -> list[Any]:
    """Return the arguments and captured variables of some loaders, and the sessions of a method's object."""
    return [each for loader in loaders for each in _objects_of(loader)]


def _objects_of(loader: object) -> list[Any]:
    objects: list[Any] = []
    function: Any = loader
    if isinstance(function, Invocation):
        objects += [*function.args, *function.kwargs.values()]
        if function.keys.is_method and function.args:
            objects += _sessions_of(function.args[0])
        function = function.function
    while isinstance(function, functools.partial):
        objects += [*function.args, *function.keywords.values()]
        function = function.func
    if isinstance(function, types.MethodType):
        objects += [function.__self__, *_sessions_of(function.__self__)]
    elif isinstance(function, types.FunctionType) and not isinstance(loader, Invocation):
        objects += function.__defaults__ or ()
        for cell in function.__closure__ or ():
            with contextlib.suppress(ValueError):  # the variable has no value yet
                objects.append(cell.cell_contents)
    return objects


def _sessions_of(owner: object) -> list[Any]:
    """Return an object's SQLAlchemy sessions. A connection that it holds may be shared by threads, under its lock."""
    attributes = list(getattr(owner, "__dict__", {}).values())
    return [each for each in attributes if any(kind.__name__ in _SESSIONS for kind in type(each).__mro__)]
