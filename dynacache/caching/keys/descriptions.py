"""Describes the arguments of a cached function as text, for its keys.

A description is the same in every process, and different values never share one. A value that has no stable
description is refused: its ``repr`` may hold an address, or leave out what tells two objects apart.
"""

import dataclasses
import enum
import inspect
import re
import sys
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache, partial
from types import FunctionType, UnionType
from typing import Annotated, Any, Final, Union, get_args, get_origin
from uuid import UUID

import attrs

from dynacache.caching.bytecode import assigned_attributes
from dynacache.client.stored_names import FORMER_MODULES
from dynacache.common.encoding.extensions import unfrozen
from dynacache.common.encoding.values import DEPTH_LIMIT
from dynacache.errors import InvalidRequest

SCRIPT_MODULES: Final = ("__main__", "__mp_main__")
PLAIN: Final = frozenset({int, str, bytes, float, bool, type(None)})
PRINTABLE: Final = (str, int, float, unfrozen(datetime), unfrozen(date), time, timedelta, Decimal, Fraction, UUID)
_WITH_CONTENTS: Final = (*PRINTABLE, tuple, list, dict, set, frozenset)
_CONTAINERS: Final = (OrderedDict, dict, tuple, list, set, frozenset)
_KNOWN_BASES: Final = frozenset({*_WITH_CONTENTS, OrderedDict, defaultdict, object})
_PRINTABLE_MODULES: Final = ("pathlib", "ipaddress")
_NO_CONSTRUCTOR: Final = 1 << 7
"""``Py_TPFLAGS_DISALLOW_INSTANTIATION``, which C types such as locks and generators have instead of ``__new__``."""
IMMUTABLE: Final = 1 << 8
"""``Py_TPFLAGS_IMMUTABLETYPE``, which only C types have. Some, like ``sqlite3.Connection``, inherit ``__new__``."""
ADVICE: Final = (
    "name it in ignore= if the result does not depend on it; "
    "otherwise give the decorator a key= template, or the class a __cache_key__ method"
)


def describe(value: Any, depth: int = 0, *, whole: bool = False, is_self: bool = False) -> str:
    """Return ASCII text that identifies a value in any process. Raises InvalidRequest.

    An object is described by its class, its contents and all its attributes. Of ordinary classes, only the ``self`` of
    a method is accepted. ``whole`` disregards ``__cache_key__``, so that only plain data passes.
    """
    kind = type(value)
    if kind in PLAIN:
        return ascii(value)
    if depth > DEPTH_LIMIT:
        raise InvalidRequest(f"cannot make a key from a value that is nested more than {DEPTH_LIMIT} deep")
    inner = partial(describe, depth=depth + 1, whole=whole)
    if kind in (tuple, list, dict, set):
        return _contents(value, inner)
    if isinstance(value, type):
        return name_of(value)
    if get_origin(value) is not None:  # an instance of Box[int] has that as an attribute
        return ascii(value)
    if hasattr(kind, "__cache_key__") and not whole:
        return f"{name_of(kind)}({inner(value.__cache_key__())})"
    if isinstance(value, enum.Enum):
        return f"{name_of(kind)}({inner(value.name or value.value)})"
    kind = unfrozen(kind)
    if kind in PRINTABLE or kind.__module__.partition(".")[0] in _PRINTABLE_MODULES:
        return name_of(kind) + _contents(value, inner)
    if issubclass(kind, _WITH_CONTENTS) and not _hides_state(value):
        return name_of(kind) + _subclass_contents(value, inner) + inner(attributes_of(value))
    if (is_self or is_record(kind)) and not is_opaque(kind):
        return name_of(kind) + inner(attributes_of(value))
    raise InvalidRequest(f"cannot make a key from the type {kind.__qualname__}; {ADVICE}")


def is_data(value: Any) -> bool:
    """Return whether a value has a description."""
    try:
        describe(value)
    except InvalidRequest:
        return False
    return True


def _hides_state(value: Any) -> bool:
    """Return whether a subclass of a value type may add state in C, as ``time.struct_time`` adds its time zone."""
    kind = type(value)
    if kind.__module__.partition(".")[0] in ("numpy", "pandas"):  # their scalars add at most nanoseconds
        return bool(getattr(value, "nanosecond", 0) or getattr(value, "nanoseconds", 0))
    return any(_is_native(base) for base in kind.__mro__ if base not in _KNOWN_BASES)


def _subclass_contents(value: Any, inner: Callable[[Any], str]) -> str:
    """Describe what a subclass shows, and also what it holds if that differs: a multidict shows one value per name."""
    shown = _contents(value, inner)
    base: Any = next((each for each in _CONTAINERS if isinstance(value, each)), None)
    if base is None:
        return shown
    held = _contents(base(base.items(value) if isinstance(value, dict) else base.__iter__(value)), inner)
    return shown if held == shown else shown + held


def _contents(value: Any, inner: Callable[[Any], str]) -> str:
    """Describe the items of a container, or a single value. A function can depend on the order of a dict."""
    if isinstance(value, tuple | list):
        inside = ",".join(map(inner, value))
        return f"({inside})" if isinstance(value, tuple) else f"[{inside}]"
    if isinstance(value, dict):
        return "{" + ",".join([f"{inner(key)}:{inner(each)}" for key, each in value.items()]) + "}"
    if isinstance(value, set | frozenset):
        return "<" + ",".join(sorted(map(inner, value))) + ">"
    base: Any = next((each for each in PRINTABLE if isinstance(value, each)), type(value))
    text = base.__repr__(value) if base in PLAIN else base.__str__(value)  # a subclass may print less
    zone = zone_of(value)
    return f"({text!a}{f',{zone}' if zone else ''})"


def stored_attributes(value: Any) -> dict[str, Any]:
    """Return what an object holds in its ``__dict__`` and its slots, whether or not its class declares it."""
    state: Any = object.__getstate__(value)
    return {**(state[0] or {}), **state[1]} if isinstance(state, tuple) else dict(state or {})


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the attributes that tell an object from others of its class."""
    found = stored_attributes(value)
    found.pop("_attrs_cached_hash", None)  # differs between processes
    kind: Any = type(value)
    for name in _cached_properties(kind):
        found.pop(name, None)
    if dataclasses.is_dataclass(value):  # a descriptor may keep a field elsewhere
        found |= {each.name: getattr(value, each.name) for each in dataclasses.fields(value) if each.init}
    if isinstance(value, defaultdict):
        found["default_factory"] = value.default_factory
    return found


@lru_cache(maxsize=1024)
def _cached_properties(kind: Any) -> list[str]:
    """Return the attributes that an object gets by reading them, as with functools, Django or Werkzeug.

    One that a method of the class assigns is only a default, and so tells objects apart.
    """
    members = [(name, each) for base in kind.__mro__ for name, each in vars(base).items()]
    nearest = dict(reversed(members))
    names = [name for name, each in nearest.items() if _is_cached_property(type(each))]
    methods = [each for _, each in members if names and type(each) is FunctionType]
    assigned = {name for each in methods for name in assigned_attributes(each.__code__)}
    return [name for name in names if name not in assigned]


def _is_cached_property(kind: type) -> bool:
    return any("cached_property" in base.__name__ for base in kind.__mro__)


def name_of(named: Any) -> str:
    """Return the full name of a function or class. A script goes by its file name, as when it is imported."""
    module = FORMER_MODULES.get(named.__module__, named.__module__)
    if module in SCRIPT_MODULES:
        main = sys.modules.get(module)
        script = re.sub(r".*[/\\]|\.py$", "", getattr(main, "__file__", None) or "__main__")
        module = getattr(getattr(main, "__spec__", None), "name", script)
    return f"{module}.{named.__qualname__}"


def describe_argument(name: str, value: Any, *, whole: bool = False) -> str:
    """Like `describe`, but an error names the parameter."""
    try:
        return describe(value, whole=whole, is_self=name == "self")
    except InvalidRequest as error:
        raise InvalidRequest(f"{name}: {error}") from None


def refused_class(annotation: Any) -> type | None:
    """Return a class in an annotation whose instances `describe` would refuse, if there is one."""
    origin, inside = get_origin(annotation), get_args(annotation)
    if origin in (Annotated, Union, UnionType, list, tuple, set, frozenset, dict):
        return next(filter(None, map(refused_class, inside[:1] if origin is Annotated else inside)), None)
    kind = origin or annotation
    if not isinstance(kind, type) or kind in PLAIN or issubclass(kind, (*_WITH_CONTENTS, enum.Enum, type)):
        return None
    is_vague = kind in (object, inspect.Parameter.empty) or getattr(kind, "_is_protocol", False)
    if is_vague or kind.__module__.partition(".")[0] in (*_PRINTABLE_MODULES, "typing", "collections", "numbers"):
        return None
    return None if hasattr(kind, "__cache_key__") or is_record(kind) else kind


def is_model(kind: type) -> bool:
    """Return whether a class is a Pydantic model."""
    return hasattr(kind, "model_fields") and hasattr(kind, "model_dump")


def is_opaque(kind: type) -> bool:
    """Return whether a class keeps state in C, where no attribute shows it."""
    return any(map(_is_native, kind.__mro__[:-1]))


def _is_native(kind: type) -> bool:
    has_c_fields = kind.__flags__ & IMMUTABLE and kind.__basicsize__ > object.__basicsize__
    return inspect.isbuiltin(vars(kind).get("__new__")) or bool(kind.__flags__ & _NO_CONSTRUCTOR or has_c_fields)


def is_record(kind: type) -> bool:
    """Return whether a class is a Pydantic model, a dataclass or an attrs class."""
    return is_model(kind) or dataclasses.is_dataclass(kind) or attrs.has(kind)


def zone_of(value: Any) -> str:
    """Return what the text of a date and time leaves out: its time zone, or which of a repeated hour it is in."""
    if not isinstance(value, datetime | time):
        return ""
    zone = value.tzinfo
    if zone is None:
        return "fold" if value.fold else ""
    if isinstance(zone, timezone):
        name = zone.tzname(None)
        return "" if name == timezone(zone.utcoffset(None)).tzname(None) else ascii(name)
    if zone.utcoffset(None) is not None:  # a fixed offset
        return getattr(zone, "key", None) or ""
    file = re.sub(".*zoneinfo/", "", getattr(zone, "_filename", ""))  # dateutil
    return getattr(zone, "key", None) or getattr(zone, "zone", None) or file  # zoneinfo, pytz
