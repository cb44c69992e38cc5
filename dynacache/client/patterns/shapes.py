"""Turns a value into plain data and back, guided by an annotation.

A shape accepts only the exact class that its annotation names. It restores a dataclass or an attrs class attribute by
attribute, so converters and ``__post_init__`` do not run a second time. Parts without such classes stay as they are.
"""

import dataclasses
import enum
import functools
import hashlib
from collections.abc import Callable, Mapping
from types import UnionType
from typing import Annotated, Any, Final, Literal, NewType, TypeVar, Union, get_args, get_origin

import attrs

from dynacache.client.extensions import EXTENDED_TYPES
from dynacache.client.patterns import models
from dynacache.client.patterns.annotations import evaluated, field_annotation
from dynacache.client.patterns.descriptions import PLAIN, attributes_of, is_model, is_opaque
from dynacache.client.patterns.exact import encode_exact
from dynacache.errors import InvalidRequest

_SCALARS: Final = PLAIN | set(EXTENDED_TYPES)
_COLLECTIONS: Final = (list, tuple, set, frozenset)


@attrs.define(eq=False)
class Shape:
    """The two conversions for one annotation. Each raises an exception for a value that does not fit."""

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


def _checked(value: Any) -> Any:
    if type(value) not in _SCALARS:
        try:
            encode_exact(value)
        except InvalidRequest as error:
            raise ValueError(f"the annotation does not describe a {type(value).__name__} ({error})") from error
    return value


_PLAIN: Final = Shape(_checked, lambda data: data)


@functools.lru_cache(maxsize=256)
def _remembered(annotation: Any, text: str) -> tuple[bytes, Shape]:
    builder = _Builder()
    shape = builder.shape(annotation, {})
    return hashlib.sha256(ascii(builder.outline).encode()).digest()[:8], shape


def shape_of(annotation: Any) -> tuple[bytes, Shape]:
    """Return the shape of an annotation, and a digest that is the same in every process."""
    return _remembered(annotation, repr(annotation))  # unions are equal in any order, but their digests are not


@attrs.define(eq=False)
class _Builder:
    outline: list[Any] = attrs.field(factory=list)
    """Everything that decides the format of the data."""
    _named: dict[Any, Shape] = attrs.field(factory=dict)

    def shape(self, annotation: Any, variables: Mapping[Any, Any]) -> Shape:
        """Return a shape. ``variables`` are the arguments of the generic class that the annotation is in."""
        if isinstance(annotation, TypeVar | NewType):
            return self.shape(variables.get(annotation, getattr(annotation, "__supertype__", Any)), {})
        if get_origin(annotation) and (unbound := getattr(annotation, "__parameters__", ())):
            annotation = annotation[tuple(variables.get(each, Any) for each in unbound)]
        kind, inside = get_origin(annotation) or annotation, get_args(annotation)
        if kind in (Union, UnionType, Literal):
            options = dict.fromkeys(map(type, inside)) if kind is Literal else inside
            self.outline.append(("union", len(options)))
            return _union([self.shape(each, {}) for each in options])
        if type(kind).__name__ == "TypeAliasType" or (isinstance(kind, type) and has_own_shape(kind)):
            return self._once(annotation, kind, inside)
        if kind in (Annotated, Final) and inside:
            return self.shape(inside[0], {})
        self.outline.append((getattr(kind, "__name__", ""), len(inside), ... in inside))
        if not inside or not isinstance(kind, type) or getattr(kind, "_is_protocol", False):
            return _PLAIN
        parts = [self.shape(each, {}) for each in inside if each is not ...]
        if kind is tuple and ... not in inside:
            return _fixed(tuple, parts)
        if len(parts) == 2 and issubclass(dict, kind):
            return _mapping(*parts)
        kinds = [each for each in _COLLECTIONS if issubclass(each, kind)]
        return _collection(kinds, parts[0]) if kinds else _PLAIN

    def _once(self, annotation: Any, kind: Any, inside: tuple[Any, ...]) -> Shape:
        """Return the shape of a class or an alias, which may refer to itself."""
        self.outline.append(kind.__name__)
        if annotation not in self._named:
            self._named[annotation] = shape = Shape(_checked, _checked)
            built = self._build(kind, dict(zip(getattr(kind, "__parameters__", ()), inside, strict=False)))
            shape.encode, shape.decode = built.encode, built.decode
        return self._named[annotation]

    def _build(self, kind: Any, variables: dict[Any, Any]) -> Shape:
        if not isinstance(kind, type):
            return self.shape(evaluated(kind.__value__, kind), variables)
        if issubclass(kind, enum.Enum):
            return _enumeration(kind)
        for base in getattr(kind, "__orig_bases__", ()):  # class Users(Page[User])
            variables |= zip(getattr(get_origin(base), "__parameters__", ()), get_args(base), strict=False)
        annotations = _fields(kind)
        self.outline.append(list(annotations))
        fields = {name: self.shape(each, variables) for name, each in annotations.items()}
        if is_model(kind):  # the shapes of its fields count only in the digest
            adapter = models.Adapter(kind)
            return Shape(lambda value: adapter.encode(_exactly(kind, value)), adapter.decode)
        if issubclass(kind, tuple):
            return _fixed(kind, list(fields.values()))
        return _record(dict if issubclass(kind, dict) else kind, fields)


def has_own_shape(kind: type) -> bool:
    """Return whether a class is stored by its fields or members."""
    if issubclass(kind, tuple | dict):  # a named tuple or a TypedDict
        return hasattr(kind, "_fields") or hasattr(kind, "__required_keys__")
    is_record = dataclasses.is_dataclass(kind) or attrs.has(kind)
    return issubclass(kind, enum.Enum) or is_model(kind) or (is_record and not is_opaque(kind))


def _fields(kind: Any) -> dict[str, Any]:
    """Return the annotations of a class's fields."""
    if is_model(kind):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    elif attrs.has(kind):
        names = [field.name for field in attrs.fields(kind)]
    else:
        names = kind._fields if issubclass(kind, tuple) else list(kind.__annotations__)
    return {name: field_annotation(kind, name) for name in names}


def _exactly(kind: type, value: Any) -> Any:
    if type(value) is not kind:
        raise ValueError(f"got {type(value).__name__} where the annotation says {kind.__name__}")
    return value


def _union(options: list[Shape]) -> Shape:
    def encode(value: Any) -> Any:
        errors = []
        for index, option in enumerate(options):
            try:
                return [index, option.encode(value)]
            except ValueError as error:
                errors.append((option is _PLAIN, index, error))
        raise min(errors)[2]

    return Shape(encode, lambda data: options[data[0]].decode(data[1]))


def _collection(kinds: list[Any], item: Shape) -> Shape:
    def encode(value: Any) -> Any:
        if type(value) not in kinds:
            raise ValueError(f"the annotation does not describe a {type(value).__name__}")
        return [kinds.index(type(value)), *map(item.encode, value)]

    return Shape(encode, lambda data: kinds[data[0]](map(item.decode, data[1:])))


def _mapping(key: Shape, item: Shape) -> Shape:
    return Shape(
        lambda value: [[key.encode(name), item.encode(each)] for name, each in _exactly(dict, value).items()],
        lambda data: {key.decode(name): item.decode(each) for name, each in data},
    )


def _fixed(kind: Any, items: list[Shape]) -> Shape:
    def encode(value: Any) -> Any:
        if getattr(_exactly(kind, value), "__dict__", None):
            raise ValueError(f"a {kind.__name__} would lose its attributes")
        return [item.encode(each) for item, each in zip(items, value, strict=True)]

    return Shape(encode, lambda data: tuple.__new__(kind, [a.decode(b) for a, b in zip(items, data, strict=True)]))


def _enumeration(kind: Any) -> Shape:
    if issubclass(kind, enum.Flag):
        return Shape(lambda value: _exactly(kind, value).value, kind)
    return Shape(lambda value: kind[_exactly(kind, value).name].name, lambda data: kind[data])


def _record(kind: Any, fields: Mapping[str, Shape]) -> Shape:
    """Return the shape of a TypedDict, a dataclass or an attrs class. Undeclared attributes must be plain."""

    def encode(value: Any) -> Any:
        found = _exactly(kind, value) if kind is dict else attributes_of(_exactly(kind, value))
        return {name: fields.get(name, _PLAIN).encode(each) for name, each in found.items() if name != "__orig_class__"}

    def decode(data: Any) -> Any:
        found = {name: fields.get(name, _PLAIN).decode(each) for name, each in data.items()}
        if kind is dict:
            return found
        value = object.__new__(kind)
        for name, each in found.items():
            object.__setattr__(value, name, each)
        return value

    return Shape(encode, decode)
