"""Recognizes what Django's Redis backend and django-redis have stored, and ``dynacache import`` has copied.

Those values are plain bytes here, in whatever form their serializer had. The backend writes its own bytes as
MessagePack, so plain bytes are misses, and are never unpickled. The exception is a session, which is never bytes.
"""

import enum
import re
from typing import Any, Final

import attrs

from dynacache.client import results
from dynacache.client.calls import Call
from dynacache.client.models import encode_with_models
from dynacache.client.requests import Requests
from dynacache.client.serializers import Codec
from dynacache.common.encoding.values import encode_item
from dynacache.common.wire.messages import PAYLOAD_MSGPACK, PAYLOAD_RAW
from dynacache.common.wire.positions import VALUE_FLAGS_AT

PICKLE: Final = re.compile(rb"\x80[\x02-\x05]")
INTEGER: Final = re.compile(rb"-?\d{1,20}\Z")


class Imported(bytes):
    """Bytes that the backend has not stored."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return bytes, (bytes(self),)


class Presence(enum.Enum):
    """What a key holds. Only plain bytes can be `Imported`."""

    NOTHING = enum.auto()
    BYTES = enum.auto()
    OTHER = enum.auto()


def presence_call(requests: Requests, name: bytes) -> Call[Presence]:
    """Return a call that asks what a key holds, without transferring its value."""
    call: Call[Any] = requests.exists(name)
    call.decode = _read_presence
    return call


def _read_presence(reply: results.Reply, default: object, wall_ms: int) -> Presence:
    if not results.read_found(reply, default, wall_ms):
        return Presence.NOTHING
    return Presence.BYTES if reply[VALUE_FLAGS_AT] & PAYLOAD_RAW else Presence.OTHER


def marking_imports(codec: Codec) -> Codec:
    """Return a codec that decodes plain bytes as `Imported`."""
    encode_plainly = encode_with_models if codec.is_built_in else codec.encode

    def encode(value: Any) -> tuple[int, bytes]:
        flags, payload = encode_plainly(value)
        return (PAYLOAD_MSGPACK, encode_item(payload, 0)) if flags & PAYLOAD_RAW else (flags, payload)

    def decode(flags: int, payload: bytes) -> Any:
        value = codec.decode(flags, payload)
        return Imported(value) if flags & PAYLOAD_RAW else value

    return attrs.evolve(codec, encode=encode, decode=decode)
