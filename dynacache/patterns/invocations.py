"""Keeps a loader's result from being stored under a key that was made from other arguments.

A background refresh runs after its call has returned, when the caller is free to change what it passed. So the refresh
gets a copy. A loader that runs on the caller's own objects is checked instead: they must still give the same key.
"""

import contextlib
import copy
import dis
from collections.abc import Callable
from types import CellType, CodeType, FunctionType
from typing import Any

import attrs

from dynacache.client.values import Key
from dynacache.patterns.keys import KeyMaker

__all__ = ["Invocation", "detached", "fits_its_key"]


@attrs.define(eq=False)
class Invocation:
    """One call of a cached function, as a loader."""

    function: Callable[..., Any]
    keys: KeyMaker
    key: Key
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    has_changed: bool = False

    def __call__(self) -> Any:
        """Call the function."""
        fits_its_key(self)
        return self.function(*self.args, **self.kwargs)


def fits_its_key(loader: object) -> bool:
    """Return whether a loader's arguments have given its key each time that this was asked."""
    if not isinstance(loader, Invocation):
        return True
    try:
        loader.has_changed |= loader.keys.key(loader.args, loader.kwargs) != loader.key
    except Exception:
        loader.has_changed = True
    return not loader.has_changed


def detached(loader: Callable[[], Any]) -> Callable[[], Any] | None:
    """Return a loader that can run after its call has returned, or None if its arguments cannot be copied."""
    if not isinstance(loader, Invocation):
        return _with_own_variables(loader) if isinstance(loader, FunctionType) else loader
    try:
        args, kwargs = loader.keys.copied(loader.args, loader.kwargs)
    except Exception:
        return None
    return attrs.evolve(loader, args=args, kwargs=kwargs)


def _with_own_variables(function: FunctionType) -> FunctionType:
    """Return a function whose outer variables, such as that of a loop, keep their present values.

    Those that it assigns itself stay shared.
    """
    code = function.__code__
    assigned, cells = _assigned(code), list(function.__closure__ or ())
    for index, name in enumerate(code.co_freevars):
        if ("DEREF", name) not in assigned:
            with contextlib.suppress(ValueError):  # it has no value yet
                cells[index] = CellType(cells[index].cell_contents)
    shares_globals = any(scope == "GLOBAL" for scope, _ in assigned)
    names = function.__globals__ if shares_globals else copy.copy(function.__globals__)
    own = FunctionType(code, names, function.__name__, function.__defaults__, tuple(cells))
    own.__kwdefaults__ = function.__kwdefaults__
    return own


def _assigned(code: CodeType) -> set[tuple[str, str]]:
    """Return the scope and name of everything that some code, or a function inside it, assigns."""
    stores = [each for each in dis.get_instructions(code) if each.opname.startswith("STORE_")]
    found = {(each.opname.removeprefix("STORE_"), each.argval) for each in stores}
    return found.union(*[_assigned(each) for each in code.co_consts if isinstance(each, CodeType)])
