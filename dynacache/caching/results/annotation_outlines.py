"""Finds the classes and fields that an annotation names, and digests them.

The digest is the same in every process, and changes when a release adds, removes, renames or retypes a field at any
depth. It does not depend on the serializer.
"""

import contextlib
import dataclasses
import enum
import functools
import hashlib
import inspect
import sys
from collections.abc import Callable
from types import UnionType
from typing import Annotated, Any, Literal, NewType, TypeVar, Union, get_args, get_origin

import attrs

from dynacache.caching.annotations import evaluated, field_annotation, own_annotations, signature_of
from dynacache.caching.bytecode import assigned_attributes
from dynacache.caching.keys.descriptions import is_model, is_record, name_of
from dynacache.common.encoding.extensions import unfrozen


def result_digest(function: Any) -> bytes:
    """Return 8 bytes that identify the shape of a function's results.

    The digest is empty if the return annotation is missing, does not resolve or names only the standard library.
    """
    try:
        return _digest_of(evaluated(signature_of(function).return_annotation, function))
    except Exception:  # an annotation can be any expression
        return b""


@functools.lru_cache(maxsize=256)  # a nested loader is a new function in each call
def _digest_of(annotation: Any) -> bytes:
    outline = Outline(annotation)
    return b"" if all(map(is_standard, outline.classes)) else outline.digest


class Outline:
    """The classes that an evaluated annotation leads to, and its digest."""

    def __init__(self, annotation: Any, related: "Outline | None" = None) -> None:
        self._parts_of: Callable[[Any], dict[str, Any]] = related._parts_of if related else functools.cache(_parts)
        """Evaluating annotations is slow, so the outlines of related classes share that work."""
        self._definitions: dict[Any, str] = {}
        """By class or alias. Each is visited once, because it may refer to itself."""
        text = self._text(annotation)
        root = self._definitions.get(annotation) if isinstance(annotation, type) else None
        self.classes = [each for each in self._definitions if isinstance(each, type)]
        whole = ascii([root or text, sorted(self._definitions.values())])
        self.digest = hashlib.sha256(whole.encode()).digest()[:8]

    def _text(self, annotation: Any) -> str:
        if isinstance(annotation, NewType):
            return self._text(annotation.__supertype__)
        if isinstance(annotation, TypeVar):
            return self._text(annotation.__bound__)
        origin = get_origin(annotation)
        inside = get_args(annotation)
        if origin is Annotated:
            return self._text(inside[0])
        if origin in (Union, UnionType, Literal):
            members = map(type, inside) if origin is Literal else inside
            return "|".join(sorted(set(map(self._text, members))))
        if origin is not None:
            return f"{self._text(origin)}[{','.join(map(self._text, inside))}]"
        if isinstance(annotation, type):
            annotation = unfrozen(annotation)
        is_defined = isinstance(annotation, type) or type(annotation).__name__ == "TypeAliasType"
        if is_defined and annotation not in self._definitions:
            self._definitions[annotation] = ""
            self._definitions[annotation] = self._definition(annotation)
        return _short_name(annotation)

    def _definition(self, kind: Any) -> str:
        if not isinstance(kind, type):
            return self._text(evaluated(kind.__value__, kind))
        if is_standard(kind):
            return kind.__name__
        fields = [f"{name}:{self._text(each)}" for name, each in self._parts_of(kind).items()]
        generics = [self._text(each) for each in _generics(kind)]
        required = sorted(getattr(kind, "__required_keys__", ()))
        return f"{name_of(kind).partition('[')[0]}{fields}{generics}{required}"


def _short_name(annotation: Any) -> str:
    """Return a name without the arguments that Pydantic adds to it, whose text can hold addresses."""
    return str(getattr(annotation, "__name__", "")).partition("[")[0]


def is_standard(kind: type) -> bool:
    """Return whether a class is part of the standard library, as opposed to made by it, as by ``make_dataclass``."""
    module = kind.__module__
    return module.partition(".")[0] in sys.stdlib_module_names and not (has_fields(kind) or issubclass(kind, enum.Enum))


def has_fields(kind: type) -> bool:
    """Return whether a class is a Pydantic model, a dataclass, an attrs class, a named tuple or a TypedDict."""
    if issubclass(kind, tuple | dict):
        return hasattr(kind, "_fields") or hasattr(kind, "__required_keys__")
    return is_record(kind)


def fields_of(kind: Any) -> dict[str, Any]:
    """Return the annotations of the fields of a class that `has_fields`."""
    if is_model(kind):
        if kind.model_fields:
            kind.model_rebuild(raise_errors=False)  # forward references otherwise resolve only at its first use
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    elif attrs.has(kind):
        names = [field.name for field in attrs.fields(kind)]
    else:
        names = kind._fields if issubclass(kind, tuple) else list(own_annotations(kind))
    return {name: field_annotation(kind, name) for name in names}


def declared_classes(kind: type) -> list[type]:
    """Return the classes that an attrs class names with ``attrs.field(type=...)``. They are not part of its digest."""
    classes: list[type] = []
    for field in attrs.fields(kind) if attrs.has(kind) else ():
        if field.type is not None and field_annotation(kind, field.name) is Any:
            with contextlib.suppress(Exception):  # it can be any expression
                classes += Outline(evaluated(field.type, kind)).classes
    return classes


def _parts(kind: Any) -> dict[str, Any]:
    """Return the names and annotations of whatever a class declares about its instances."""
    if issubclass(kind, enum.Enum):
        return dict.fromkeys(kind.__members__)
    if has_fields(kind):
        private = {name: field_annotation(kind, name) for name in getattr(kind, "__private_attributes__", ())}
        return fields_of(kind) | private
    names = [name for base in kind.__mro__ for name in own_annotations(base) if not name.startswith("_")]
    with contextlib.suppress(AttributeError):  # Django
        names += [field.attname for field in kind._meta.concrete_fields]
    with contextlib.suppress(AttributeError):  # SQLAlchemy
        names += kind.__table__.columns.keys()
    for base in kind.__mro__:
        if inspect.isfunction(constructor := vars(base).get("__init__")):
            names += assigned_attributes(constructor.__code__)
    return {name: field_annotation(kind, name) for name in sorted(names)}


def _generics(kind: type) -> list[Any]:
    """Return the ``User`` of ``class Users(Page[User])``, and the ``Page`` of Pydantic's ``Page[User]``."""
    bases = [base for each in kind.__mro__ for base in vars(each).get("__orig_bases__", ())]
    origin = getattr(kind, "__pydantic_generic_metadata__", {}).get("origin")
    return [argument for base in bases for argument in get_args(base)] + ([origin] if origin else [])
