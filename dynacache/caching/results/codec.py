"""Stores results that hold the application's own classes, as their function's return annotation describes them.

`typed_values` has the format. A result is returned only to a function whose annotation has the same classes and fields.
"""

import contextlib
import functools
import inspect
import weakref
from collections.abc import Sequence
from typing import Any, Final

import attrs

from dynacache.caching.annotations import evaluated, signature_of
from dynacache.caching.loading.invocations import Invocation
from dynacache.caching.results.annotation_outlines import result_digest
from dynacache.caching.results.builtin_types import encode_checked
from dynacache.caching.results.entries import SHAPE, TEMPLATE
from dynacache.caching.results.object_encoding import Shape, UnnamedClass, shape_of
from dynacache.caching.results.typed_values import NO_ANNOTATION, TYPED_HEADER, decompressed, pack_typed
from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.results import Written
from dynacache.client.serializers import Codec
from dynacache.common.encoding.values import Key, decode_value, is_too_large
from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, PAYLOAD_MSGPACK, PAYLOAD_RAW
from dynacache.errors import InvalidRequest, ProtocolError

Encoded = tuple[int, bytes]
"""Payload flags and payload."""

_shape_tags: Final["weakref.WeakKeyDictionary[Any, bytes]"] = weakref.WeakKeyDictionary()
_shapes: Final["weakref.WeakKeyDictionary[Any, tuple[bytes, Shape]]"] = weakref.WeakKeyDictionary()
"""By function. An annotation is read at its first use, when the classes that it names have been defined."""
_VERBATIM: Final = Codec(lambda encoded: encoded)
_WRAPPERS: Final = (Invocation, functools.partial)
_PICKLE: Final = 'pass serializer="pickle"'


class OtherShape(ProtocolError):
    """A stored result has other classes or fields than the reader's annotation, as during a deploy."""


@attrs.define(eq=False)
class Preencoded:
    """A result that its loader has already encoded and read back, so that neither is done again."""

    encoded: Encoded
    kind: type
    """The class of the result, which warnings name."""


def function_of(loader: Any) -> Any:
    """Return the application's function behind a loader."""
    while isinstance(loader, _WRAPPERS):
        loader = loader.function if isinstance(loader, Invocation) else loader.func
    return getattr(loader, "__func__", loader)


def name_of(loader: object) -> str:
    """Return the full name of the application's function behind a loader."""
    function = function_of(loader)
    return f"{getattr(function, '__module__', '')}.{getattr(function, '__qualname__', type(function).__name__)}"


def shape_tag(loader: object) -> bytes:
    """Return the tag of a loader's results, which may be empty."""
    if not isinstance(loader, Invocation):
        return _annotation_tag(function_of(loader))
    tag = loader.expectation.shape_tag
    if tag is None:
        tag = _annotation_tag(function_of(loader))
        if loader.keys.source_digest:
            tag = (tag or SHAPE) + b"@" + loader.keys.source_digest
        if template_digest := loader.keys.template_digest:
            tag = (tag or SHAPE) + TEMPLATE + template_digest
        loader.expectation.shape_tag = tag
    return tag


def _annotation_tag(function: Any) -> bytes:
    """Return the tag for a return annotation. It is empty if that names none of the application's classes."""
    try:
        return _shape_tags[function]
    except (KeyError, TypeError):
        pass
    digest = result_digest(function)
    tag = SHAPE + digest.hex().encode() if digest else b""
    with contextlib.suppress(TypeError):
        _shape_tags[function] = tag
    return tag


def has_other_shape(loader: object, tags: Sequence[bytes]) -> bool:
    """Return whether an entry's tags rule it out. ``get_or_load`` with a lambda accepts whatever it can decode."""
    for tag in tags:
        if tag.startswith(SHAPE):
            own = shape_tag(loader)
            if isinstance(loader, Invocation):
                return tag != own and not _differ_by_a_missing_template(tag, own or SHAPE)
            return bool(own) and tag.partition(b"@")[0] not in (own, SHAPE)
    # Under the default key of a script or a closure, an entry without a shape may be that of any program or tenant.
    return isinstance(loader, Invocation) and bool(loader.keys.source_digest and loader.keys.prefix)


def _differ_by_a_missing_template(tag: bytes, own: bytes) -> bool:
    """Key functions and release 0.14.0 record no template, so their results go with any."""
    return tag == own.partition(TEMPLATE)[0] or own == tag.partition(TEMPLATE)[0]


def encode_result(codec: Codec, loader: object, value: Any) -> Encoded:
    """Encode a value as any client can read it or, failing that, by the loader's annotation. Raises InvalidRequest."""
    if isinstance(value, Preencoded):
        return value.encoded
    try:
        return encode_checked(codec, value)
    except InvalidRequest as refusal:
        if is_too_large(refusal):
            raise
        return _encode(codec, loader, value, refusal)


def _encode(codec: Codec, loader: object, value: Any, refusal: InvalidRequest) -> Encoded:
    try:
        digest, shape = _shape_for(loader)
        return pack_typed(digest, shape, value)
    except Exception as error:
        if isinstance(error, InvalidRequest) and is_too_large(error):
            raise
        if codec.is_pickle:
            raise refusal from refusal.__cause__
        cause = _cause_without_annotation(value) if isinstance(error, _NotAnnotated) else error
        raise InvalidRequest(f"cannot store this {type(value).__name__}: {_advice(cause, codec, refusal)}") from cause


def _cause_without_annotation(value: Any) -> Exception:
    """Return why a value cannot be stored. It is an `UnnamedClass` if an annotation may cure that."""
    try:
        shape_of(None)[1].encode(value)
    except Exception as error:
        if not isinstance(error, UnnamedClass):
            return error
    return UnnamedClass("its function has no return annotation")


def _advice(cause: Exception, codec: Codec, refusal: InvalidRequest) -> str:
    """Return the cause of a failure, and only the remedies that can work."""
    reason = f"{cause if codec.is_built_in else refusal!s:.300}"
    if isinstance(cause, UnnamedClass):
        return f"{reason}; annotate the function's return type with its classes, or {_PICKLE}"
    return f"{reason}; {_PICKLE}, or return built-in types"


def set_encoded(requests: Requests, key: Key, encoded: Encoded, *, timeout: float, **options: Any) -> Call[Written]:
    """Return the ``set`` of what `encode_result` returned. Raises InvalidRequest."""
    call = requests.with_codec(_VERBATIM).set(key, encoded, **options)
    call.timeout_s = timeout
    return call


def decode_result(codec: Codec, loader: object, flags: int, payload: bytes) -> Any:
    """Return a stored result of a loader. Raises ProtocolError, which may be `OtherShape`."""
    if flags & PAYLOAD_COMPRESSED:
        flags, payload = decompressed(flags, payload)
    if not flags & PAYLOAD_RAW and (header := TYPED_HEADER.match(payload)):
        return _decode(loader, payload[header.end() :])
    value = codec.decode(flags, payload)
    if isinstance(loader, Invocation) and not loader.expectation.accepts(value):
        raise OtherShape(f"the stored {type(value).__name__} does not fit the return annotation")
    return value


def _decode(loader: object, payload: bytes) -> Any:
    try:
        _, shape = _shape_for(loader)
    except Exception as error:
        raise OtherShape("the stored value needs a return annotation") from error
    try:
        stored_digest, data = decode_value(PAYLOAD_MSGPACK, payload)
        if read := shape.reader_for(stored_digest):
            return read(data)
        if stored_digest == NO_ANNOTATION:
            with contextlib.suppress(UnnamedClass):
                if shape.fits(value := shape.decode(data)):
                    return value
    except Exception as error:
        raise ProtocolError(f"the stored value does not fit the return annotation: {error!r:.200}") from error
    raise OtherShape("the value was stored with other classes or fields")


class _NotAnnotated(Exception):
    """The loader has no return annotation."""


def _shape_for(loader: object) -> tuple[bytes, Shape]:
    function = function_of(loader)
    try:
        return _shapes[function]
    except (KeyError, TypeError):
        pass
    annotation = signature_of(function).return_annotation
    if annotation is inspect.Signature.empty:
        raise _NotAnnotated
    found = shape_of(evaluated(annotation, function))
    with contextlib.suppress(TypeError):
        _shapes[function] = found
    return found
