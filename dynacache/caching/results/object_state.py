"""Takes one object apart and puts it together again, for each kind of class that a result can hold.

Objects are restored attribute by attribute. Validators, converters and ``__post_init__`` do not run a second time, and
a field keeps a value that differs from its annotation, such as the integer in ``discount: float = 0``.
"""

import dataclasses
import enum
import inspect
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import attrs

from dynacache.caching.keys.descriptions import is_model, is_opaque, is_record, stored_attributes

_TEXT_MODULES: Final = ("pathlib", "ipaddress", "fractions", "zoneinfo")
_FACTORIES: Final = (None, list, dict, set, int, float, str, bool, Counter)
"""The factories that a defaultdict may have. Their positions are stored."""
_set: Final = object.__setattr__


@attrs.frozen
class Form:
    """Converts the objects of one class. ``state_of`` raises ValueError for one that would not be restored."""

    state_of: Callable[[Any], Any]
    restore: Callable[[Any], Any]


def _defaultdict_state(value: defaultdict[Any, Any]) -> list[Any]:
    if value.default_factory not in _FACTORIES:
        raise ValueError("a defaultdict would lose its default_factory")
    return [_FACTORIES.index(value.default_factory), dict(value)]


CONTAINERS: Final[dict[type, Form]] = {
    dict: Form(lambda value: [list(item) for item in value.items()], dict),  # if its keys are objects
    tuple: Form(list, tuple),
    set: Form(list, set),
    frozenset: Form(list, frozenset),
    bytearray: Form(bytes, bytearray),
    Counter: Form(dict, Counter),
    OrderedDict: Form(dict, OrderedDict),
    defaultdict: Form(_defaultdict_state, lambda state: defaultdict(_FACTORIES[state[0]], state[1])),
    deque: Form(lambda value: [list(value), value.maxlen], lambda state: deque(*state)),
}
"""These are allowed whether or not the annotation names them."""


def form_of(kind: type) -> Form | None:
    """Return the form of a class, or None if it is not known how to restore its objects."""
    if issubclass(kind, enum.Flag):
        return Form(lambda value: value.value, kind)
    if issubclass(kind, enum.Enum):
        return Form(_member_name, kind.__members__.__getitem__)
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return Form(_named_tuple_state, partial(tuple.__new__, kind))
    if is_model(kind):
        return Form(_model_state, partial(_restore_model, kind))
    if is_record(kind) and not is_opaque(kind):
        return _record_form(kind)
    if kind.__module__.partition(".")[0] in _TEXT_MODULES or kind.__module__ == "pydantic.networks":
        return Form(_text, kind)
    return CONTAINERS.get(kind)


def _member_name(value: enum.Enum) -> str:
    if type(value).__members__.get(value._name_) is not value:
        raise ValueError(f"this {type(value).__name__} is not one of its declared members")
    return value._name_


def _named_tuple_state(value: Any) -> list[Any]:
    if getattr(value, "__dict__", None):
        raise ValueError(f"a {type(value).__name__} would lose its attributes")
    return list(tuple.__iter__(value))


def _text(value: Any) -> str:
    try:
        is_restored = type(value)(str(value)) == value
    except Exception:  # its constructor takes something else
        is_restored = False
    if not is_restored:
        raise ValueError(f"this {type(value).__name__} cannot be restored from its text")
    return str(value)


def _model_state(value: Any) -> list[Any]:
    """Return a model's attributes, and which fields were set, because ``exclude_unset`` depends on that."""
    fields = value.__dict__
    unset_or_extra = list(value.__pydantic_fields_set__.symmetric_difference(fields))
    return [fields, unset_or_extra, value.__pydantic_extra__, value.__pydantic_private__]


def _restore_model(kind: Any, state: list[Any]) -> Any:
    fields, unset_or_extra, extra, private = state
    value = object.__new__(kind)
    _set(value, "__dict__", fields)
    _set(value, "__pydantic_fields_set__", fields.keys() ^ unset_or_extra)
    if not kind.__pydantic_root_model__:
        _set(value, "__pydantic_extra__", extra)
    if not kind.__pydantic_root_model__ or private is not None:
        _set(value, "__pydantic_private__", private)
    return value


def _record_form(kind: type) -> Form:
    """Return the form of a dataclass or an attrs class."""
    members = {name: each for base in reversed(kind.__mro__) for name, each in vars(base).items()}
    slots = {name for name, each in members.items() if inspect.ismemberdescriptor(each)}
    fields = [each.name for each in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else []
    managed = [name for name in fields if name not in slots and inspect.isdatadescriptor(members.get(name))]

    def state_of(value: Any) -> dict[str, Any]:
        state = stored_attributes(value)
        state.pop("__orig_class__", None)
        if "_attrs_cached_hash" in state:  # differs between processes
            state["_attrs_cached_hash"] = None
        for name in managed:  # a descriptor may keep its field elsewhere
            if getattr(restore(state), name, dataclasses.MISSING) != getattr(value, name):
                raise ValueError(f"a {kind.__name__} would lose its field {name}")
        return state

    def restore(state: dict[str, Any]) -> Any:
        value: Any = object.__new__(kind)
        for name, each in state.items():
            if name in slots:
                _set(value, name, each)
            else:
                value.__dict__[name] = each
        return value

    return Form(state_of, restore)
