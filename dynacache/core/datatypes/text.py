"""``append``, ``length`` and ``range``, which run on the node so that a large value need not cross the network.

They count bytes in a bytes value and characters in a string. Any other value, or a compressed one, raises WrongType.
"""

import msgpack

from dynacache.common.versioning.kernel import COMPRESSED, RAW
from dynacache.errors import WrongType

Payload = bytes | memoryview


def _sequence(flags: int, payload: Payload, what: str) -> Payload | str:
    """Decode a bytes or string value."""
    if flags & COMPRESSED:
        raise WrongType(f"{what}: not supported for a compressed value")
    if flags & RAW:
        return payload
    try:
        value = msgpack.unpackb(payload, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException):  # TypeError: a map with unhashable keys
        value = None
    if not isinstance(value, str | bytes):
        raise WrongType(f"{what}: the value is neither bytes nor text")
    return value


def joined(flags: int, payload: Payload, more_flags: int, more: bytes, *, is_first: bool = False) -> tuple[int, bytes]:
    """Append ``more`` and return (new length, payload). ``is_first`` means that there is no value yet."""
    added = _sequence(more_flags, more, "append")
    if is_first:
        return len(added), more
    value = _sequence(flags, payload, "append")
    if not isinstance(value, str) and not isinstance(added, str):
        data = b"".join((value, added))
        return len(data), data if flags & RAW else msgpack.packb(data)
    if isinstance(value, str) and isinstance(added, str):
        text = value + added
        return len(text), msgpack.packb(text)
    raise WrongType(f"append: cannot append {_kind(added)} to {_kind(value)}")


def length_of(flags: int, payload: Payload) -> int:
    """Return how many bytes or characters a value has."""
    return len(_sequence(flags, payload, "length"))


def cut(flags: int, payload: Payload, start: int | None, stop: int | None) -> bytes:
    """Return the payload of a Python slice of a value."""
    part = _sequence(flags, payload, "range")[start:stop]
    return msgpack.packb(part) if isinstance(part, str) or not flags & RAW else bytes(part)


def _kind(value: Payload | str) -> str:
    return "text" if isinstance(value, str) else "bytes"
