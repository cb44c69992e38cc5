"""The other forms of an argument that an invalidation also covers.

``f(Status.PAID)`` and ``f("paid")`` have different keys, because the function may treat them differently. They usually
depend on the same row, though, and removing one result too many is harmless.

An enum member, a NumPy number, a lazy object or a subclass of ``str`` also stands for its plain value. A plain value
also stands for that value as a member of these classes:

- An enum in the parameter's annotation, or that of its default.
- A class that this process has passed to the function.
- Any string enum that the process has imported.
- An integer enum of the function's own package, if the parameter has no annotation and the caller passes it.

Each combination costs one delete. Above eight, a warning names the parameters to annotate.
"""

import contextlib
import enum
import functools
from collections.abc import Callable, Sequence
from typing import Any, Final, Literal, get_args, get_origin

from dynacache.caching.annotations import alternatives, with_subclasses
from dynacache.caching.keys.descriptions import PLAIN
from dynacache.caching.loading.lifecycle import is_cancellation

_BASES: Final[dict[type, Callable[[Any], Any]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    bytes: bytes.__bytes__,
}
"""These return the value of a subclass's instance, whatever it overrides."""


def forms_of(value: Any, classes: Sequence[type]) -> list[Any]:
    """Return a value, what it stands for if it is lazy, its plain form, and that as an instance of some classes."""
    forms = [value]
    try:
        forms.append(_mapped(_evaluated, value))
        forms.append(plain := _mapped(_plain, forms[-1]))
        forms += [_mapped(functools.partial(_member, kind), plain) for kind in classes]
    except Exception as error:  # a lazy value runs the application's code
        if is_cancellation(error):
            raise
    return [each for at, each in enumerate(forms) if not any(each is earlier for earlier in forms[:at])]


def enums_in(annotation: Any) -> list[type[enum.Enum]]:
    """Return the enums that an evaluated annotation names, also as the items of a container."""
    found: list[type[enum.Enum]] = []
    for each in alternatives(annotation):
        if isinstance(each, type) and issubclass(each, enum.Enum):
            found.append(each)
        for inside in get_args(each):
            found += enums_in(type(inside) if get_origin(each) is Literal else inside)
    return list(dict.fromkeys(found))


def enums_with(value: Any, package: str | None) -> list[type]:
    """Return the imported enums with a member that equals a string or integer, or an item of a list or set.

    Small integers are in the enums of many libraries, so they are looked for only in one top-level ``package``.
    """
    items = value if type(value) in (tuple, list, set, frozenset) else [value]
    strings = {each for each in items if type(each) is str}
    integers = {each for each in items if type(each) is int}
    classes = with_subclasses(str) if strings else []
    if integers and package:
        classes += [kind for kind in with_subclasses(int) if package_of(kind) == package]
    wanted = strings | integers
    return [kind for kind in classes if not wanted.isdisjoint(vars(kind).get("_value2member_map_", ()))]


def package_of(named: Any) -> str:
    """Return the top-level package of a class or function."""
    return str(getattr(named, "__module__", "")).partition(".")[0]


def _mapped(convert: Callable[[Any], Any], value: Any) -> Any:
    """Convert a value and the items within it. Return the same object if nothing changes."""
    value = convert(value)
    kind = type(value)
    if kind not in (tuple, list, set, frozenset, dict):
        return value
    items = list(value.items() if kind is dict else value)
    converted = [_mapped(convert, each) for each in items]
    return value if all(new is old for new, old in zip(converted, items, strict=True)) else kind(converted)


def _evaluated(value: Any) -> Any:
    kind = type(value)
    if hasattr(kind, "_proxy____cast"):  # Django's lazy() and gettext_lazy()
        return _evaluated(value._proxy____cast())
    if hasattr(kind, "_get_current_object"):  # Werkzeug, Celery
        return _evaluated(value._get_current_object())
    if value.__class__ is not kind:  # Django's SimpleLazyObject, which has now been evaluated, or a proxy of wrapt
        for name in ("_wrapped", "__wrapped__"):
            if hasattr(value, name):
                return _evaluated(getattr(value, name))
    return value


def _plain(value: Any) -> Any:
    kind = type(value)
    if kind in PLAIN:
        return value
    if isinstance(value, enum.Enum):
        return _plain(value.value)
    if kind.__module__ == "numpy":
        return value.tolist()
    return next((convert(value) for base, convert in _BASES.items() if issubclass(kind, base)), value)


def _member(kind: type, value: Any) -> Any:
    with contextlib.suppress(ValueError, TypeError, AttributeError):  # the last two from an enum's own ``_missing_``
        if issubclass(kind, enum.Enum):
            return kind(value)
        base: Any = type(value)
        if base in _BASES and issubclass(kind, base):
            return base.__new__(kind, value)  # its own constructor may take something else
    return value
