"""Stores results that hold the application's own classes, as their function's return annotation describes them.

The stored value is MessagePack extension type 19 around ``[digest, data]``. The data is plain and names no class: the
reader's own annotation decides what is built. The digest covers the annotation's classes and their fields, so a value
from a release with other fields is loaded again.
"""

import contextlib
import functools
import inspect
import weakref
from typing import Any, Final

import attrs
import msgpack

from dynacache.client.extensions import TYPED
from dynacache.client.patterns.annotations import evaluated, signature_of
from dynacache.client.patterns.exact import encode_exact
from dynacache.client.patterns.invocations import Invocation
from dynacache.client.patterns.shapes import Shape, shape_of
from dynacache.client.requests import Requests
from dynacache.client.serializers import Codec
from dynacache.client.values import decode_value, is_too_large, pack_checked
from dynacache.errors import InvalidRequest, ProtocolError
from dynacache.wire.messages import PAYLOAD_MSGPACK

_shapes: Final["weakref.WeakKeyDictionary[Any, tuple[bytes, Shape]]"] = weakref.WeakKeyDictionary()
"""By function. An annotation is read at its first use, when the classes that it names have been defined."""
_ADVICE: Final = 'annotate the function\'s return type with its exact classes, or pass serializer="pickle"'


def typed_requests(requests: Requests, loader: object, refusal: InvalidRequest) -> Requests:
    """Return a request builder for the results of a loader, after the client's codec has refused one."""

    def encode(value: Any) -> tuple[int, bytes]:
        try:
            digest, shape = _shape_for(loader)
            return PAYLOAD_MSGPACK, pack_checked(msgpack.ExtType(TYPED, encode_exact([digest, shape.encode(value)])[1]))
        except _NotAnnotated:
            raise InvalidRequest(f"{refusal}, or a function whose return annotation describes it") from None
        except Exception as error:
            if isinstance(error, InvalidRequest) and is_too_large(error):
                raise
            raise InvalidRequest(f"cannot store this {type(value).__name__}: {error!s:.300}; {_ADVICE}") from error

    return attrs.evolve(requests, codec=Codec(encode))


def decode_result(codec: Codec, loader: object, flags: int, payload: bytes) -> Any:
    """Return a stored result of a loader. Raises ProtocolError."""
    try:
        value = codec.decode(flags, payload)
    except ProtocolError:
        return decode_value(flags, payload, (TYPED, functools.partial(_decode, loader)))
    if isinstance(loader, Invocation) and not loader.expectation.accepts(value):
        raise ProtocolError(f"the stored {type(value).__name__} does not fit the return annotation")
    return value


def _decode(loader: object, payload: bytes) -> Any:
    try:
        digest, shape = _shape_for(loader)
        stored_digest, data = decode_value(PAYLOAD_MSGPACK, payload)
        if stored_digest != digest:
            raise ValueError("it was stored with other classes or fields")
        return shape.decode(data)
    except Exception as error:
        raise ProtocolError(f"the stored value does not fit the return annotation: {error!r:.200}") from error


class _NotAnnotated(Exception):
    """The loader has no return annotation."""


def _shape_for(loader: Any) -> tuple[bytes, Shape]:
    while isinstance(loader, Invocation | functools.partial):
        loader = loader.function if isinstance(loader, Invocation) else loader.func
    function = getattr(loader, "__func__", loader)
    with contextlib.suppress(KeyError, TypeError):
        return _shapes[function]
    annotation = signature_of(function).return_annotation
    if annotation is inspect.Signature.empty:
        raise _NotAnnotated
    found = shape_of(evaluated(annotation, function))
    with contextlib.suppress(TypeError):
        _shapes[function] = found
    return found
