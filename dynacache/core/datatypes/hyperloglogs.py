"""The HyperLogLog: an estimate of the number of distinct items, in at most 12 KiB.

A member is a block of 256 registers (``registers``), named by its number in one byte. Concurrent cells are read as the
maximum of each register, so no item is lost or counted twice. Only changed blocks are written.

The node hashes the items, so that all clients count alike.
"""

from collections.abc import Sequence
from typing import Any

from dynacache.common.datatypes.hyperloglog_registers import (
    estimate,
    pack_registers,
    register_of,
    union,
    unpack_registers,
)
from dynacache.core.datatypes.members import Call, Members, Outcome, extended
from dynacache.core.versioning.collections.cells import cell_payload, listed


def add(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add items, and return whether the count may have changed."""
    blocks: dict[int, bytearray] = {}
    changed: dict[int, None] = {}
    for item in arguments[0]:
        number, place, rank = register_of(item)
        registers = blocks.get(number)
        if registers is None:
            registers = blocks[number] = unpack_registers(_payload(members, number))
        if rank > registers[place]:
            registers[place] = rank
            changed[number] = None
    changes = [extended(members, bytes((number,)), pack_registers(blocks[number])) for number in changed]
    return Outcome(bool(changes), changes)


def count(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the estimated number of distinct items."""
    blocks, _ = members.part(None, len(members))
    return Outcome(estimate([union(list(map(cell_payload, listed(cells)))) for cells in blocks.values()]))


def list_blocks(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the block list, for merging with other HyperLogLogs."""
    return Outcome([part for name in sorted(members.names()) for part in (name[0], _payload(members, name[0]))])


def merge_in(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Merge a block list, and return whether the count may have changed."""
    written: dict[int, bytes] = {}
    blocks = arguments[0]
    for number, payload in zip(blocks[::2], blocks[1::2], strict=True):
        held = written.get(number) or _payload(members, number)
        together = union([held, payload])
        if together != held:
            written[number] = together
    changes = [extended(members, bytes((number,)), payload) for number, payload in written.items()]
    return Outcome(bool(changes), changes)


def _payload(members: Members, number: int) -> bytes:
    """Return the payload of a block, or empty bytes."""
    cells = members.cells(bytes((number,)))
    return union([cell.payload for cell in cells]) if cells else b""
