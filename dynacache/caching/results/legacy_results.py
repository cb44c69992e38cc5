"""Reads the results that release 0.3.0 stored by their annotation. Its data mirrors the annotation, part by part."""

import enum
import functools
import hashlib
from collections.abc import Callable, Mapping
from types import UnionType
from typing import Annotated, Any, Final, Literal, NewType, TypeVar, Union, get_args, get_origin

import attrs

from dynacache.caching.annotations import evaluated
from dynacache.caching.keys.descriptions import is_model
from dynacache.caching.results.annotation_outlines import fields_of, has_fields
from dynacache.caching.results.pydantic_models import Adapter

_Reader = Callable[[Any], Any]


def reader_of(annotation: Any) -> tuple[bytes, _Reader]:
    """Return the digest that 0.3.0 stored with the results of an annotation, and a function that decodes them."""
    builder = _Builder()
    reader = builder.reader(annotation, {})
    return hashlib.sha256(ascii(builder.outline).encode()).digest()[:8], reader


@attrs.define(eq=False)
class _Builder:
    outline: list[Any] = attrs.field(factory=list)
    """Everything that decides the format of the data."""
    _named: dict[Any, _Reader] = attrs.field(factory=dict)

    def reader(self, annotation: Any, variables: Mapping[Any, Any]) -> _Reader:
        """Return a reader. ``variables`` are the arguments of the generic class that the annotation is in."""
        if isinstance(annotation, TypeVar | NewType):
            return self.reader(variables.get(annotation, getattr(annotation, "__supertype__", Any)), {})
        if get_origin(annotation) and (unbound := getattr(annotation, "__parameters__", ())):
            annotation = annotation[tuple(variables.get(each, Any) for each in unbound)]
        kind = get_origin(annotation) or annotation
        inside = get_args(annotation)
        if kind in (Union, UnionType, Literal):
            members = dict.fromkeys(map(type, inside)) if kind is Literal else inside
            self.outline.append(("union", len(members)))
            options = [self.reader(each, {}) for each in members]
            return lambda data: options[data[0]](data[1])
        is_class = isinstance(kind, type) and (issubclass(kind, enum.Enum) or has_fields(kind))
        if is_class or type(kind).__name__ == "TypeAliasType":
            self.outline.append(kind.__name__)
            if annotation not in self._named:
                self._named[annotation] = _plain  # it may refer to itself
                self._named[annotation] = self._definition(kind, inside)
            return lambda data: self._named[annotation](data)
        if kind in (Annotated, Final) and inside:
            return self.reader(inside[0], {})
        return self._container(kind, inside)

    def _container(self, kind: Any, inside: tuple[Any, ...]) -> _Reader:
        self.outline.append((getattr(kind, "__name__", ""), len(inside), ... in inside))
        if not inside or not isinstance(kind, type) or getattr(kind, "_is_protocol", False):
            return _plain
        parts = [self.reader(each, {}) for each in inside if each is not ...]
        if kind is tuple and ... not in inside:
            return functools.partial(_tuple, tuple, parts)
        if len(parts) == 2 and issubclass(dict, kind):
            return lambda data: {parts[0](name): parts[1](each) for name, each in data}
        kinds = [each for each in (list, tuple, set, frozenset) if issubclass(each, kind)]
        return (lambda data: kinds[data[0]](map(parts[0], data[1:]))) if kinds else _plain

    def _definition(self, kind: Any, inside: tuple[Any, ...]) -> _Reader:
        variables = dict(zip(getattr(kind, "__parameters__", ()), inside, strict=False))
        if not isinstance(kind, type):
            return self.reader(evaluated(kind.__value__, kind), variables)
        if issubclass(kind, enum.Enum):
            return kind if issubclass(kind, enum.Flag) else kind.__members__.__getitem__
        for base in getattr(kind, "__orig_bases__", ()):  # class Users(Page[User])
            variables |= zip(getattr(get_origin(base), "__parameters__", ()), get_args(base), strict=False)
        annotations = fields_of(kind)
        self.outline.append(list(annotations))
        fields = {name: self.reader(each, variables) for name, each in annotations.items()}
        if is_model(kind):  # its fields count only in the digest
            return Adapter(kind).decode
        if issubclass(kind, tuple):
            return functools.partial(_tuple, kind, list(fields.values()))
        return functools.partial(_record, kind, fields)


def _plain(data: Any) -> Any:
    return data


def _tuple(kind: Any, items: list[_Reader], data: Any) -> Any:
    return tuple.__new__(kind, [read(each) for read, each in zip(items, data, strict=True)])


def _record(kind: Any, fields: Mapping[str, _Reader], data: Any) -> Any:
    found = {name: fields.get(name, _plain)(each) for name, each in data.items()}
    if issubclass(kind, dict):
        return found
    value = object.__new__(kind)
    for name, each in found.items():
        object.__setattr__(value, name, each)
    return value
