"""Derives the key and the tags of a cached function's call from its arguments.

Keys are the same in every process, and different arguments never share one. An argument that has no stable description
is refused: its ``repr`` may hold an address, or leave out what tells two objects apart.
"""

import dataclasses
import enum
import hashlib
import inspect
import re
import string
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, time, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final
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
_PRINTABLE: Final = (str, int, float, date, time, timedelta, Decimal, Fraction, UUID)
_READABLE_LIMIT: Final = 200
"""Longer arguments are replaced by their digest."""
_ADVICE: Final = "give the decorator a key= template or ignore=, or give the class a __cache_key__ method"


def describe(value: Any, depth: int = 0) -> str:
    """Return ASCII text that identifies a value in any process. Raises InvalidRequest."""
    kind = type(value)
    if kind in _PLAIN:
        return ascii(value)
    if depth > DEPTH_LIMIT:
        raise InvalidRequest(f"cannot make a key from a value that is nested more than {DEPTH_LIMIT} deep")
    depth += 1
    if isinstance(value, type):
        return _name_of(value)
    if hasattr(kind, "__cache_key__"):
        return f"{_name_of(kind)}({describe(value.__cache_key__(), depth)})"
    if isinstance(value, enum.Enum):
        return f"{_name_of(kind)}({describe(value.name or value.value, depth)})"
    if dataclasses.is_dataclass(value) or attrs.has(kind):
        fields = dataclasses.fields(value) if dataclasses.is_dataclass(value) else attrs.fields(kind)
        return _name_of(kind) + describe({field.name: getattr(value, field.name) for field in fields}, depth)
    if hasattr(kind, "model_fields") and hasattr(kind, "model_dump"):  # Pydantic
        return _name_of(kind) + describe(dict(value), depth)
    name = "" if kind in (tuple, list, dict, set) else _name_of(kind)
    if isinstance(value, tuple | list):
        inside = ",".join([describe(each, depth) for each in value])
        return f"{name}({inside})" if isinstance(value, tuple) else f"{name}[{inside}]"
    if isinstance(value, dict):
        items = [f"{describe(key, depth)}:{describe(each, depth)}" for key, each in value.items()]
        return name + "{" + ",".join(sorted(items) if kind is dict else items) + "}"
    if isinstance(value, set | frozenset):
        return name + "<" + ",".join(sorted(describe(each, depth) for each in value)) + ">"
    if isinstance(value, _PRINTABLE) or kind.__module__.partition(".")[0] in ("pathlib", "ipaddress"):
        zone = getattr(getattr(value, "tzinfo", None), "key", None)
        return f"{name}({str(value)!a}{f',{zone}' if zone else ''})"
    raise InvalidRequest(f"cannot make a key from the type {kind.__qualname__}; {_ADVICE}")


def _name_of(named: Any) -> str:
    """Return the full name of a function or class. A script goes by its file name, as when it is imported."""
    module = named.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules.get(module)
        script = re.sub(r".*[/\\]|\.py$", "", getattr(main, "__file__", None) or "__main__")
        module = getattr(getattr(main, "__spec__", None), "name", script)
    return f"{module}.{named.__qualname__}"


def _describe_instance(instance: Any) -> str:
    """Describe the ``self`` of a method. An instance of an ordinary class is identified by its attributes."""
    kind = type(instance)
    try:
        return describe(instance)
    except InvalidRequest:
        if hasattr(kind, "__cache_key__"):
            raise
    state = object.__getstate__(instance)
    try:
        return _name_of(kind) + describe(state or {})
    except InvalidRequest as error:
        raise InvalidRequest(f"self: {error}") from None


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
        for _, field in fields:
            if re.split(r"[.\[]", field)[0] not in parameters:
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
        self._ignored = listed("ignore", ignore)
        if unknown := [name for name in self._ignored if name not in parameters]:
            raise InvalidRequest(f"ignore: {unknown[0]!r:.80} is not one of the function's parameters")
        is_positional = all(each.kind <= each.POSITIONAL_OR_KEYWORD for each in parameters.values())
        self._count = len(names) if is_positional else -1
        """A call with this many positional arguments needs no binding."""
        self._key = key if key is None or callable(key) else _Template(key, names, "key")
        self._tags = tags if callable(tags) else [_Template(tag, names, "tags") for tag in listed("tags", tags)]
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
            text = ",".join([_describe_instance(value) if name == "self" else describe(value) for name, value in named])
        if len(text) > _READABLE_LIMIT:
            text = "#" + hashlib.sha256(text.encode()).hexdigest()
        return f"{self.prefix}{text})"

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
