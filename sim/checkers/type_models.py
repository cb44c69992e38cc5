"""What calls on collections do to their items, independently of the product's code.

An *item* is a member, a field, a list element, the offset of a bit or a HyperLogLog register. Its value is a score, a
field's flags and payload, a register's rank, or None. Concurrent calls have no single order, so items are checked one
by one.
"""

from collections.abc import Mapping
from itertools import compress
from typing import Any

from dynacache.common.datatypes.hyperloglog_registers import register_of, unpack_registers

from ..recording.history import OperationKind, OperationRecord, Outcome

Item = Any
"""Bytes, an offset, or (block, index)."""

_NOTHING_KNOWN = object()


def type_of(record: OperationRecord) -> str:
    """Return the type that a call is about, empty for what is no call."""
    return str(record.arguments["call"]).split(".")[0] if record.kind is OperationKind.CALL else ""


def written(record: OperationRecord) -> Mapping[Item, Any]:
    """Return what a call wrote, or may have written if its outcome is unknown."""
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
        case "bitmap.set" if given[1] and result is not True:  # setting a set bit writes nothing
            return {given[0]: None}
        case "hyperloglog.add" if result is not False:
            ranks: dict[Item, int] = {}
            for block, index, rank in map(register_of, given[0]):
                ranks[block, index] = max(rank, ranks.get((block, index), 0))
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
    """Return the items that a call removed or may have removed, or None if it may have removed any."""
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
    """Return the items that a read of the whole collection found, in order, or None for any other call."""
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
                ((number, index), rank) for number, ranks in blocks for index, rank in compress(enumerate(ranks), ranks)
            ]
    return None


def _result(record: OperationRecord) -> Any:
    return record.result if record.outcome is Outcome.OK else _NOTHING_KNOWN
