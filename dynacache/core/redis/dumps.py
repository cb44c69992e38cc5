"""The payload of ``DUMP`` and ``RESTORE``: the content and tags of one key, without its TTL.

A payload is a mark, a version byte, a stream of MessagePack scalars, and the CRC-32 of all that. The stream has the
key's type, the numbers of its tags and of its items, the tags, and the items. Nothing is nested, so a payload can be
decoded in slices, and the memory for that is known beforehand.
"""

import zlib
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

import msgpack

from dynacache.common.versioning.attachments import TAGS_LIMIT
from dynacache.core.redis.plans import Cost, Steps
from dynacache.core.redis.replies import SLICE_COUNT, CommandError, slices_of

_MARK: Final = b"\xffdyna"
"""No payload of Redis begins with this byte."""
_VERSION: Final = 1
_HEADER: Final = _MARK + bytes([_VERSION])
_CHECKSUM_BYTES: Final = 4
_ITEM_BYTES: Final = 56
"""The memory of a decoded item, without its content."""
_COPIES: Final = 6
"""How often the content is in memory while it is decoded and stored."""
_REFUSED: Final = "ERR DUMP payload version or checksum are wrong"


class Dump(NamedTuple):
    """The content of a payload."""

    type_code: int
    """The type of a collection, or 0 for a string."""
    items: Sequence[Any]
    """A string's payload flags and payload, or the argument of the operation that fills a collection."""
    tags: list[bytes]


def bad_format(reason: object) -> CommandError:
    """Return the error for a payload that has the right checksum but invalid content."""
    return CommandError(f"ERR Bad data format: {reason}")


def seal(parts: Sequence[bytes]) -> bytes:
    """Return the payload that has these parts of a stream."""
    checksum = zlib.crc32(_HEADER)
    for part in parts:
        checksum = zlib.crc32(part, checksum)
    return b"".join([_HEADER, *parts, checksum.to_bytes(_CHECKSUM_BYTES)])


def unseal(payload: bytes) -> memoryview:
    """Return the stream of a payload. Raises CommandError for another format, version or checksum."""
    if not payload.startswith(_MARK):
        raise CommandError(f"{_REFUSED}: it is not from dynacache; copy keys from Redis with `dynacache import`")
    content = memoryview(payload)[:-_CHECKSUM_BYTES]
    if len(content) < len(_HEADER) or zlib.crc32(content) != int.from_bytes(payload[-_CHECKSUM_BYTES:]):
        raise CommandError(f"{_REFUSED}: it is damaged or incomplete")
    version = payload[len(_MARK)]
    if version != _VERSION:
        raise CommandError(f"{_REFUSED}: it has version {version}, and this release reads version {_VERSION}")
    return content[len(_HEADER) :]


def encode_dump(dump: Dump) -> Steps[bytes]:
    """Return the payload of a key."""
    pack = msgpack.Packer().pack
    parts = list(map(pack, [dump.type_code, len(dump.tags), len(dump.items), *dump.tags]))
    for items in slices_of(dump.items):
        yield Cost(items=len(items))
        parts.append(b"".join(map(pack, items)))
    return seal(parts)


def decode_dump(stream: memoryview) -> Steps[Dump]:
    """Decode what `unseal` has returned. Raises CommandError. The caller checks the type, the items and the tags."""
    size_bytes = len(stream)
    yield Cost(size_bytes=size_bytes, built_bytes=_COPIES * size_bytes)
    scalars = msgpack.Unpacker(max_buffer_size=size_bytes, max_array_len=0, max_map_len=0, max_str_len=0, max_ext_len=0)
    scalars.feed(stream)
    type_code, tag_count, item_count = numbers = _take(scalars, 3)
    are_counts = all(type(number) is int and number >= 0 for number in numbers)
    if not are_counts or tag_count > TAGS_LIMIT or item_count > size_bytes:
        raise bad_format("the header is invalid")
    tags = _take(scalars, tag_count)
    yield Cost(built_bytes=_ITEM_BYTES * item_count + _COPIES * size_bytes)
    items: list[Any] = []
    while count := min(item_count - len(items), SLICE_COUNT):
        yield Cost(items=count)
        items += _take(scalars, count)
    if scalars.tell() != size_bytes:
        raise bad_format("there is data after the last item")
    return Dump(type_code, items, tags)


def _take(scalars: msgpack.Unpacker, count: int) -> list[Any]:
    try:
        taken = list(islice(scalars, count))
    except (ValueError, msgpack.UnpackException):
        raise bad_format("an item is neither a number nor bytes") from None
    if len(taken) < count:
        raise bad_format("items are missing")
    return taken
