"""What calls on collections do to their items, one small model for each type.

What: an *item* is what a call names: a member, a field, an element of a list, the offset of a bit, a register of a
HyperLogLog. ``written`` returns what a call gives to which items, ``taken`` what it may take away, ``shown`` what a
reading says, ``kept`` what a record has of an item. A value is a score, a field's (flags, payload), the rank of a
register; None where there is only the item.

Invariant: none of it merges anything or carries out an operation of the product. Only ``kept`` looks into records, to
find in which stores an item was.

Why items and not states: concurrent calls have no one order, so that there is no one state to compare with; but each
item is there or not for a reason of its own.
"""

from collections.abc import Mapping
from itertools import compress
from typing import Any

import msgpack

from dynacache.datatypes.bit_chunks import CHUNK_BITS, unpack_bits
from dynacache.datatypes.operations import TYPE_NAMES
from dynacache.datatypes.registers import register_of, unpack_registers
from dynacache.versioning.cells import cell_payload, listed
from dynacache.versioning.collected import Collection

from ..recording.history import OperationKind, OperationRecord, Outcome

__all__ = ["Item", "added", "cells_of", "kept", "shown", "taken", "type_of", "written"]

Item = Any
"""Bytes, an offset, or (block, place)."""

_CODES = {name: bytes((code,)) for code, name in TYPE_NAMES.items()}
_NOTHING_KNOWN = object()


def type_of(record: OperationRecord) -> str:
    """Return the type that a call is about, empty for what is no call."""
    return str(record.arguments["call"]).split(".")[0] if record.kind is OperationKind.CALL else ""


def written(record: OperationRecord) -> Mapping[Item, Any]:
    """Return what a call wrote, or may have written where nobody knows its outcome."""
    if record.kind is not OperationKind.CALL or record.outcome is Outcome.FAILED:
        return {}
    given, result = record.arguments["given"], _result(record)
    match record.arguments["call"]:
        case "set.add" | "list.push_left" | "list.push_right":
            return dict.fromkeys(given[0])
        case "hash.set":
            return dict(zip(given[0][::3], zip(given[0][1::3], given[0][2::3], strict=True), strict=True))
        case "hash.set_if_absent" if result is not False:
            return {given[0]: (given[1], given[2])}
        case "sorted_set.add":
            return dict(zip(given[0][1::2], given[0][::2], strict=True))
        case "list.insert" if result is not None:
            return {given[1]: None}
        case "bitmap.set" if given[1] and result is not True:  # who finds the bit set writes nothing
            return {given[0]: None}
        case "hyperloglog.add" if result is not False:
            ranks: dict[Item, int] = {}
            for block, place, rank in map(register_of, given[0]):
                ranks[block, place] = max(rank, ranks.get((block, place), 0))
            return ranks
    return {}


def added(record: OperationRecord) -> tuple[Item, int] | None:
    """Return the number that a call added to, and how much; None for other calls. Amounts are whole numbers."""
    if record.kind is not OperationKind.CALL or record.outcome is Outcome.FAILED:
        return None
    if record.arguments["call"] not in ("hash.increment", "sorted_set.increment"):
        return None
    item, by = record.arguments["given"]
    return item, int(by)


def taken(record: OperationRecord) -> frozenset[Item] | None:
    """Return what a call took away, or may have; None where that may be anything."""
    if record.kind is not OperationKind.CALL or record.outcome is Outcome.FAILED:
        return frozenset()
    given, result = record.arguments["given"], _result(record)
    unknown = result is _NOTHING_KNOWN
    match record.arguments["call"]:
        case "set.remove" | "hash.remove" | "sorted_set.remove" if result != 0:
            return frozenset(given[0])
        case "list.remove" if result != 0:
            return frozenset(given[:1])
        case "set.pop" | "list.pop_left" | "list.pop_right":
            return None if unknown else frozenset(result)
        case "sorted_set.pop_min":
            return None if unknown else frozenset(result[::2])
        case "list.trim":
            return None
        case "bitmap.set" if not given[1] and result is not False:
            return frozenset(given[:1])
    return frozenset()


def shown(record: OperationRecord) -> list[tuple[Item, Any]] | None:
    """Return the items that a reading of everything found, in its order; None for any other call."""
    if record.kind is not OperationKind.CALL or record.outcome is not Outcome.OK:
        return None
    result = record.result
    match record.arguments["call"]:
        case "set.members" | "list.range" | "bitmap.positions":
            return [(item, None) for item in result]
        case "hash.get_all":
            return list(zip(result[::3], zip(result[1::3], result[2::3], strict=True), strict=True))
        case "sorted_set.range":
            return list(zip(result[::2], result[1::2], strict=True))
        case "hyperloglog.blocks":
            blocks = zip(result[::2], map(unpack_registers, result[1::2]), strict=True)
            return [
                ((number, place), rank) for number, ranks in blocks for place, rank in compress(enumerate(ranks), ranks)
            ]
    return None


def kept(type_name: str, collection: Collection, item: Item) -> list[Any]:
    """Return the values that a record has of an item, several where writers were concurrent."""
    payloads = [cell_payload(cell) for cell in cells_of(type_name, collection, item)]
    if type_name == "hash":
        return [(payload[0], payload[1:]) for payload in payloads]
    if type_name == "sorted_set":
        return [float(msgpack.unpackb(payload)) for payload in payloads if payload[0] != 0xC1]
    if type_name == "bitmap":
        return [None for payload in payloads if item % CHUNK_BITS in unpack_bits(payload)]
    if type_name == "hyperloglog":
        return [rank for payload in payloads if (rank := unpack_registers(payload)[item[1]])]
    return [None] * len(payloads)


def cells_of(type_name: str, collection: Collection, item: Item) -> list[bytes]:
    """Return the cells of the member in which a record has an item, or would have it."""
    code, pages = _CODES[type_name], collection.pages
    if not pages.count:
        return []
    if type_name == "list":
        cells = [cell for name, each in pages.items() if name[:1] == code for cell in listed(each)]
        return [cell for cell in cells if cell_payload(cell) == item]
    return listed(pages.find(code + _member(type_name, item)))


def _member(type_name: str, item: Item) -> bytes:
    if type_name == "bitmap":
        return int(item // CHUNK_BITS).to_bytes(8, "big")
    return bytes(item[:1]) if type_name == "hyperloglog" else bytes(item)


def _result(record: OperationRecord) -> Any:
    return record.result if record.outcome is Outcome.OK else _NOTHING_KNOWN
