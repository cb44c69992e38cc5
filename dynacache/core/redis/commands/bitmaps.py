"""Bit commands. ``SETBIT`` creates a native bitmap, and every command also works on a string."""

import operator
from collections.abc import Callable, Sequence
from typing import Final

import attrs

from dynacache.core.redis import native
from dynacache.core.redis.arguments import INTEGER_MAX, integer, one_of, syntax_error
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.commands.bit_fields import FieldOperation, bit_offset, ones, parse_operations, read_bits
from dynacache.core.redis.commands.bulk import mapped
from dynacache.core.redis.commands.common import SEVERAL_KEYS, overwrite, string_cost, string_length
from dynacache.core.redis.commands.substrings import substring
from dynacache.core.redis.commands.whole_strings import fetch_string, read
from dynacache.core.redis.plans import Ask, Plan, Steps, run
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.table import READ, SHORT_READ, WRITE, Group, KeyRange

command = Group("Bitmaps")

_SPAN_BITS: Final = 8 * 64 * 1024
_FEW_FIELDS: Final = 1_024
"""More fields than this are read over several turns."""
_OPERATORS: Final[dict[bytes, Callable[[int, int], int]]] = {
    b"AND": operator.and_,
    b"OR": operator.or_,
    b"XOR": operator.xor,
}


def _spans(start: int, stop: int) -> list[tuple[int, int]]:
    """Split a range of bits into offsets and widths, so that no very large integer is built."""
    return [(offset, min(_SPAN_BITS, stop - offset)) for offset in range(start, stop, _SPAN_BITS)]


def _or_of_string(ask: Ask, of_string: Callable[[], Ask]) -> Ask:
    """Give a native read of a bitmap the read that replaces it if the key is a string."""
    ask.fallback = lambda: run(of_string())
    return ask


def _count_bits(value: bytes, start: int, stop: int) -> int:
    return sum(read_bits(value, offset, width).bit_count() for offset, width in _spans(start, stop))


def _count_in_string(client: Caller, key: bytes, start: int, stop: int) -> Ask:
    """Count the set bits of a string in [start, stop), and read only their bytes."""
    first_byte, skipped = divmod(start, 8)

    def count(part: bytes) -> int:
        return _count_bits(part, skipped, min(stop - 8 * first_byte, 8 * len(part)))

    return substring(client, key, first_byte, (stop + 7) // 8).then(count)


@command("SETBIT", 4, WRITE, note="On a string, it rewrites the whole value.")
def _setbit(client: Caller, key: bytes, offset: bytes, bit: bytes) -> Ask:
    position = bit_offset(offset)
    key = client.key(key)
    if bit not in (b"0", b"1"):
        raise CommandError("ERR bit is not an integer or out of range")

    def rewrite() -> Steps[int | None]:
        operation = FieldOperation(name=b"SET", is_signed=False, width=1, offset=position, operand=int(bit))
        (old_bit,) = yield from _apply_to_string(client, key, [operation])
        return old_bit

    ask = native.call(key, "bitmap.set", position, bit == b"1")
    ask.fallback = rewrite
    return ask


@command("GETBIT", 3, SHORT_READ)
def _getbit(client: Caller, key: bytes, offset: bytes) -> Ask:
    position = bit_offset(offset)
    key = client.key(key)
    ask = native.call(key, "bitmap.get", position)
    return _or_of_string(ask, lambda: _count_in_string(client, key, position, position + 1))


@attrs.frozen
class _Range:
    """An inclusive range of bytes or bits. Negative bounds count from the end."""

    first: int
    last: int
    unit_bits: int

    @classmethod
    def parse(cls, start: bytes = b"0", end: bytes = b"-1", unit: bytes = b"BYTE", *extra: bytes) -> "_Range":
        if extra:
            raise syntax_error()
        first = integer(start)
        last = integer(end)
        unit = one_of(unit, b"BYTE", b"BIT")
        return cls(first, last, unit_bits=1 if unit == b"BIT" else 8)

    @property
    def needs_length(self) -> bool:
        """Whether the bounds depend on the length of the value."""
        return self.first < 0 or self.last < -1

    @property
    def tail_start(self) -> int:
        """The negative index of a byte from which on the range is the same as in the whole value, or else 0."""
        return self.first * self.unit_bits // 8 if max(self.first, self.last) < 0 else 0

    def bits(self, length_bits: int) -> tuple[int, int]:
        """Return the first bit and the one after the last, in a value of this length."""
        length = length_bits // self.unit_bits
        start = min(_absolute_index(self.first, length), length)
        stop = min(_absolute_index(self.last, length) + 1, length)
        return start * self.unit_bits, stop * self.unit_bits


def _absolute_index(index: int, length: int) -> int:
    return index if index >= 0 else max(index + length, 0)


@command("BITCOUNT", -2, SHORT_READ)
def _bitcount(client: Caller, key: bytes, *rest: bytes) -> Ask:
    if len(rest) == 1:
        raise syntax_error()
    bounds = _Range.parse(*rest)
    key = client.key(key)

    def count_in_tail(tail: bytes) -> int:
        if bounds.last < bounds.first < 0:
            return 0
        return _count_bits(tail, *bounds.bits(8 * len(tail)))

    if bounds.needs_length:
        return substring(client, key, bounds.tail_start, None).then(count_in_tail)
    start, stop = bounds.bits(INTEGER_MAX)
    ask = native.call(key, "bitmap.count", start, stop)
    return _or_of_string(ask, lambda: _count_in_string(client, key, start, stop))


@command("BITPOS", -3, READ)
def _bitpos(client: Caller, key: bytes, bit: bytes, *rest: bytes) -> Ask:
    wanted_bit = integer(bit)
    if wanted_bit not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    bounds = _Range.parse(*rest)
    key = client.key(key)

    def find_in_string(value: bytes | None) -> int:
        return _find_bit(value, wanted_bit, bounds, has_end=len(rest) > 1)

    seeks_zero_in_range = wanted_bit == 0 and bool(rest)  # the result depends on where the value ends
    if bounds.needs_length or seeks_zero_in_range:
        return read(client, key).then(find_in_string)
    start, stop = bounds.bits(INTEGER_MAX)

    def to_reply(position: int | None) -> int:
        if position is None or position >= stop:
            return -1
        return position

    ask = native.call(key, "bitmap.find", bool(wanted_bit), start).then(to_reply)
    return _or_of_string(ask, lambda: read(client, key).then(find_in_string))


def _find_bit(value: bytes | None, bit: int, bounds: _Range, *, has_end: bool) -> int:
    """Return the position of the first bit with this value, or -1."""
    if value is None:
        return -1 if bit else 0
    start, stop = bounds.bits(8 * len(value))
    if start >= stop:
        return -1
    for offset, width in _spans(start, stop):
        matches = read_bits(value, offset, width)
        if bit == 0:
            matches ^= ones(width)
        if matches:
            return offset + width - matches.bit_length()
    if bit == 0 and not has_end:
        return stop  # a string counts as padded with zeros
    return -1


@command("BITOP", -4, WRITE, keys=KeyRange(first=2, last=-1), note=f"{SEVERAL_KEYS} The result is a string.")
def _bitop(client: Caller, name: bytes, target: bytes, *keys: bytes) -> Steps[int]:
    name = one_of(name, *_OPERATORS, b"NOT")
    target = client.key(target)
    if name == b"NOT" and len(keys) > 1:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    if target in map(client.key, keys):
        yield native.fetch(target)  # from a connection, this makes the write conditional
    length = 0
    bits = 0
    for index, key in enumerate(keys):
        value = yield from run(read(client, client.key(key)))
        value = value or b""
        yield string_cost(client, target, len(value))
        length = max(length, len(value))
        operand = int.from_bytes(value, "little")
        bits = operand if index == 0 else _OPERATORS[name](bits, operand)
    if name == b"NOT":
        bits ^= ones(8 * length)
    if length:
        yield native.send(native.put(target, bits.to_bytes(length, "little")))
    else:
        yield native.send(native.delete(target))
    return length


@command("BITFIELD", -2, WRITE, may_write=True, note="Rewrites the whole value, as a string.")
@command("BITFIELD_RO", -2, READ, may_write=False)
def _bitfield(client: Caller, key: bytes, *arguments: bytes, may_write: bool) -> Plan:
    operations = parse_operations(arguments)
    key = client.key(key)
    writes = any(operation.writes for operation in operations)
    if writes and not may_write:
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    if may_write or len(operations) > _FEW_FIELDS:
        return _apply_to_string(client, key, operations)
    return _read_fields(client, key, operations)


def _read_fields(client: Caller, key: bytes, operations: Sequence[FieldOperation]) -> Ask:
    """Read only the bytes from the first field to the last."""
    start = min((operation.offset // 8 for operation in operations), default=0)
    stop = max((operation.end_bytes for operation in operations), default=0)
    shifted = [attrs.evolve(operation, offset=operation.offset - 8 * start) for operation in operations]
    return substring(client, key, start, stop).then(lambda part: [operation.read(part) for operation in shifted])


def _apply_to_string(client: Caller, key: bytes, operations: Sequence[FieldOperation]) -> Steps[list[int | None]]:
    """Read a key as a string, run the operations on it, and write it back if needed. Return their replies."""
    written_length = max((operation.end_bytes for operation in operations if operation.writes), default=0)
    entry, old = yield from fetch_string(client, key)
    length = max(written_length, string_length(old))
    if written_length:
        yield string_cost(client, key, length)
    value = bytearray(old or b"")
    value += bytes(length - len(value))
    replies = yield from mapped(lambda operation: operation.apply(value), operations)
    if not written_length:
        return replies
    may_be_stale = isinstance(client, Client)  # the read was not part of a transaction
    is_unchanged = old is not None and len(old) == len(value) and old.startswith(value)
    if may_be_stale or not is_unchanged:
        write = overwrite(client, key, entry, bytes(value))
        value.clear()  # frees this copy while the write is in flight
        yield write
    return replies
