"""Turns a Pydantic model into plain data and back, with Pydantic's own adapter.

This is the slow way, for a model with a field of a custom type that only its own serializer and validator know.

Serializers, validators and excluded fields can change a model on the way. So each result is decoded again, and refused
unless it is the same in every part. Which fields were set is kept too, because ``exclude_unset`` depends on it.
"""

import contextlib
import dataclasses
import enum
import importlib
import itertools
from collections.abc import Iterator
from typing import Any, Final

from dynacache.caching.keys.descriptions import PLAIN, attributes_of, zone_of
from dynacache.caching.results.builtin_types import encode_exact
from dynacache.common.encoding.extensions import EXTENDED_TYPES, unfrozen
from dynacache.common.encoding.values import decode_value
from dynacache.common.imports import IMPORTING

_SCALARS: Final = PLAIN | set(EXTENDED_TYPES)
_ORM_STATE: Final = "_sa_instance_state"
"""Where SQLAlchemy tracks a row, as that of an SQLModel table."""


class LosesRelationships(ValueError):
    """A row has related rows, which a dump leaves out. Its copy would report that there are none."""


class Adapter:
    """The conversions of one model class."""

    def __init__(self, kind: type) -> None:
        with IMPORTING:
            pydantic = importlib.import_module("pydantic")  # the application has, since it defined a model
            core = importlib.import_module("pydantic_core")
        self._base = pydantic.BaseModel
        self._adapter = pydantic.TypeAdapter(kind)
        self._simplify = core.to_jsonable_python

    def encode(self, value: Any) -> list[Any]:
        """Return the data of a model. Raises ValueError if it would not come back the same.

        Python values keep more than JSON does, such as time zones. A strict model may accept only its own JSON.
        Validation would change a default of another type than its field, unless the dump leaves it out.
        """
        parts = list(self._parts(value))
        models = [part for part in parts if isinstance(part, self._base)]
        unset = [list(vars(model).keys() - model.model_fields_set) for model in models]
        for is_json, omits_defaults in itertools.product((False, True), repeat=2):
            options = {"round_trip": True, "warnings": False, "exclude_unset": omits_defaults}
            with contextlib.suppress(Exception):  # the model's own code runs here
                if is_json:
                    dump = self._adapter.dump_json(value, by_alias=True, **options)
                else:
                    dump = self._adapter.dump_python(value, by_alias=False, **options)
                data = [is_json, self._plain(dump), unset]
                copy = self.decode(decode_value(*encode_exact(data)))
                if all(self._is_same(*pair) for pair in zip(parts, self._parts(copy), strict=True)):
                    return data
        raise ValueError(f"Pydantic would not restore this {type(value).__name__} unchanged")

    def decode(self, data: list[Any]) -> Any:
        """Return the model."""
        is_json, dump, unset = data
        if is_json:
            value = self._adapter.validate_json(dump)
        else:
            value = self._adapter.validate_python(dump, by_alias=False, by_name=True)
        if any(unset):
            found = [part for part in self._parts(value) if isinstance(part, self._base)]
            for model, names in zip(found, unset, strict=True):
                model.model_fields_set.difference_update(names)
        return value

    def _plain(self, dump: Any) -> Any:
        """Replace what MessagePack cannot hold, such as enums and URLs, by what the model can read."""
        if unfrozen(type(dump)) in _SCALARS:
            return dump
        if isinstance(dump, dict):
            return {self._plain(name): self._plain(each) for name, each in dump.items()}
        if type(dump) in (list, tuple, set, frozenset):
            return type(dump)(map(self._plain, dump))
        return self._plain(dump.value) if isinstance(dump, enum.Enum) else self._simplify(dump)

    def _inside(self, value: Any) -> list[Any] | None:
        """Return what a container holds, or None for a single value."""
        if isinstance(value, self._base):
            fields = {name: getattr(value, name) for name in type(value).model_fields}
            _refuse_relationships(value)  # before following them, because they usually lead back
            names = (vars(value).keys() - fields.keys() - {_ORM_STATE}) & attributes_of(value).keys()
            undeclared = {name: vars(value)[name] for name in sorted(names)}
            return [*fields.values(), undeclared, value.__pydantic_extra__, value.__pydantic_private__]
        if dataclasses.is_dataclass(value):
            return [each for _, each in sorted(attributes_of(value).items())]
        if isinstance(value, dict):
            return [*value, *value.values()]
        return list(value) if isinstance(value, list | tuple) else None

    def _parts(self, value: Any) -> Iterator[Any]:
        yield value
        for each in self._inside(value) or ():
            if type(each) in PLAIN:
                yield each
            else:
                yield from self._parts(each)

    def _is_same(self, old: Any, new: Any) -> bool:
        if unfrozen(type(old)) is not unfrozen(type(new)):
            return False
        if type(old) not in PLAIN and (inside := self._inside(old)) is not None:
            return len(inside) == len(self._inside(new) or ())
        if isinstance(old, set | frozenset):
            return {(type(each), each) for each in old} == {(type(each), each) for each in new}
        return bool(old == new or (old != old and new != new)) and zone_of(old) == zone_of(new)


def _refuse_relationships(model: Any) -> None:
    """A row from the database loads its relationships on demand, so those that it has not loaded yet count too."""
    state = vars(model).get(_ORM_STATE)
    if state is None:
        return
    for name in state.mapper.relationships.keys():  # noqa: SIM118
        if state.has_identity or vars(model).get(name):
            raise LosesRelationships(
                f"a {type(model).__name__} would lose its relationship {name!r}, so copy it to a plain model"
            )
