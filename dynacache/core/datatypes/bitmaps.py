"""The sparse bitmap.

A member is a chunk of 4,096 bits (``bit_chunks``), named by its number as 8 big-endian bytes. Its cells are layers
(``bit_layers``), so concurrent changes to different bits all count. Setting a bit to its current value writes nothing.

An emptied chunk stays while it has a mask. A bitmap with only such chunks counts as missing (``emptiness``).
"""

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from pyroaring import BitMap

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, OFFSET_LIMIT, inverted, pack_bits, plain_bits, unpack_bits
from dynacache.core.datatypes.bit_counts import BY_NUMBER
from dynacache.core.datatypes.bit_layers import applied, bits_of, is_plain, is_settled, rewritten
from dynacache.core.datatypes.members import Call, MemberChange, Members, Outcome, removed
from dynacache.core.versioning.collections.cells import Cells, cell_payload

_CHUNK_BYTES: Final = CHUNK_BITS // 8


def set_bit(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set or clear the bit at an offset, and return its previous value."""
    offset, bit = arguments
    number, position = divmod(offset, CHUNK_BITS)
    name = _name(number)
    cells = members.cells(name)
    bits = applied([cell.payload for cell in cells])
    if (position in bits) == bit:
        return Outcome(bit)
    if bit:
        bits.add(position)
    else:
        bits.remove(position)
    changes = rewritten(name, cells, bits, call)
    return Outcome(not bit, changes if bits else changes + _swept(members, name, call))


def set_bits(offsets: Sequence[int], members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set the bits at some offsets in turn, and return their previous values. Each chunk is rewritten once."""
    chunks: dict[bytes, BitMap] = {}
    changed: dict[bytes, BitMap] = {}
    previous = []
    for offset in offsets:
        number, position = divmod(offset, CHUNK_BITS)
        name = _name(number)
        if name not in chunks:
            chunks[name] = _bits(members, name)
        bits = chunks[name]
        was_set = position in bits
        previous.append(was_set)
        if not was_set:
            bits.add(position)
            changed[name] = bits
    return Outcome(previous, _rewritten_chunks(members, changed, call))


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
        number = counts.first_not_full(number + 1)
        position = 0
        clear = inverted(_bits(members, _name(number)))
    found = number * CHUNK_BITS + clear.next_set_bit(position)
    return Outcome(found if found < OFFSET_LIMIT else None)


def get_positions(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the offsets of up to `count` set bits from `start`."""
    return Outcome(_positions(members, *arguments))


def list_chunks(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the chunk list, for combining with other bitmaps."""
    packed, _ = members.part(None, len(members))
    chunks = [(int.from_bytes(name, "big"), chunk_of(packed[name])) for name in sorted(packed)]
    return Outcome([part for chunk in chunks if chunk[1] for part in chunk])


def get_window(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of bytes up to the last set bit, and up to `count` of them from `start`.

    A negative `start` counts from the end. The lowest bit of a byte comes first.
    """
    start, count = arguments
    last = members.kept(BY_NUMBER).last()
    length = 0 if last is None else (last * CHUNK_BITS + _bits(members, _name(last)).max()) // 8 + 1
    if start < 0:
        start = max(start + length, 0)
    stop = min(start + count, length)
    if start >= stop:
        return Outcome([length, b""])
    first, skipped = divmod(start, _CHUNK_BYTES)
    numbers = range(first, (stop - 1) // _CHUNK_BYTES + 1)
    chunks = b"".join([plain_bits(pack_bits(_bits(members, _name(number)))) for number in numbers])
    return Outcome([length, chunks[skipped : skipped + stop - start]])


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
    return Outcome(total, _rewritten_chunks(members, merged, call))


def chunk_of(cells: Cells) -> bytes:
    """Return the plain payload of a chunk, which is empty if no bit is set."""
    if type(cells) is bytes and is_plain(payload := cell_payload(cells)):
        return payload
    return pack_bits(bits) if (bits := bits_of(cells)) else b""


def _rewritten_chunks(members: Members, chunks: dict[bytes, BitMap], call: Call) -> list[MemberChange]:
    return [change for name, bits in chunks.items() for change in rewritten(name, members.cells(name), bits, call)]


def _swept(members: Members, emptied: bytes, call: Call) -> list[MemberChange]:
    """Remove one other chunk, drawn at random, if only old masks are left of it. This keeps their number small."""
    name = members.sample(call.random)
    if name is None or name == emptied or _bits(members, name) or not is_settled(members.cells(name), call):
        return []
    return removed(members, [name])


def _name(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _bits(members: Members, name: bytes) -> BitMap:
    return applied([cell.payload for cell in members.cells(name)])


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
