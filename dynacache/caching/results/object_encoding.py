"""Encodes a result that holds the classes of its function's return annotation, or subclasses of them.

The format is MessagePack. An object is an array of a marker and its state (`object_state`). The
marker is an extension value with the digest of the class's name and fields. A reader looks that up among the classes
of its own annotation, so stored data cannot make it import a module or build anything else.
"""

import enum
import functools
import operator
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final

import attrs
import msgpack

from dynacache.caching.annotations import with_subclasses
from dynacache.caching.keys.descriptions import PLAIN, is_model
from dynacache.caching.results import legacy_results
from dynacache.caching.results.annotation_checks import check_for
from dynacache.caching.results.annotation_outlines import Outline, declared_classes, is_standard
from dynacache.caching.results.object_state import CONTAINERS, Form, form_of
from dynacache.caching.results.pydantic_models import Adapter, LosesRelationships
from dynacache.common.encoding.extensions import EXTENDED_TYPES, decode_extension, unfrozen
from dynacache.common.encoding.subclasses import as_base
from dynacache.common.encoding.values import check_least_size, pack_checked

_STATE: Final = 20
"""The extension type of the marker before an object's state."""
_DUMP: Final = 21
"""The extension type of the marker before Pydantic's dump of a model (``results.pydantic_models``)."""
_MEMBER: Final = 22
"""The extension type of the marker before an enum member's state and its plain value. It adds the class's name."""
_DIGEST_BYTES: Final = 8
_LARGE_BYTES: Final = 64 * 1024
_RECENT_LIMIT: Final = 8
"""So many large parts are remembered, and not flattened again if the value refers to them again."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NESTING_LIMIT: Final = 250


class UnnamedClass(ValueError):
    """A value holds a class that the annotation does not name."""


def is_scalar_enum(kind: type) -> bool:
    """Return whether the members of a class are also strings or numbers, as those of a ``StrEnum`` are."""
    return issubclass(kind, enum.Enum) and issubclass(kind, str | int | float | bytes)


def shape_of(annotation: Any) -> tuple[bytes, "Shape"]:
    """Return the digest and the shape of an evaluated annotation."""
    shape = _remembered(annotation, repr(annotation))  # unions are equal in any order, but 0.3.0's digests are not
    return shape.digest, shape


@functools.lru_cache(maxsize=256)
def _remembered(annotation: Any, text: str) -> "Shape":
    return Shape(annotation)


@attrs.define(eq=False, slots=False)
class _Class:
    """A class that results may hold."""

    kind: type
    form: Form
    marker: msgpack.ExtType

    @functools.cached_property
    def dump_form(self) -> Form:
        adapter = Adapter(self.kind)
        return Form(adapter.encode, adapter.decode)


class Shape:
    """Encodes and decodes the results of one annotation."""

    def __init__(self, annotation: Any) -> None:
        self._outline = outline = Outline(annotation)
        self.digest = outline.digest
        self._annotation = annotation
        self._by_kind: dict[type, _Class] = {}
        self._by_digest: dict[bytes, _Class] = {}
        self._seen: dict[type, None] = {}
        self._allow([*CONTAINERS, *outline.classes])

    def encode(self, value: Any, *, allows_any_enum: bool = False) -> bytes:
        """Return the data of a result. Raises ValueError if it would not come back the same.

        With ``allows_any_enum``, a member that `is_scalar_enum` need not be named, and may come back as its base type.
        """
        return pack_checked(_Flattener(self, allows_any_enum).flatten(value, 0))

    def decode(self, data: bytes) -> Any:
        """Return a result."""
        return msgpack.unpackb(data, strict_map_key=False, ext_hook=self._extension, list_hook=_restore, timestamp=3)

    @functools.cached_property
    def fits(self) -> Callable[[Any], bool]:
        """Tests a value that was stored without this annotation."""
        return check_for(self._annotation) or (lambda value: True)

    def reader_for(self, digest: bytes) -> Callable[[Any], Any] | None:
        """Return the decoder of data that was stored with a digest, or None if that is another annotation's."""
        if digest == self.digest:
            return self.decode
        legacy_digest, read = self._legacy
        return read if digest == legacy_digest else None

    @functools.cached_property
    def _legacy(self) -> tuple[bytes, Callable[[Any], Any]]:
        return legacy_results.reader_of(self._annotation)

    def find(self, kind: type) -> _Class:
        """Return how to store a class. Raises ValueError, which may be `UnnamedClass`."""
        if known := self._by_kind.get(kind):
            return known
        if form_of(kind) is None:
            raise ValueError(f"the type {kind.__name__} needs a serializer")
        self._allow_subclasses()
        if kind not in self._by_kind:
            raise UnnamedClass(f"the annotation does not name {kind.__name__} or one of its base classes")
        return self._by_kind[kind]

    def _extension(self, code: int, data: bytes) -> Any:
        if code == _MEMBER:
            return self._enum_form(data)
        if code not in (_STATE, _DUMP):
            return decode_extension(code, data)
        if data not in self._by_digest:
            self._allow_subclasses()
            if data not in self._by_digest:
                raise UnnamedClass("it holds a subclass that is not defined here, or has other fields")
        known = self._by_digest[data]
        return known.form if code == _STATE else known.dump_form

    def _enum_form(self, data: bytes) -> Form:
        """Return the form of an enum that the writer did not have to name. If this reader does, it must be the same."""
        digest, name = data[:_DIGEST_BYTES], data[_DIGEST_BYTES:].decode()
        if known := self._by_digest.get(digest):
            return Form(known.form.state_of, lambda state: known.form.restore(state[0]))
        if any(kind.__name__ == name for kind in list(self._by_kind)):
            raise UnnamedClass(f"it holds a {name} with other members")
        return Form(as_base, operator.itemgetter(1))

    def _allow_subclasses(self) -> None:
        """Allow the subclasses that exist by now, and the classes of their fields."""
        count = 0
        while count < len(self._seen):
            kinds = list(self._seen)[count:]
            count += len(kinds)
            for kind in kinds:
                if not is_standard(kind) or kind.__module__.startswith("pathlib"):
                    # Newest first: dataclass(slots=True) and attrs leave the class that they replace behind.
                    self._allow(with_subclasses(kind)[::-1])

    def _allow(self, kinds: list[type]) -> None:
        pending = kinds[::-1]
        while pending:
            kind = pending.pop()
            if kind not in self._seen and (form := form_of(kind)):
                outline = Outline(kind, self._outline)
                pending[:0] = [*outline.classes, *declared_classes(kind)]
                known = _Class(kind, form, msgpack.ExtType(_STATE, outline.digest))
                if self._by_digest.setdefault(outline.digest, known).kind is kind:  # a factory can make two alike
                    self._by_kind[kind] = known
            self._seen[kind] = None


@attrs.define(eq=False)
class _Flattener:
    """Replaces each object of one value by its marker and state."""

    _shape: Shape
    _allows_any_enum: bool
    _least_bytes: int = 0
    """A lower bound of the size so far. Shared references can make it grow exponentially."""
    _recent: deque[tuple[Any, Any, int]] = attrs.field(factory=lambda: deque(maxlen=_RECENT_LIMIT))
    """The last large parts, each with its flat form and its least size."""
    _classes: dict[type, _Class] = attrs.field(factory=dict)

    def flatten(self, value: Any, depth: int) -> Any:
        """Return the flat form of a part. Raises InvalidRequest as soon as the value is known to be too large."""
        check_least_size(self._least_bytes)
        for part, flat, least_bytes in self._recent:
            if part is value:
                self._least_bytes += least_bytes
                check_least_size(self._least_bytes)
                return flat
        if depth >= _NESTING_LIMIT:
            raise RecursionError("it refers to itself, or is nested too deeply")
        kind = type(value)
        before = self._least_bytes
        depth += 1
        if kind is list:
            self._least_bytes += len(value)
            flat = [each if type(each) in PLAIN else self.flatten(each, depth) for each in value]
        elif kind is dict and PLAIN.issuperset(map(type, value)):
            self._least_bytes += 2 * len(value)
            flat = {name: each if type(each) in PLAIN else self.flatten(each, depth) for name, each in value.items()}
        elif kind in PLAIN:
            return value
        elif unfrozen(kind) in EXTENDED_TYPES:
            return _scalar(value)
        else:
            self._least_bytes += _DIGEST_BYTES
            flat = self._object(value, depth)
        if self._least_bytes - before >= _LARGE_BYTES:
            self._recent.append((value, flat, self._least_bytes - before))
        return flat

    def _class_of(self, kind: type) -> _Class:
        try:
            return self._shape.find(kind)
        except UnnamedClass:
            if not (self._allows_any_enum and is_scalar_enum(kind)):
                raise
        _, own_shape = shape_of(kind)
        own = own_shape.find(kind)
        form = Form(lambda member: [own.form.state_of(member), as_base(member)], operator.itemgetter(1))
        return _Class(kind, form, msgpack.ExtType(_MEMBER, own.marker.data + kind.__name__.encode()))

    def _object(self, value: Any, depth: int) -> list[Any]:
        kind = type(value)
        if kind not in self._classes:
            self._classes[kind] = self._class_of(kind)
        known = self._classes[kind]
        before = self._least_bytes
        try:
            return [known.marker, self.flatten(known.form.state_of(value), depth)]
        except ValueError as error:
            if not is_model(kind):
                raise
            refusal = error
        self._least_bytes = before
        try:  # the model may know how to convert a field of a custom type
            return [msgpack.ExtType(_DUMP, known.marker.data), self.flatten(known.dump_form.state_of(value), depth)]
        except LosesRelationships:
            raise
        except ValueError:
            raise refusal from None


def _scalar(value: Any) -> Any:
    if type(value) is datetime and value.tzinfo is UTC:  # MessagePack's own type is several times faster to read
        since = value - _EPOCH
        return msgpack.Timestamp(86400 * since.days + since.seconds, 1000 * since.microseconds)
    return value


def _restore(items: list[Any]) -> Any:
    return items[0].restore(items[1]) if items and type(items[0]) is Form else items
