"""The stored form of a value that holds the application's own classes, for cached functions and for ``set``.

It is MessagePack extension type 19 around ``[digest, data]``. The data is plain and names no class: the reader's own
annotation decides what is built (`object_encoding`). The digest is that of the writer's return annotation, and is empty
for ``set``, which has none. Each object carries a digest of its own class, so one with other fields is never returned.
"""

import functools
import operator
import re
from collections.abc import Iterator
from typing import Any, Final

import attrs
import msgpack

from dynacache.caching.annotations import evaluated
from dynacache.caching.keys.descriptions import PLAIN, is_record, stored_attributes
from dynacache.caching.results.annotation_outlines import Outline
from dynacache.caching.results.builtin_types import encode_exact
from dynacache.caching.results.object_encoding import Shape, is_scalar_enum, shape_of
from dynacache.client.serializers import Codec
from dynacache.common.encoding.extensions import TYPED
from dynacache.common.encoding.values import DEPTH_LIMIT, decode_value, is_too_large, pack_checked
from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, PAYLOAD_MSGPACK, PAYLOAD_RAW
from dynacache.errors import InvalidRequest, ProtocolError

NO_ANNOTATION: Final = b""
"""The digest of a value from ``set``."""
TYPED_HEADER: Final = re.compile(rb"(?:[\xd4-\xd8]|\xc7.|\xc8..|\xc9....)%c" % TYPED, re.DOTALL)
"""The MessagePack headers of extension type 19, for each size."""
_OTHER: Final = object()
"""Stands for objects of other classes or fields."""


def pack_typed(digest: bytes, shape: Shape, value: Any) -> tuple[int, bytes]:
    """Return (payload flags, payload). Raises what `Shape.encode` raises."""
    data = shape.encode(value, allows_any_enum=digest == NO_ANNOTATION)
    return PAYLOAD_MSGPACK, pack_checked(msgpack.ExtType(TYPED, encode_exact([digest, data])[1]))


def decompressed(flags: int, payload: bytes) -> tuple[int, bytes]:
    """Return payload flags and a payload without compression."""
    if flags & PAYLOAD_COMPRESSED:
        return flags ^ PAYLOAD_COMPRESSED, decode_value(PAYLOAD_COMPRESSED | PAYLOAD_RAW, payload)
    return flags, payload


def encode_models(value: Any) -> tuple[int, bytes] | None:
    """Encode a value by its own classes, or return None if none of them is a model. Raises InvalidRequest."""
    try:
        classes = list(dict.fromkeys(_classes_in(value, 0)))
    except RecursionError:
        return None
    if not any(map(is_record, classes)):
        return None
    try:
        _, shape = shape_of(functools.reduce(operator.or_, classes))
        return pack_typed(NO_ANNOTATION, shape, value)
    except Exception as error:  # Pydantic runs the model's own code
        if isinstance(error, InvalidRequest) and is_too_large(error):
            raise
        raise InvalidRequest(f"cannot store this {type(value).__name__}: {error!s:.300}") from error


def _classes_in(value: Any, depth: int) -> Iterator[type]:
    """Yield the classes that a reader's annotation has to name. A model names those of its fields, unless generic."""
    kind = type(value)
    if kind in PLAIN or is_scalar_enum(kind):
        return
    if depth > DEPTH_LIMIT:
        raise RecursionError
    yield kind
    inside: Any = ()
    if isinstance(value, dict):
        inside = [*value, *value.values()]
    elif isinstance(value, list | tuple | set | frozenset):
        inside = value
    elif is_record(kind) and getattr(kind, "__parameters__", None):
        inside = [each for name, each in stored_attributes(value).items() if not name.startswith("__")]
    for each in inside:
        yield from _classes_in(each, depth + 1)


@attrs.define(eq=False)
class ModelReader:
    """Reads values as the ``type=`` of a call."""

    _shape: Shape
    _plain: Codec
    """The client's own."""
    codec: Codec = attrs.field(init=False)
    """Decodes any stored value. What it returns must still pass `fits`."""

    def __attrs_post_init__(self) -> None:
        self.codec = Codec(decode=self._decode)

    def fits(self, value: Any) -> bool:
        """Return whether a decoded value is of the type."""
        return value is not _OTHER and self._shape.fits(value)

    def decode_or_refuse(self, flags: int, payload: bytes, advice: str = "") -> Any:
        """Return a value of the type. Raises ProtocolError with the payload for any other."""
        value = self._decode(flags, payload)
        if not self.fits(value):
            error = ProtocolError(f"the value has other classes or fields than its type= names{advice}")
            _, error.payload = decompressed(flags, payload)
            raise error
        return value

    def _decode(self, flags: int, payload: bytes) -> Any:
        flags, payload = decompressed(flags, payload)
        header = None if flags & PAYLOAD_RAW else TYPED_HEADER.match(payload)
        if header is None:
            return self._plain.decode(flags, payload)
        try:
            _, data = decode_value(PAYLOAD_MSGPACK, payload[header.end() :])
            return self._shape.decode(data)
        except Exception:  # Pydantic may run the model's validators
            return _OTHER


def reader_of(annotation: Any, codec: Codec) -> ModelReader:
    """Return the reader for the ``type=`` of a client with this codec. Raises InvalidRequest."""
    try:
        return _remembered_reader(annotation, codec)
    except RecursionError:
        raise InvalidRequest("type: it is nested too deeply") from None
    except (TypeError, NameError, SyntaxError) as error:
        raise InvalidRequest(
            f"type: got {annotation!r:.80}, expected a dataclass, an attrs class or a Pydantic model, or a type such as"
            " list[User] that holds one; other values need no type"
        ) from error


@functools.lru_cache(maxsize=256)
def _remembered_reader(annotation: Any, codec: Codec) -> ModelReader:
    annotation = evaluated(annotation, None)
    if not any(map(is_record, Outline(annotation).classes)):
        raise TypeError("it names no model")
    _, shape = shape_of(annotation)
    shape.fits(None)  # builds the test, which can fail too
    return ModelReader(shape, codec)
