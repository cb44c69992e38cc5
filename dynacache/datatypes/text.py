"""Bytes and text as sequences: joined, measured and cut where they are stored.

What: functions of a payload and its flags, for ``append``, ``length`` and ``range``: of bytes they count bytes, of text
(a string of msgpack) characters, as Python does.

Invariant: pure. Whatever is neither, or is compressed where it would have to be looked into, is a ``WrongType`` that
says so.

Why at the node: a value of megabytes need not cross the network for its length, or for a line more.
"""

import msgpack

from dynacache.errors import WrongType
from dynacache.versioning.kernel import COMPRESSED, RAW

__all__ = ["cut", "joined", "length_of"]


def _sequence(flags: int, payload: bytes, what: str) -> bytes | str:
    """Return the value, which is bytes or text."""
    if flags & COMPRESSED:
        raise WrongType(f"{what}: not supported for a compressed value")
    if flags & RAW:
        return payload
    try:
        value = msgpack.unpackb(payload, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException):  # TypeError: a map whose keys cannot be keys here
        value = None
    if not isinstance(value, str):
        raise WrongType(f"{what}: the value is neither bytes nor text")
    return value


def joined(flags: int, payload: bytes, more_flags: int, more: bytes, *, is_first: bool = False) -> tuple[int, bytes]:
    """Return (length, payload) of a value with more of its kind behind it; ``is_first``: there is no value yet."""
    added = _sequence(more_flags, more, "append")
    if is_first:
        return len(added), more
    value = _sequence(flags, payload, "append")
    if isinstance(value, bytes) and isinstance(added, bytes):
        return len(value) + len(added), value + added
    if isinstance(value, str) and isinstance(added, str):
        text = value + added
        return len(text), msgpack.packb(text)
    raise WrongType(f"append: cannot append {_kind(added)} to {_kind(value)}")


def length_of(flags: int, payload: bytes) -> int:
    """Return how many bytes or characters a value has."""
    return len(_sequence(flags, payload, "length"))


def cut(flags: int, payload: bytes, start: int | None, stop: int | None) -> bytes:
    """Return the payload of a part of a value; places are those of a Python slice."""
    part = _sequence(flags, payload, "range")[start:stop]
    return part if isinstance(part, bytes) else msgpack.packb(part)


def _kind(value: bytes | str) -> str:
    return "bytes" if isinstance(value, bytes) else "text"
