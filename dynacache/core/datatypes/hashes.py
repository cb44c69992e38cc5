"""The hash: fields with values, which may be counters.

A field has a value cell, ``[payload flags, 1 B][payload]``, and one increment cell per actor, ``[0x02][subtotal as
msgpack]``. The newest value cell wins. If it is a number or absent, the increments add to it.

As in ``counter``, a set or remove that has seen an actor's subtotal also supersedes concurrent increments to it.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import msgpack

from dynacache.common import fast_paths
from dynacache.common.datatypes.listings import Listing
from dynacache.common.datatypes.register import decimal_of, number_of
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.kernel import RAW
from dynacache.common.versioning.totals import Number, total
from dynacache.core.datatypes.members import (
    Call,
    MemberCell,
    MemberChange,
    Members,
    Outcome,
    cells_of,
    is_long,
    parts_of,
    removed,
    replaced,
)
from dynacache.core.datatypes.samples import sampled
from dynacache.core.datatypes.sums import bounded, bounded_total, each_actor_once, own_increments
from dynacache.core.versioning.collections.cells import CELL_BYTES, LEAST_MARK, MARKS_AT, Cells
from dynacache.errors import InvalidRequest, WrongType

INCREMENT: Final = 2
"""The first byte of an increment cell. No payload flag uses this bit."""

REPEATED_LIMIT_BYTES: Final = 1024 * 1024
"""The most that repeated fields may add to one read."""

_unpack = msgpack.unpackb


def set_fields(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set fields, and return how many are new."""
    entries = iter(arguments[0])
    changes: dict[bytes, MemberChange] = {}
    added = 0
    for field, flags, payload in zip(entries, entries, entries, strict=True):
        dots = members.dots_of(field)
        if not dots and field not in changes:
            added += 1
        changes[field] = MemberChange(field, flags.to_bytes() + payload, dots)
    return Outcome(added, list(changes.values()))


def set_if_absent(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Set a field unless it exists, and return whether it was set."""
    field, flags, payload = arguments
    if members.cells(field):
        return Outcome(False)
    return Outcome(True, [MemberChange(field, bytes([flags]) + payload, ())])


def get(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the value of each field, or None if it is missing."""
    values: dict[bytes, tuple[int | None, bytes | None]] = {}
    result: list[int | bytes | None] = []
    repeated_bytes = 0
    for field in arguments[0]:
        value = values.get(field)
        if value is None:
            cells = members.cells(field)
            value = values[field] = _value(cells) if cells else (None, None)
        else:
            repeated_bytes += len(value[1] or b"")
        result += value
    if repeated_bytes > REPEATED_LIMIT_BYTES:
        raise InvalidRequest(
            f"fields: repeated ones would add {repeated_bytes} bytes to the reply, the limit is {REPEATED_LIMIT_BYTES}"
        )
    return Outcome(result)


def get_all(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return every field with its value, in no order."""
    return _of_all(members, _entries)


def list_values(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all values, in no order."""
    return _of_all(members, _values)


def scan(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the next cursor, or 0 at the end, followed by about `count` fields with their values."""
    count, cursor = arguments
    found, cursor = members.scan(cursor, count)
    return Outcome([cursor, *_entries(found)])


def random(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` distinct fields with their values, drawn at random."""

    def with_values(fields: list[bytes]) -> list[bytes | int]:
        return [item for field in fields for item in (field, *_value(members.cells(field)))]

    return Outcome(sampled(members, arguments[0], call.random, with_values))


def value_length(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the length of a value that is uncompressed bytes, 0 for a missing field, or else the value."""
    cells = members.cells(arguments[0])
    if not cells:
        return Outcome(0)
    flags, payload = _value(cells)
    return Outcome(len(payload) if flags == RAW else [flags, payload])


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of fields."""
    return Outcome(len(members))


def contains(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return whether each field exists."""
    return Outcome([bool(members.cells(field)) for field in arguments[0]])


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove fields, and return how many existed."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def increment(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add to a field, which defaults to 0, and return the new value."""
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
    change = MemberChange(field, written, tuple([cell.dot for cell in own]), True, True)
    return Outcome(bounded_total(addends), [change])


def sum_increments(payloads: Sequence[bytes]) -> bytes:
    """Return the payload of one increment that equals several."""
    return bytes([INCREMENT]) + pack(total(_unpack(payload[1:]) for payload in payloads))


def _of_all(members: Members, convert: Callable[[dict[bytes, Cells]], list[bytes | int]]) -> Outcome:
    if is_long(members):
        return Outcome(Listing(map(convert, parts_of(members))))
    return Outcome(convert(members.part(None, len(members) + 1)[0]))


def _values(packed: dict[bytes, Cells]) -> list[bytes | int]:
    entries = _entries(packed)
    del entries[::3]
    return entries


def _entries(packed: dict[bytes, Cells]) -> list[bytes | int]:
    """Return every field, followed by its payload flags and its payload."""
    entries: list[bytes | int] = []
    least_mark = LEAST_MARK if fast_paths.enabled else 0
    for field, cells in packed.items():
        if type(cells) is bytes and cells[MARKS_AT] < least_mark and (flags := cells[CELL_BYTES]) != INCREMENT:
            entries += field, flags, cells[CELL_BYTES + 1 :]
        else:
            entries += field, *_value(cells_of(cells))
    return entries


def _value(cells: Sequence[MemberCell]) -> tuple[int, bytes]:
    """Return (payload flags, payload) of an existing field."""
    newest = cells[0].payload
    if all(cell.payload[0] != INCREMENT for cell in cells):
        return newest[0], newest[1:]
    addends = _addends([cell.payload for cell in each_actor_once(cells, INCREMENT)])
    return (newest[0], newest[1:]) if addends is None else (0, pack(total(addends)))


def _addends(payloads: Sequence[bytes]) -> list[Number] | None:
    """Return the numbers that add up to a field's value, or None if its newest cell is not a number."""
    value = next((payload for payload in payloads if payload[0] != INCREMENT), None)
    increments = [_unpack(payload[1:]) for payload in payloads if payload[0] == INCREMENT]
    if value is None:
        return increments
    below = number_of(value[0], value[1:])
    if below is not None:
        return [below, *increments]
    return increments if payloads[0][0] == INCREMENT else None
