"""Integers at any bit offset of a string, and the operations of ``BITFIELD`` on them.

As in Redis, offset 0 is the most significant bit of the first byte.
"""

import re
from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.core.redis.arguments import at_least, each_option, integer
from dynacache.core.redis.replies import CommandError

_BAD_OFFSET: Final = "ERR bit offset is not an integer or out of range"
_BAD_TYPE: Final = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_FIELD_TYPE: Final = re.compile(rb"(?P<sign>[iu])(?P<width>[1-9][0-9]?)", re.IGNORECASE)


def bit_offset(text: bytes, *, unit_bits: int = 1) -> int:
    """Parse an offset that counts units of ``unit_bits``, and return it in bits."""
    offset = at_least(0, text, _BAD_OFFSET) * unit_bits
    if offset >= 2**32:
        raise CommandError(_BAD_OFFSET)
    return offset


def ones(width: int) -> int:
    """Return the mask of the lowest ``width`` bits."""
    return (1 << width) - 1


def read_bits(value: bytes | bytearray, offset: int, width: int) -> int:
    """Return ``width`` bits from an offset on, as an unsigned number. Bits beyond the end are clear."""
    start = offset // 8
    stop = (offset + width + 7) // 8
    trailing_bits = 8 * stop - offset - width
    window = value[start:stop].ljust(stop - start, b"\0")
    return (int.from_bytes(window) >> trailing_bits) & ones(width)


def _write_bits(value: bytearray, offset: int, width: int, number: int) -> None:
    start = offset // 8
    stop = (offset + width + 7) // 8
    trailing_bits = 8 * stop - offset - width
    mask = ones(width) << trailing_bits
    other_bits = int.from_bytes(value[start:stop]) & ~mask
    field_bits = (number << trailing_bits) & mask
    value[start:stop] = (other_bits | field_bits).to_bytes(stop - start)


@attrs.frozen(kw_only=True)
class FieldOperation:
    """One ``GET``, ``SET`` or ``INCRBY`` of ``BITFIELD``."""

    name: bytes
    is_signed: bool
    width: int
    offset: int
    operand: int
    """The value to set or to add."""
    overflow: bytes = b"WRAP"
    """How a result that does not fit is handled: ``WRAP``, ``SAT`` or ``FAIL``."""

    @property
    def writes(self) -> bool:
        """Whether it may change the string."""
        return self.name != b"GET"

    @property
    def end_bytes(self) -> int:
        """The length of the shortest string that contains the field."""
        return (self.offset + self.width + 7) // 8

    def read(self, value: bytes | bytearray) -> int:
        """Return the field's number in a string."""
        number = read_bits(value, self.offset, self.width)
        is_negative = self.is_signed and number >> self.width - 1
        return number - (1 << self.width) if is_negative else number

    def apply(self, value: bytearray) -> int | None:
        """Run the operation on a string, which must be long enough for a write. Return its reply."""
        modulus = 1 << self.width
        minimum = -modulus // 2 if self.is_signed else 0
        maximum = minimum + modulus - 1
        old = self.read(value)
        if not self.writes:
            return old
        new = self._unbounded_result(old)
        if not minimum <= new <= maximum:
            if self.overflow == b"WRAP":
                new = (new - minimum) % modulus + minimum
            elif self.overflow == b"SAT":
                new = min(max(new, minimum), maximum)
            else:
                return None
        _write_bits(value, self.offset, self.width, new)
        return new if self.name == b"INCRBY" else old

    def _unbounded_result(self, old: int) -> int:
        if self.name == b"INCRBY":
            return old + self.operand
        if self.is_signed:
            return self.operand
        return self.operand % 2**64  # Redis casts it to an unsigned 64-bit integer


def parse_operations(arguments: Sequence[bytes]) -> list[FieldOperation]:
    """Parse the arguments of ``BITFIELD`` after the key."""
    operations = []
    overflow = b"WRAP"
    for name, values in each_option(arguments, {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}):
        if name == b"OVERFLOW":
            overflow = _parse_overflow(*values)
        else:
            operations.append(_parse_operation(*values, name=name, overflow=overflow))
    return operations


def _parse_overflow(word: bytes) -> bytes:
    overflow = word.upper()
    if overflow not in (b"WRAP", b"SAT", b"FAIL"):
        raise CommandError("ERR Invalid OVERFLOW type specified")
    return overflow


def _parse_operation(
    field_type: bytes, offset: bytes, operand: bytes = b"0", *, name: bytes, overflow: bytes
) -> FieldOperation:
    match = _FIELD_TYPE.fullmatch(field_type)
    if match is None:
        raise CommandError(_BAD_TYPE)
    is_signed = match["sign"].lower() == b"i"
    width = int(match["width"])
    width_limit = 64 if is_signed else 63
    if width > width_limit:
        raise CommandError(_BAD_TYPE)
    unit_bits = width if offset.startswith(b"#") else 1
    return FieldOperation(
        name=name,
        is_signed=is_signed,
        width=width,
        offset=bit_offset(offset.removeprefix(b"#"), unit_bits=unit_bits),
        operand=integer(operand),
        overflow=overflow,
    )
