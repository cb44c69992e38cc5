"""The hash: fields with values, and numbers that several may add to.

What: a field has one *value* cell, ``[payload flags, 1 B][payload]`` as the client gave them, and beside it one
*increment* cell for each actor that added to it, ``[0x02][msgpack of the sum of what it added]``. The newest value cell
is the field's value; if it is a number, or there is none, the increments count on top of it.

Invariants: concurrent increments add up. A set replaces every cell that it saw, increments too. A number stays within
64 signed bits or a finite float: what would leave them is refused, what leaves them by merging is clamped when read.

Known limit: an actor's cell is cumulative, so an increment concurrent with a set or a remove of its field brings back
what the same actor had added before. The rules are those of the counter (``counter.py``).
"""

from collections.abc import Sequence
from typing import Any

import msgpack

from dynacache.datatypes.changes import removed, replaced
from dynacache.datatypes.members import Call, Change, MemberCell, Members, Outcome, cells_of
from dynacache.datatypes.register import decimal_of, number_of
from dynacache.datatypes.sums import Number, bounded, bounded_total, each_actor_once, own_increments, total
from dynacache.errors import WrongType
from dynacache.versioning.cells import CELL_BYTES, LEAST_MARK, MARKS_AT
from dynacache.versioning.encoding import pack

__all__ = [
    "INCREMENT",
    "contains",
    "get",
    "get_all",
    "increment",
    "list_fields",
    "list_values",
    "remove",
    "set_fields",
    "set_if_absent",
    "size",
    "sum_increments",
]

INCREMENT = 2
"""The first byte of an increment cell: no payload flag has this bit."""

_unpack = msgpack.unpackb


def set_fields(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set fields; return how many are new."""
    entries = arguments[0]
    values = {
        field: bytes([flags]) + payload
        for field, flags, payload in zip(entries[::3], entries[1::3], entries[2::3], strict=True)
    }
    changes = [replaced(members, field, value) for field, value in values.items()]
    return Outcome(sum(not change.replaces for change in changes), changes)


def set_if_absent(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set a field unless it is there; return whether it was set."""
    field, flags, payload = arguments
    if members.cells(field):
        return Outcome(False)
    return Outcome(True, [Change(field, bytes([flags]) + payload, ())])


def get(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the value of each field, None where it is not there."""
    result: list[int | bytes | None] = []
    for field in arguments[0]:
        cells = members.cells(field)
        result += _value(cells) if cells else (None, None)
    return Outcome(result)


def get_all(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return every field with its value, in no order."""
    return Outcome(_entries(members))


def list_fields(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all fields, in no order."""
    return Outcome(members.names())


def list_values(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all values, in no order."""
    entries = _entries(members)
    del entries[::3]
    return Outcome(entries)


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return how many fields there are."""
    return Outcome(len(members))


def contains(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return for each field whether it is there."""
    return Outcome([bool(members.cells(field)) for field in arguments[0]])


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove fields; return how many were there."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def increment(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add to the number under a field, 0 where it is not there; return the number after it."""
    field, by = arguments
    held = members.cells(field)
    cells = each_actor_once(held, INCREMENT)
    if cells and _addends([cell.payload for cell in cells]) is None:
        below = decimal_of(cells[0].payload[0], cells[0].payload[1:]) if type(by) is float else None
        if below is None:
            raise WrongType("cannot increment: the field's value is not a number")
        return Outcome(number := bounded(below + by), [replaced(members, field, bytes(1) + pack(number))])
    own = own_increments(held, INCREMENT, call.actor)
    own_sum = bounded(sum([_unpack(cell.payload[1:]) for cell in own[:1]], by))
    written = bytes([INCREMENT]) + pack(own_sum)
    addends = _addends([written, *(cell.payload for cell in cells if cell not in own)])
    assert addends is not None, "the newest cell is an increment"
    change = Change(field, written, tuple([cell.dot for cell in own]), True)
    return Outcome(bounded_total(addends), [*_digits_as_number(field, cells), change])


def sum_increments(payloads: Sequence[bytes]) -> bytes:
    """Return the payload of one increment that equals several."""
    return bytes([INCREMENT]) + pack(total(_unpack(payload[1:]) for payload in payloads))


def _digits_as_number(field: bytes, cells: Sequence[MemberCell]) -> list[Change]:
    """Rewrite a string of digits as a number, which protocol 1 nodes add to as well."""
    value = next((cell for cell in cells if cell.payload[0] != INCREMENT), None)
    if value is None or number_of(value.payload[0], value.payload[1:], digits=False) is not None:
        return []
    number = number_of(value.payload[0], value.payload[1:])
    return [] if number is None else [Change(field, bytes(1) + pack(bounded(number)), (value.dot,), True)]


def _entries(members: Members) -> list[bytes | int]:
    """Return every field, followed by its payload flags and its payload."""
    packed, _ = members.part(None, len(members))
    entries: list[bytes | int] = []
    for field, cells in packed.items():
        if type(cells) is bytes and cells[MARKS_AT] < LEAST_MARK and (flags := cells[CELL_BYTES]) != INCREMENT:
            entries += field, flags, cells[CELL_BYTES + 1 :]
        else:
            entries += field, *_value(cells_of(cells))
    return entries


def _value(cells: Sequence[MemberCell]) -> tuple[int, bytes]:
    """Return (payload flags, payload) of a field that is there."""
    newest = cells[0].payload
    if all(cell.payload[0] != INCREMENT for cell in cells):
        return newest[0], newest[1:]
    addends = _addends([cell.payload for cell in each_actor_once(cells, INCREMENT)])
    return (newest[0], newest[1:]) if addends is None else (0, pack(total(addends)))


def _addends(payloads: Sequence[bytes]) -> list[Number] | None:
    """Return the numbers whose sum a field is, None if its newest cell is a value that is no number."""
    value = next((payload for payload in payloads if payload[0] != INCREMENT), None)
    increments = [_unpack(payload[1:]) for payload in payloads if payload[0] == INCREMENT]
    if value is None:
        return increments
    below = number_of(value[0], value[1:])
    if below is not None:
        return [below, *increments]
    return increments if payloads[0][0] == INCREMENT else None
