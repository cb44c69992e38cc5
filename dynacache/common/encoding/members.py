"""Encodes set members, hash fields and HyperLogLog items as bytes that compare and sort like the values.

The first byte gives the type::

    01            None
    02 number     the largest double not above it, with its bits made sortable; then 2 bytes for the remainder of an
                  int; trailing zeros are dropped
    03 str        UTF-8, which sorts by code point
    04 bytes
    05 tuple      each element encoded like this, with 00 escaped as 00 ff, and followed by 00

Two members have equal bytes exactly if they are equal in Python, so 1, 1.0 and True are one member, which comes back as
1. MessagePack would not do, because nodes compare and sort members without decoding them. The idea is that of
FoundationDB's tuple layer.
"""

import math
import re
import struct
from typing import Any, Final

from dynacache.common.encoding.values import DEPTH_LIMIT, INTEGER_MAX, INTEGER_MIN, checked_size
from dynacache.errors import InvalidRequest

Member = str | bytes | int | float | tuple[Any, ...] | None
"""A member, field or item; tuples hold members."""

_NONE, _NUMBER, _TEXT, _BYTES, _TUPLE = b"\x01", b"\x02", b"\x03", b"\x04", b"\x05"
_SIGN: Final = 1 << 63
_ALL_BITS: Final = (1 << 64) - 1
_NUMBER_BYTES: Final = 10
_DOUBLE = struct.Struct(">d")
_END_OF_ELEMENT = re.compile(rb"\x00(?!\xff)")


class ForeignMember(bytes):
    """A member that another client has stored without a valid type. It is sent back as it is, so it can be removed."""

    __slots__ = ()


def encode_member(member: Any, depth: int = 0) -> bytes:
    """Return the bytes of a member. Raises InvalidRequest for an unsupported or oversized value."""
    if isinstance(member, str):
        try:
            return checked_size(_TEXT + member.encode())
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"a member must be valid Unicode, got {ascii(member)[:100]}") from error
    if isinstance(member, bytes):
        return bytes(member) if type(member) is ForeignMember and not depth else checked_size(_BYTES + member)
    if isinstance(member, int | float):
        return _NUMBER + _encode_number(member)
    if member is None:
        return _NONE
    if not isinstance(member, tuple):
        expected = "str, bytes, int, float, bool, None, or a tuple of these"
        raise InvalidRequest(f"a member or field must be {expected}, got {type(member).__name__}")
    if depth >= DEPTH_LIMIT:
        raise InvalidRequest(f"a member can be nested at most {DEPTH_LIMIT} deep")
    elements = [encode_member(element, depth + 1).replace(b"\0", b"\0\xff") + b"\0" for element in member]
    return checked_size(_TUPLE + b"".join(elements))


def decode_member(encoded: bytes) -> Any:
    """Return the member, or a `ForeignMember` for bytes that `encode_member` cannot have made."""
    try:
        return encoded[1:].decode() if encoded[:1] == _TEXT else _decode(encoded, 0)
    except ValueError:
        return ForeignMember(encoded)


def _decode(encoded: bytes, depth: int) -> Any:
    kind, rest = encoded[:1], encoded[1:]
    if kind == _BYTES:
        return rest
    if kind == _NUMBER and len(rest) <= _NUMBER_BYTES:
        return _decode_number(rest)
    if kind == _TEXT:
        return rest.decode()
    if kind == _TUPLE and depth < DEPTH_LIMIT:
        *elements, unfinished = _END_OF_ELEMENT.split(rest)
        if not unfinished:
            return tuple([_decode(element.replace(b"\0\xff", b"\0"), depth + 1) for element in elements])
    if encoded != _NONE:
        raise ValueError("not a member")
    return None


def _encode_number(number: int | float) -> bytes:
    if number != number:
        raise InvalidRequest("NaN cannot be a member")
    if type(number) is not float and not INTEGER_MIN <= number <= INTEGER_MAX:
        raise InvalidRequest(f"an integer must be between {INTEGER_MIN} and {INTEGER_MAX}")
    below = float(number)
    if below > number:
        below = math.nextafter(below, -math.inf)
    beyond = 0 if below == number else int(number) - int(below)
    bits = int.from_bytes(_DOUBLE.pack(below + 0.0), "big")  # of the two zeros the positive one
    bits = bits ^ _ALL_BITS if bits & _SIGN else bits | _SIGN
    return (bits.to_bytes(8, "big") + beyond.to_bytes(2, "big")).rstrip(b"\0")


def _decode_number(encoded: bytes) -> int | float:
    padded = encoded.ljust(_NUMBER_BYTES, b"\0")
    bits, beyond = int.from_bytes(padded[:8], "big"), int.from_bytes(padded[8:], "big")
    bits = bits ^ _SIGN if bits & _SIGN else bits ^ _ALL_BITS
    number: float = _DOUBLE.unpack(bits.to_bytes(8, "big"))[0]
    if number.is_integer() and INTEGER_MIN <= number <= INTEGER_MAX:
        number = int(number) + beyond
    may_be_foreign = beyond or not number or not encoded or not encoded[-1]
    if number != number or (may_be_foreign and not _is_encoding_of(number, encoded)):
        raise ValueError("not a number")
    return number


def _is_encoding_of(number: int | float, encoded: bytes) -> bool:
    return number <= INTEGER_MAX and _encode_number(number) == encoded
