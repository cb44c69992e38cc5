"""Reads the annotations of the application's functions and classes, one at a time, because others may not resolve."""

import contextlib
import functools
import inspect
import sys
from types import SimpleNamespace, UnionType
from typing import Any, Final, NewType, Self, Union, get_args, get_origin, get_type_hints

_LENIENT: Final[Any] = 3
"""``annotationlib.Format.FORWARDREF``. From Python 3.14, a name that is not defined yet would otherwise raise."""
_IS_LAZY: Final = sys.version_info >= (3, 14)


def signature_of(function: Any) -> inspect.Signature:
    """Return a function's signature."""
    return inspect.signature(function, **{"annotation_format": _LENIENT} if _IS_LAZY else {})


def is_async(function: Any) -> bool:
    """Return whether a function, or the ``__call__`` of an object, is async."""
    while isinstance(function, functools.partial) and not inspect.iscoroutinefunction(function):
        function = function.func
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


def evaluated(annotation: Any, owner: Any) -> Any:
    """Return an annotation of a function or class with its strings evaluated. Raises what they raise."""
    if isinstance(owner, type):
        outer, inner = getattr(sys.modules.get(owner.__module__), "__dict__", {}), {owner.__name__: owner}
        inner |= {name: value for name, value in vars(owner).items() if isinstance(value, type)}
    else:
        owner = inspect.unwrap(owner)
        outer, inner = getattr(owner, "__globals__", {}), {}
        for name, cell in cells_of(owner).items():
            with contextlib.suppress(ValueError):  # not assigned yet
                inner[name] = cell.cell_contents
    inner |= {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    hint = get_type_hints(SimpleNamespace(__annotations__={"it": annotation}), outer, inner)["it"]
    defining_class = outer.get(owner.__qualname__.rpartition(".")[0]) if inspect.isfunction(owner) else None
    return _with_self(hint, defining_class) if isinstance(defining_class, type) else hint


def _with_self(annotation: Any, kind: type) -> Any:
    """Return an annotation with ``Self`` replaced by a class."""
    if annotation is Self:
        return kind
    inside = tuple(_with_self(each, kind) for each in get_args(annotation))
    return annotation if inside == get_args(annotation) else _origin(annotation)[inside]


def _origin(annotation: Any) -> Any:
    return Union if isinstance(annotation, UnionType) else get_origin(annotation)


def alternatives(annotation: Any) -> list[Any]:
    """Return the members of an evaluated union, or the annotation alone, with aliases replaced by their meaning."""
    if get_origin(annotation) in (Union, UnionType):
        return [each for member in get_args(annotation) for each in alternatives(member)]
    if type(annotation).__name__ == "TypeAliasType":
        return alternatives(evaluated(annotation.__value__, annotation))
    return alternatives(annotation.__supertype__) if isinstance(annotation, NewType) else [annotation]


def cells_of(function: Any) -> dict[str, Any]:
    """Return the variables that a function takes from enclosing functions."""
    if not inspect.isfunction(function):
        return {}
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def with_subclasses(kind: type) -> list[type]:
    """Return a class and all its subclasses that this process has defined."""
    found = []
    pending = [kind]
    while pending:
        found.append(pending.pop())
        pending += reversed(type.__subclasses__(found[-1]))
    return list(dict.fromkeys(found))


def own_annotations(kind: type) -> dict[str, Any]:
    """Return the annotations in a class's body, without evaluating strings."""
    return inspect.get_annotations(kind, **{"format": _LENIENT} if _IS_LAZY else {})


def field_annotation(kind: type, name: str) -> Any:
    """Return the annotation of a class's field, or Any if it has none that resolves."""
    for base in kind.__mro__:
        with contextlib.suppress(Exception):
            return evaluated(own_annotations(base)[name], base)
    return Any
