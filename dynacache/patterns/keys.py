"""Derives the key and the tags of a cached function's call from its arguments.

Keys are the same in every process, and different arguments never share one. An argument that has no stable description
is refused: its ``repr`` may hold an address, or leave out what tells two objects apart.
"""

import copy
import dataclasses
import enum
import hashlib
import inspect
import re
import string
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial
from typing import Any, Final, get_origin
from uuid import UUID

import attrs

from dynacache.client.tags import tags_field
from dynacache.client.values import DEPTH_LIMIT, Key, listed
from dynacache.errors import InvalidRequest

__all__ = ["KeyMaker", "KeySpec", "TagsSpec", "describe"]

KeySpec = str | Callable[..., Key] | None
"""A template such as ``"user:{user_id}"``, or a function of the same arguments that returns the key."""
TagsSpec = Iterable[str] | Callable[..., Iterable[Key]]
"""Templates, or a function of the same arguments that returns the tags."""

_PLAIN: Final = frozenset({int, str, bytes, float, bool, type(None)})
_PRINTABLE: Final = (str, int, float, datetime, date, time, timedelta, Decimal, Fraction, UUID)
_READABLE_LIMIT: Final = 200
"""Longer arguments are replaced by their digest."""
_ADVICE: Final = "give the decorator a key= template or ignore=, or give the class a __cache_key__ method"


def describe(value: Any, depth: int = 0, *, whole: bool = False, is_self: bool = False) -> str:
    """Return ASCII text that identifies a value in any process. Raises InvalidRequest.

    An object is described by its class, its contents and all its attributes. Of ordinary classes, only the ``self`` of
    a method is accepted. ``whole`` disregards ``__cache_key__``, so that only plain data passes.
    """
    kind = type(value)
    if kind in _PLAIN:
        return ascii(value)
    if depth > DEPTH_LIMIT:
        raise InvalidRequest(f"cannot make a key from a value that is nested more than {DEPTH_LIMIT} deep")
    inner = partial(describe, depth=depth + 1, whole=whole)
    if kind in (tuple, list, dict, set):
        return _contents(value, inner)
    if isinstance(value, type):
        return _name_of(value)
    if get_origin(value) is not None:  # an instance of Box[int] has that as an attribute
        return ascii(value)
    if hasattr(kind, "__cache_key__") and not whole:
        return f"{_name_of(kind)}({inner(value.__cache_key__())})"
    if isinstance(value, enum.Enum):
        return f"{_name_of(kind)}({inner(value.name or value.value)})"
    if kind in _PRINTABLE or kind.__module__.partition(".")[0] in ("pathlib", "ipaddress"):
        return _name_of(kind) + _contents(value, inner)
    has_contents = isinstance(value, (*_PRINTABLE, tuple, list, dict, set, frozenset))
    is_model = hasattr(kind, "model_fields") and hasattr(kind, "model_dump")  # Pydantic
    is_record = is_self or is_model or dataclasses.is_dataclass(value) or attrs.has(kind)
    is_opaque = any(inspect.isbuiltin(vars(base).get("__new__")) for base in kind.__mro__[:-1])  # state kept in C
    if not has_contents and (is_opaque or not is_record):
        raise InvalidRequest(f"cannot make a key from the type {kind.__qualname__}; {_ADVICE}")
    return _name_of(kind) + (_contents(value, inner) if has_contents else "") + inner(_attributes(value))


def _contents(value: Any, inner: Callable[[Any], str]) -> str:
    """Describe the items of a container, or a single value. A function can depend on the order of a dict."""
    if isinstance(value, tuple | list):
        inside = ",".join(map(inner, value))
        return f"({inside})" if isinstance(value, tuple) else f"[{inside}]"
    if isinstance(value, dict):
        return "{" + ",".join([f"{inner(key)}:{inner(each)}" for key, each in value.items()]) + "}"
    if isinstance(value, set | frozenset):
        return "<" + ",".join(sorted(map(inner, value))) + ">"
    base: Any = next((each for each in _PRINTABLE if isinstance(value, each)), type(value))
    text = base.__repr__(value) if base in _PLAIN else base.__str__(value)  # a subclass may print less
    zone = getattr(getattr(value, "tzinfo", None), "key", None)
    return f"({text!a}{f',{zone}' if zone else ''})"


def _attributes(value: Any) -> dict[str, Any]:
    """Return everything that is stored on an object, whether or not its class declares it."""
    state: Any = object.__getstate__(value)
    found = {**(state[0] or {}), **state[1]} if isinstance(state, tuple) else dict(state or {})
    found.pop("_attrs_cached_hash", None)  # differs between processes
    if dataclasses.is_dataclass(value):  # a descriptor may keep a field elsewhere
        found |= {each.name: getattr(value, each.name) for each in dataclasses.fields(value) if each.init}
    if isinstance(value, defaultdict):
        found["default_factory"] = value.default_factory
    return found


def _name_of(named: Any) -> str:
    """Return the full name of a function or class. A script goes by its file name, as when it is imported."""
    module = named.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules.get(module)
        script = re.sub(r".*[/\\]|\.py$", "", getattr(main, "__file__", None) or "__main__")
        module = getattr(getattr(main, "__spec__", None), "name", script)
    return f"{module}.{named.__qualname__}"


def _describe_argument(name: str, value: Any, *, whole: bool = False) -> str:
    try:
        return describe(value, whole=whole, is_self=name == "self")
    except InvalidRequest as error:
        raise InvalidRequest(f"{name}: {error}") from None


class _Template(string.Formatter):
    """A format string over a function's parameters."""

    def __init__(self, text: object, parameters: Iterable[str], name: str) -> None:
        try:
            if not isinstance(text, str):
                raise ValueError("not a string")
            self.parts = list(self.parse(text))
        except ValueError as error:
            raise InvalidRequest(f"{name}: got {text!r:.80}, expected a template like 'user:{{id}}'") from error
        fields = [(index, field) for index, (_, field, _, _) in enumerate(self.parts) if field is not None]
        self.names = [re.split(r"[.\[]", field)[0] for _, field in fields]
        """The parameter of each field."""
        for (_, field), parameter in zip(fields, self.names, strict=True):
            if parameter not in parameters:
                known = ", ".join(parameters) or "none"
                raise InvalidRequest(f"{name}: {{{field}}} is not one of the function's parameters ({known})")
        self.separators = {index: self.parts[index + 1][0][:1] for index, _ in fields[:-1] if name == "key"}
        """What follows each field but the last. It is escaped within the field, or two calls could share a key."""
        if "" in self.separators.values():
            raise InvalidRequest(f"key: got {text!r:.80}, expected a separator such as ':' between its fields")

    def render(self, arguments: Mapping[str, Any]) -> str:
        """Return the text for a call's arguments."""
        text = ""
        for index, (literal, field, specification, conversion) in enumerate(self.parts):
            text += literal
            if field is None:
                continue
            value = arguments[field] if field in arguments else self.get_field(field, (), arguments)[0]
            if isinstance(value, enum.Enum):
                value = value.value
            if conversion or isinstance(value, _PRINTABLE):
                part = format(self.convert_field(value, conversion), specification or "")
            else:
                part = describe(value)
            if separator := self.separators.get(index):
                part = "".join([f"%{ord(each):02X}" if each in (separator, "%") else each for each in part])
            text += part
        return text


class KeyMaker:
    """The keys and tags of one function. Raises InvalidRequest for a template that does not fit it."""

    def __init__(self, function: Callable[..., Any], key: KeySpec, tags: TagsSpec, ignore: Iterable[str]) -> None:
        self._signature = inspect.signature(function)
        parameters = self._signature.parameters
        self._names = names = list(parameters)
        self.is_method = names[:1] in (["self"], ["cls"])
        self._ignored = [ignore] if isinstance(ignore, str) else listed("ignore", ignore)
        if unknown := [name for name in self._ignored if name not in parameters]:
            raise InvalidRequest(f"ignore: {unknown[0]!r:.80} is not one of the function's parameters")
        is_positional = all(each.kind <= each.POSITIONAL_OR_KEYWORD for each in parameters.values())
        self._count = len(names) if is_positional else -1
        """A call with this many positional arguments needs no binding."""
        self._key = key if key is None or callable(key) else _Template(key, names, "key")
        self._tags = tags if callable(tags) else [_Template(tag, names, "tags") for tag in listed("tags", tags)]
        kept = [name for name in names if name not in self._ignored]
        self._keyed = self._key.names if isinstance(self._key, _Template) else kept
        """The parameters that the key depends on."""
        self.prefix = ""
        """How every key begins, unless the application chooses the keys."""
        if key is None:
            if "<lambda>" in getattr(function, "__qualname__", "<lambda>") or inspect.ismethod(function):
                raise InvalidRequest("key: a lambda, partial or bound method has no name of its own, so it needs key=")
            self.prefix = _name_of(function) + "("
        self._is_simple = key is None and not self._ignored and not self.is_method

    def key(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Key:
        """Return the key of a call."""
        if self._is_simple and len(args) == self._count and not kwargs and _PLAIN.issuperset(map(type, args)):
            text = ",".join(map(ascii, args))
        elif callable(self._key):
            return self._key(*args, **kwargs)
        elif self._key is not None:
            return self._key.render(self._bind(args, kwargs))
        else:
            named = [(name, value) for name, value in self._bind(args, kwargs).items() if name not in self._ignored]
            text = ",".join([_describe_argument(name, value) for name, value in named])
        if len(text) > _READABLE_LIMIT:
            text = "#" + hashlib.sha256(text.encode()).hexdigest()
        return f"{self.prefix}{text})"

    def key_of_some(self, /, *args: Any, **kwargs: Any) -> Key:
        """Return the key of a call, given at least the arguments that it depends on."""
        bound = self._signature.bind_partial(*args, **kwargs)
        bound.apply_defaults()
        for name in self._names:
            if name not in self._keyed:
                bound.arguments.setdefault(name, None)
        return self.key(bound.args, bound.kwargs)

    def copied(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return a call's arguments, with copies of those in the key. Raises InvalidRequest unless they are data."""
        bound = self._signature.bind(*args, **kwargs)
        keyed = {name: value for name, value in bound.arguments.items() if name in self._keyed}
        for name, value in keyed.items():
            _describe_argument(name, value, whole=True)
        bound.arguments.update(copy.deepcopy(keyed))
        return bound.args, bound.kwargs

    def tags(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Sequence[Key]:
        """Return the checked tags of a call."""
        if callable(self._tags):
            return tags_field(self._tags(*args, **kwargs)) or ()
        if not self._tags:
            return ()
        arguments = self._bind(args, kwargs)
        return tags_field([tag.render(arguments) for tag in self._tags]) or ()

    def _bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Mapping[str, Any]:
        if len(args) == self._count and not kwargs:
            return dict(zip(self._names, args, strict=True))
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments
