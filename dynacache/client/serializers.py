"""The ``serializer=`` option: JSON, pickle or the application's own.

A serializer's output is wrapped in an extension type that says which kind wrote it. A client therefore never mistakes
it for plain bytes, and never unpickles a value that was stored as bytes. Integers bypass every serializer, so that
nodes can increment them. The other scalars bypass JSON and pickle too, which changes nothing about them.
"""

import functools
import json
import pickle
from collections.abc import Callable
from typing import Any, Final, Protocol

import attrs
import msgpack

from dynacache.client import results
from dynacache.client.stored_names import unpickle
from dynacache.common.encoding.extensions import CUSTOM, JSON, PICKLE
from dynacache.common.encoding.values import (
    INTEGER_MAX,
    INTEGER_MIN,
    checked_size,
    decode_value,
    decoder_for,
    encode_element,
    encode_value,
    is_malformed,
)
from dynacache.common.wire.messages import PAYLOAD_MSGPACK
from dynacache.errors import InvalidRequest, ProtocolError

_SCALARS: Final = frozenset({str, bytes, float, bool, type(None)})


class Serializer(Protocol):
    """What ``serializer=`` accepts besides ``"json"`` and ``"pickle"``: any object or module with these functions."""

    def dumps(self, value: Any, /) -> bytes | str:
        """Return the serialized value. A string is stored as UTF-8."""

    def loads(self, data: bytes, /) -> Any:
        """Return the value."""


@attrs.define(eq=False)
class Codec:
    """How one client encodes and decodes values."""

    encode: Callable[[Any], tuple[int, bytes]] = encode_value
    encode_element: Callable[[Any], bytes] = encode_element
    decode: Callable[[int, bytes], Any] = decode_value
    is_pickle: bool = False
    is_built_in: bool = False
    read_value: results.Decoder = attrs.field(init=False)
    read_fetched: results.Decoder = attrs.field(init=False)
    read_written: results.Decoder = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Bind the most frequent reply decoders once."""
        self.read_value = self.bind(results.read_value)
        self.read_fetched = self.bind(results.read_fetched)
        self.read_written = self.bind(results.read_written)

    def decode_element(self, payload_flags: int, payload: bytes) -> Any:
        """Decode a value in a collection. A malformed one is returned as bytes, so that the others can be read."""
        try:
            return self.decode(payload_flags, payload)
        except ProtocolError as error:
            if not is_malformed(error):
                raise
            return error.payload

    def bind(self, decoder: Callable[..., Any]) -> Callable[..., Any]:
        """Give this codec to a reply decoder that takes a ``decode`` argument."""
        return decoder if self.decode is decode_value else functools.partial(decoder, decode=self.decode)


BUILT_IN: Final = Codec(is_built_in=True)


def codec_of(serializer: Any) -> Codec:
    """Return the codec for a ``serializer=`` argument, or raise InvalidRequest."""
    if serializer is None:
        return BUILT_IN
    if serializer in ("json", json):
        own = _Serializing(JSON, functools.partial(json.dumps, separators=(",", ":")), json.loads)
    elif serializer in ("pickle", pickle):
        own = _Serializing(PICKLE, functools.partial(pickle.dumps, protocol=5), unpickle)
    elif all(callable(getattr(serializer, name, None)) for name in ("dumps", "loads")):
        own = _Serializing(CUSTOM, serializer.dumps, serializer.loads)
    else:
        shown = f"{serializer!r:.40}" if isinstance(serializer, str) else type(serializer).__name__
        raise InvalidRequest(f'serializer: got {shown}, expected "json", "pickle" or an object with dumps and loads')
    return Codec(own.encode, own.encode_element, decoder_for(own.code, own.load), is_pickle=own.code == PICKLE)


@attrs.frozen
class _Serializing:
    code: int
    dumps: Callable[[Any], object]
    loads: Callable[[bytes], Any]

    def encode(self, value: Any) -> tuple[int, bytes]:
        return encode_value(value) if self._bypasses(value) else (PAYLOAD_MSGPACK, self._dump(value))

    def encode_element(self, value: Any) -> bytes:
        return encode_element(value) if self._bypasses(value) else self._dump(value)

    def load(self, data: bytes) -> Any:
        try:
            return self.loads(data)
        except Exception as error:
            raise ProtocolError(f"the serializer cannot load the stored value: {error!r:.200}") from error

    def _bypasses(self, value: Any) -> bool:
        if type(value) is int:
            return INTEGER_MIN <= value <= INTEGER_MAX
        return self.code != CUSTOM and type(value) in _SCALARS

    def _dump(self, value: Any) -> bytes:
        try:
            data = self.dumps(value)
            data = data.encode() if isinstance(data, str) else data
        except Exception as error:
            raise InvalidRequest(f"the serializer cannot store this value: {error!r:.200}") from error
        if not isinstance(data, bytes | bytearray | memoryview):
            raise InvalidRequest(f"serializer: dumps returned {type(data).__name__}, expected bytes or str")
        return checked_size(msgpack.Packer(buf_size=256).pack(msgpack.ExtType(self.code, bytes(data))))
