"""The sparse bitmap.

A member is a non-empty chunk of 4,096 bits (``bit_chunks``), named by its number as 8 big-endian bytes. Concurrent
cells of a chunk are read as their union, so a newly set bit is never lost. Setting a bit to its current value writes
nothing.

A concurrent change to any bit of the same chunk can undo a clear, because that writer's cell still has the bit. A
timestamp per bit would prevent this, but would be larger than most bitmaps.
"""

from collections.abc import Sequence
from functools import reduce
from itertools import islice
from operator import or_
from typing import Any, Final

from pyroaring import BitMap

from dynacache.datatypes.bit_chunks import CHUNK_BITS, OFFSET_LIMIT, inverted, pack_bits, unpack_bits
from dynacache.datatypes.bit_counts import BY_NUMBER
from dynacache.datatypes.members import Call, MemberCell, Members, Outcome, cells_of, extended, removed
from dynacache.versioning.cells import Cells, cell_payload

POSITIONS_LIMIT: Final = 1 << 20
"""The maximum number of offsets in one reply. A bitmap of a few megabytes can have billions of set bits."""


def set_bit(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set or clear the bit at an offset, and return its previous value."""
    offset, bit = arguments
    number, position = divmod(offset, CHUNK_BITS)
    name = _name(number)
    bits = _bits(members, name)
    if (position in bits) == bit:
        return Outcome(bit)
    if bit:
        bits.add(position)
    else:
        bits.remove(position)
    changes = [extended(members, name, pack_bits(bits))] if bits else removed(members, [name])
    return Outcome(not bit, changes)


def get(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the bit at an offset."""
    number, position = divmod(arguments[0], CHUNK_BITS)
    return Outcome(position in _bits(members, _name(number)))


def count(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of set bits in [start, stop). A `stop` of None means the end."""
    start, stop = arguments
    stop = OFFSET_LIMIT if stop is None else stop
    if start >= stop:
        return Outcome(0)
    (first, skipped), (last, wanted) = divmod(start, CHUNK_BITS), divmod(stop, CHUNK_BITS)
    whole = members.kept(BY_NUMBER).total(first, last)
    return Outcome(whole + _count_below(members, last, wanted) - _count_below(members, first, skipped))


def find(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the offset of the first set or clear bit from `start`, or None."""
    bit, start = arguments
    if bit:
        return Outcome(next(iter(_positions(members, start, 1)), None))
    counts = members.kept(BY_NUMBER)
    number, position = divmod(start, CHUNK_BITS)
    clear = inverted(_bits(members, _name(number)))
    if not clear or clear.max() < position:
        number, position = counts.first_not_full(number + 1), 0
        clear = inverted(_bits(members, _name(number)))
    found = number * CHUNK_BITS + clear.next_set_bit(position)
    return Outcome(found if found < OFFSET_LIMIT else None)


def get_positions(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the offsets of up to `count` set bits from `start`."""
    return Outcome(_positions(members, *arguments))


def list_chunks(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the chunk list, for combining with other bitmaps."""
    packed, _ = members.part(None, len(members))
    return Outcome([part for name in sorted(packed) for part in (int.from_bytes(name, "big"), _payload(packed[name]))])


def merge_in(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set all the bits of a chunk list, and return how many were clear."""
    merged: dict[bytes, BitMap] = {}
    total = 0
    chunks = arguments[0]
    for number, payload in zip(chunks[::2], chunks[1::2], strict=True):
        name = _name(number)
        held = merged[name] if name in merged else _bits(members, name)
        union = held | unpack_bits(payload)
        if len(union) > len(held):
            total += len(union) - len(held)
            merged[name] = union
    return Outcome(total, [extended(members, name, pack_bits(bits)) for name, bits in merged.items()])


def _name(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _payload(cells: Cells) -> bytes:
    return cell_payload(cells) if type(cells) is bytes else pack_bits(_union(cells_of(cells)))


def _bits(members: Members, name: bytes) -> BitMap:
    return _union(members.cells(name))


def _union(cells: Sequence[MemberCell]) -> BitMap:
    return reduce(or_, [unpack_bits(cell.payload) for cell in cells], BitMap())


def _count_below(members: Members, number: int, position: int) -> int:
    """Return the number of set bits in a chunk before a position."""
    return _bits(members, _name(number)).range_cardinality(0, position) if position else 0


def _positions(members: Members, start: int, limit: int) -> list[int]:
    """Return the offsets of the first ``limit`` set bits from ``start``."""
    found: list[int] = []
    for number in members.kept(BY_NUMBER).numbers(start // CHUNK_BITS):
        first = number * CHUNK_BITS
        bits = _bits(members, _name(number)).iter_equal_or_larger(max(start - first, 0))
        found += [first + position for position in islice(bits, limit - len(found))]
        if len(found) == limit:
            break
    return found
