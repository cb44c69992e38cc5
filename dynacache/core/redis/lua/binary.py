"""The libraries ``bit`` and ``struct``."""

import math
import operator
import re
import struct
from collections.abc import Callable, Iterator
from functools import partial, reduce
from typing import Final, Literal, NamedTuple

from dynacache.core.redis.lua.values import Arguments, LuaError, Results, Tables, to_int64

_MASK: Final = 0xFFFFFFFF
_OPTION: Final = re.compile(rb"[iIc!]\d{0,9}|.", re.DOTALL)
_SIZES: Final = {
    "b": 1,
    "B": 1,
    "h": 2,
    "H": 2,
    "i": 4,
    "I": 4,
    "l": 8,
    "L": 8,
    "T": 8,
    "f": 4,
    "d": 8,
    "x": 1,
    "c": 1,
    "s": 0,
}
"""The default size in bytes for each letter of a ``struct`` format."""
_INTEGER_LIMIT_BYTES: Final = 32
_Order = Literal["little", "big"]


def _bits(arguments: Arguments, index: int) -> int:
    """Return an argument as an unsigned 32-bit integer."""
    number = arguments.number(index)
    return round(number) & _MASK if math.isfinite(number) else 0


def _signed(bits: int) -> int:
    """Read the lowest 32 bits as a signed integer."""
    return ((bits & _MASK) ^ 0x80000000) - 0x80000000


def _unary(function: Callable[[int], int], tables: Tables, arguments: Arguments) -> int:
    return _signed(function(_bits(arguments, 0)))


def _fold(function: Callable[[int, int], int], tables: Tables, arguments: Arguments) -> int:
    count = max(len(arguments.values), 1)  # a missing first argument is an error
    operands = [_bits(arguments, index) for index in range(count)]
    return _signed(reduce(function, operands))


def _shift(function: Callable[[int, int], int], tables: Tables, arguments: Arguments) -> int:
    bits = _bits(arguments, 0)
    distance = _bits(arguments, 1) % 32
    return _signed(function(bits, distance))


def _to_hex(tables: Tables, arguments: Arguments) -> bytes:
    digits = _signed(_bits(arguments, 1)) if len(arguments.values) > 1 else 8
    text = b"%08x" % _bits(arguments, 0)
    if digits < 0:
        text = text.upper()
    width = min(abs(digits), 8)
    return text[8 - width :]


BIT: Final[dict[str, Callable[[Tables, Arguments], int | bytes]]] = {
    "bit.tobit": partial(_unary, operator.pos),
    "bit.bnot": partial(_unary, operator.invert),
    "bit.bswap": partial(_unary, lambda bits: int.from_bytes(bits.to_bytes(4, "big"), "little")),
    "bit.band": partial(_fold, operator.and_),
    "bit.bor": partial(_fold, operator.or_),
    "bit.bxor": partial(_fold, operator.xor),
    "bit.lshift": partial(_shift, operator.lshift),
    "bit.rshift": partial(_shift, operator.rshift),
    "bit.arshift": partial(_shift, lambda bits, by: _signed(bits) >> by),
    "bit.rol": partial(_shift, lambda bits, by: bits << by | bits >> (32 - by)),
    "bit.ror": partial(_shift, lambda bits, by: bits >> by | bits << (32 - by)),
    "bit.tohex": _to_hex,
}


class _Field(NamedTuple):
    """One field of a ``struct`` format."""

    letter: str
    size: int
    """The size in bytes. It is 0 for ``s`` and ``c0``, whose size depends on the data."""
    alignment: int
    order: _Order

    def padding(self, offset: int) -> int:
        """Return the number of bytes that align this field after ``offset``."""
        return -offset % self.alignment


def _parse_format(tables: Tables, arguments: Arguments) -> Iterator[_Field]:
    """Parse the format, which is the first argument."""
    layout = arguments.string(0)
    alignment = 1
    order: _Order = "little"
    tables.budget.allocate(values=len(layout))
    for option in _OPTION.findall(layout):
        letter = chr(option[0])
        digits = option[1:]
        if letter in "<>":
            order = "little" if letter == "<" else "big"
        elif letter == "!":
            alignment = int(digits or 8)
            if alignment.bit_count() != 1:
                raise LuaError(f"alignment {alignment} is not a power of 2")
        elif letter in _SIZES:
            size = int(digits or _SIZES[letter])
            if letter in "iI" and size > _INTEGER_LIMIT_BYTES:
                raise LuaError(f"integral size {size} is larger than limit of {_INTEGER_LIMIT_BYTES}")
            natural_alignment = 1 if letter == "c" else max(size, 1)
            yield _Field(letter, size, min(natural_alignment, alignment), order)
        elif letter != " ":
            raise arguments.error(0, f"invalid format option '{letter}'")


def struct_pack(tables: Tables, arguments: Arguments) -> bytes:
    """Implement ``struct.pack(format, ...)``."""
    packed = bytearray()
    index = 0
    for field in _parse_format(tables, arguments):
        packed += bytes(field.padding(len(packed)))
        if field.letter == "x":  # a padding byte takes no argument
            packed.append(0)
            continue
        index += 1
        if field.letter in "cs":
            text = arguments.string(index)
            tables.budget.allocate(size_bytes=len(text))
            if len(text) < field.size:
                raise arguments.error(index + 1, "string too short")
            packed += _pack_string(field, text)
        else:
            packed += _pack_number(field, arguments.number(index))
    return bytes(packed)


def _pack_string(field: _Field, text: bytes) -> bytes:
    if field.letter == "s":
        return text + b"\0"
    return text[: field.size] if field.size else text


def _pack_number(field: _Field, number: float) -> bytes:
    bits: int
    if field.letter in "fd":
        # Only the native format accepts a number that is too large for a float.
        native = struct.pack(field.letter, number)
        (bits,) = struct.unpack("I" if field.letter == "f" else "Q", native)
    elif 0 <= number < 2**64:
        bits = int(number)
    else:
        bits = to_int64(number) % 2**64
    bits %= 256**field.size
    return bits.to_bytes(field.size, field.order)


def struct_unpack(tables: Tables, arguments: Arguments) -> Results:
    """Implement ``struct.unpack(format, data [, position])``, which returns the values and the next position."""
    data = arguments.string(1)
    position = to_int64(arguments.number(2)) if len(arguments.values) > 2 else 1
    if position < 1:
        raise arguments.error(2, "offset must be 1 or greater")
    offset = position - 1
    results = Results()
    for field in _parse_format(tables, arguments):
        offset += field.padding(offset)
        size = field.size
        if field.letter == "s":
            size = _terminated_size(data, offset)
        elif field.letter == "c" and size == 0:
            size = _pop_size(results)
        if not 0 <= size <= len(data) - offset:
            raise arguments.error(1, "data string too short")
        tables.budget.allocate(size_bytes=2 * size)
        if field.letter != "x":
            results.append(_unpack_field(field, data[offset : offset + size]))
        offset += size
    results.append(offset + 1)
    return results


def _terminated_size(data: bytes, offset: int) -> int:
    """Return the size of the string at an offset, including its NUL."""
    end = data.find(b"\0", offset)
    if end < 0:
        raise LuaError("unfinished string in data")
    return end + 1 - offset


def _pop_size(results: Results) -> int:
    """Take the size of a ``c0`` field from the value before it."""
    if not results or type(results[-1]) is bytes:
        raise LuaError("format 'c0' needs a previous size")
    return to_int64(results.pop())


def _unpack_field(field: _Field, data: bytes) -> bytes | float:
    if field.letter == "s":
        return data[:-1]
    if field.letter == "c":
        return data
    if field.letter in "fd":
        order = "<" if field.order == "little" else ">"
        (number,) = struct.unpack(order + field.letter, data)
        return float(number)
    return float(int.from_bytes(data, field.order, signed=field.letter.islower()))


def struct_size(tables: Tables, arguments: Arguments) -> int:
    """Implement ``struct.size(format)``."""
    total = 0
    for field in _parse_format(tables, arguments):
        if field.letter in "cs" and field.size == 0:
            option = "s" if field.letter == "s" else "c0"
            raise arguments.error(0, f"option '{option}' has no fixed size")
        total += field.padding(total) + field.size
    return total
