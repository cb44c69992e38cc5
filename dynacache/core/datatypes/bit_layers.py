"""The cells of one bitmap chunk, as layers.

A write replicates a whole cell. If that cell had all the bits of the chunk, a write that a fault delays would bring
back those that another coordinator has cleared since. A coordinator therefore changes only its own top layer, and
starts a new one above the cells of any other. A layer has a cell with the bits that it sets, and a mask with those that
it clears below. Concurrent layers have the same depth, and their masks apply first.

A chunk that only one coordinator has written is a single cell of depth 0, whose payload is plain (``bit_chunks``).
Above that, a payload has an odd length and does not begin with 0, unlike any plain one::

    marks 1 B | depth 8 B | the second at which the layer began 4 B | the plain payload, without a leading 0x00

Layers are folded into one cell when no delayed write is expected below them: under the newest three, or a day after
the top one began.
"""

import struct
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from pyroaring import BitMap

from dynacache.common.datatypes.bit_chunks import pack_bits, unpack_bits
from dynacache.common.versioning.actors import Dot
from dynacache.core.datatypes.members import Call, MemberCell, MemberChange
from dynacache.core.versioning.collections.cells import Cells, cell_payload, listed
from dynacache.core.versioning.collections.write import HIDES_FOR_MS

_HEAD: Final = struct.Struct(">BQI")
_MASK: Final = 1
_SETS: Final = 2
_INVERTED: Final = 4
"""The marks: the kind of cell, and whether the plain payload has an odd length."""

_KEPT_BELOW: Final = 2
"""A new layer leaves this many unfolded."""


class _Cell(NamedTuple):
    """Cells sort in the order in which they apply."""

    depth: int
    kind: int
    began_s: int
    chunk: bytes


def is_plain(payload: bytes) -> bool:
    """Return whether a cell's payload has depth 0."""
    return not (len(payload) % 2 and payload[0])


def bits_of(cells: Cells | None) -> BitMap:
    """Return the bits that are set in a chunk's packed cells."""
    return applied(map(cell_payload, listed(cells)))


def applied(payloads: Iterable[bytes]) -> BitMap:
    """Return the bits that are set in a chunk with these payloads."""
    return _applied(map(_decoded, payloads))


def has_bits(cells: Cells) -> bool:
    """Return whether a chunk's packed cells leave any bit set."""
    if type(cells) is bytes:
        return is_plain(payload := cell_payload(cells)) or not payload[0] & _MASK
    return bool(bits_of(cells))


def is_settled(cells: Sequence[MemberCell], call: Call) -> bool:
    """Return whether every layer began so long ago that no write below it can still arrive."""
    return all(call.now_ms - _decoded(cell.payload).began_s * 1000 > HIDES_FOR_MS for cell in cells)


def rewritten(name: bytes, cells: Sequence[MemberCell], bits: BitMap, call: Call) -> list[MemberChange]:
    """Return the changes that give a chunk these bits."""
    held = {cell.dot: _decoded(cell.payload) for cell in cells}
    depth = max([cell.depth for cell in held.values()], default=0)
    is_own = all(dot[0] == call.actor for dot, cell in held.items() if cell.depth == depth)
    if is_own and (not depth or is_settled(cells, call)):
        return _folded(name, held, bits, 0)
    depth += not is_own
    top = {dot: cell for dot, cell in held.items() if cell.depth == depth}
    below = _applied([cell for cell in held.values() if cell.depth < depth])
    began_s = min([cell.began_s for cell in top.values()], default=call.now_ms // 1000)
    masks, sets = ({dot: cell for dot, cell in top.items() if cell.kind == kind} for kind in (_MASK, _SETS))
    masked = BitMap().union(*[unpack_bits(cell.chunk) for cell in masks.values()])
    changes: list[MemberChange] = []
    if cleared := below - masked - bits:
        masked |= cleared
        changes.append(MemberChange(name, _encoded(_MASK, depth, began_s, masked), tuple(masks), is_mask=True))
    old = [] if is_own else sorted({cell.depth for cell in held.values()})[:-_KEPT_BELOW]
    lowest = {dot: cell for dot, cell in held.items() if cell.depth in old}
    if not bits:
        gone = tuple(dot for dot, cell in held.items() if cell.kind == _SETS or dot in lowest)
        return [*changes, MemberChange(name, None, gone)]
    if (added := bits - (below - masked)) != _applied(sets.values()):
        changes += _folded(name, sets, added, depth, began_s)
    if len(lowest) > 1:
        changes += _folded(name, lowest, _applied(lowest.values()) & bits, old[-1])
    return changes


def _folded(name: bytes, cells: dict[Dot, _Cell], bits: BitMap, depth: int, began_s: int = 0) -> list[MemberChange]:
    """Return the change that replaces some cells by one with these bits."""
    return [
        MemberChange(name, _encoded(_SETS, depth, began_s, bits) if bits else None, tuple(cells), is_cumulative=True)
    ]


def _applied(cells: Iterable[_Cell]) -> BitMap:
    bits = BitMap()
    for cell in sorted(cells):
        bits = bits - unpack_bits(cell.chunk) if cell.kind == _MASK else bits | unpack_bits(cell.chunk)
    return bits


def _encoded(kind: int, depth: int, began_s: int, bits: BitMap) -> bytes:
    chunk = pack_bits(bits)
    odd = len(chunk) % 2
    return _HEAD.pack(kind | odd * _INVERTED, depth, began_s) + chunk[odd:] if depth else chunk


def _decoded(payload: bytes) -> _Cell:
    if is_plain(payload):
        return _Cell(0, _SETS, 0, payload)
    marks, depth, began_s = _HEAD.unpack(payload[: _HEAD.size].ljust(_HEAD.size, b"\0"))
    chunk = payload[_HEAD.size :]
    return _Cell(depth, _MASK if marks & _MASK else _SETS, began_s, b"\0" + chunk if marks & _INVERTED else chunk)
