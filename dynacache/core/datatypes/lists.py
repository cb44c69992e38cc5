"""The list: values in an order that all replicas agree on.

A member's name is its immutable position (``positions``), and its cell holds the value. Indexes or links would require
replicas to agree on neighbors first. A push therefore needs no existing data, elements never change order, and a
removal affects only the elements it saw.

An insert becomes a child of its pivot. If the pivot is already deep, as after a chain of inserts, the neighbor on the
other side of the gap becomes the parent.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.core.datatypes.elements import Elements
from dynacache.core.datatypes.members import Call, MemberChange, Members, Outcome, in_parts, removed, replaced
from dynacache.core.datatypes.positions import DEEP, depth, inserted, pushed
from dynacache.errors import InvalidRequest

TURN: Final = 512
"""The maximum number of elements removed in one turn."""


def push_right(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Append values, and return the new length."""
    return _push(members, arguments[0], call, False)


def push_left(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Prepend each value in turn, and return the new length."""
    return _push(members, arguments[0][::-1], call, True)


def pop_left(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove and return up to `count` values from the start."""
    elements = members.elements()
    taken = slice(0, arguments[0])
    return Outcome(elements.values(taken), removed(members, elements[taken]))


def pop_right(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove and return up to `count` values from the end, last first."""
    elements = members.elements()
    taken = slice(max(len(members) - arguments[0], 0), None)
    return Outcome(elements.values(taken)[::-1], removed(members, elements[taken]))


def take(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove the first occurrence of a value, or with `reverse` the last. Return how many (version 14)."""
    value, reverse = arguments
    names = list(islice(members.elements().with_value(value, reverse=reverse), 1))
    return Outcome(len(names), removed(members, names))


def get_range(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the values of a slice."""
    elements = members.elements()
    start, stop, _ = slice(*arguments).indices(len(elements))
    return Outcome(in_parts(members, range(start, stop), lambda part: elements.values(slice(part.start, part.stop))))


def get(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the value at an index, or None if it is out of range."""
    return Outcome(next(iter(members.elements().values(_at(members, arguments[0]))), None))


def set_value(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Replace the value at an existing index."""
    index, value = arguments
    names = members.elements()[_at(members, index)]
    if not names:
        raise InvalidRequest(f"index {index} is out of range for a list of length {len(members)}")
    return Outcome(None, [replaced(members, names[0], value)])


def insert(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Insert a value next to the first `pivot`. Return the new length, or None if there is no pivot."""
    pivot, value, before = arguments
    elements = members.elements()
    beside = next(elements.with_value(pivot), None)
    if beside is None:
        return Outcome(None)
    if depth(beside) >= DEEP:
        index = elements.index(beside) + (-1 if before else 1)
        if not 0 <= index < len(elements):
            return _push(members, [value], call, before)
        (neighbor,) = elements[index : index + 1]
        if depth(neighbor) < depth(beside):
            beside = neighbor
            before = not before
    name = inserted(beside, before, call.time, call.incarnation)
    return Outcome(len(members) + 1, [MemberChange(name, value, ())])


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove the first `count` occurrences of a value, the last `-count`, or all for 0. Return how many."""
    value, count = arguments
    most = min(abs(count), len(members)) or None
    names = list(islice(members.elements().with_value(value, reverse=count < 0), most))
    return _removed(members, names, _turns(range(len(names))), len(names))


def trim(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Keep only a slice, and return the new length."""
    elements = members.elements()
    start, stop, _ = slice(*arguments).indices(len(elements))
    stop = max(start, stop)
    kept_count = stop - start
    if kept_count <= ITEMS_LIMIT and len(elements) - kept_count > max(kept_count, TURN):
        return Outcome(kept_count, only=elements[start:stop])
    return _removed(members, elements, _turns(range(start), range(stop, len(elements))), kept_count)


def length(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of values."""
    return Outcome(len(members))


def position(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the index of a value's first occurrence, or None."""
    elements = members.elements()
    name = next(elements.with_value(arguments[0]), None)
    return Outcome(None if name is None else elements.index(name))


def positions(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` indexes of a value in a slice, from match `offset`. `reverse` searches from the end."""
    value, start, stop, reverse, offset, count = arguments
    elements = members.elements()
    length = len(elements)
    found = elements.indexes_of(value, range(length)[start:stop], reverse)
    return Outcome(list(islice(found, offset, None if count is None else min(offset + count, length))))


def _push(members: Members, values: Sequence[bytes], call: Call, left: bool) -> Outcome:
    """Push values that are given in list order."""
    names = pushed(call.time, call.incarnation, len(values), left)
    changes = [MemberChange(name, value, ()) for name, value in zip(names, values, strict=True)]
    return Outcome(len(members) + len(values), changes)


def _at(members: Members, index: int) -> slice:
    """Return the slice of one index, which is empty if it is out of range."""
    index += len(members) if index < 0 else 0
    return slice(index, index + 1) if index >= 0 else slice(0)


def _turns(*ranges: range) -> list[Sequence[range]]:
    """Split index ranges into one batch per turn."""
    if sum(map(len, ranges)) <= TURN:
        return [ranges]
    return [[each[first : first + TURN]] for each in ranges for first in range(0, len(each), TURN)]


def _removed(members: Members, names: Elements | list[bytes], turns: list[Sequence[range]], result: int) -> Outcome:
    """Remove one batch per turn. Only elements seen in the first turn are removed."""

    def resume(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
        return _removed(members, names, turns[1:], 0)

    gone = [name for part in turns[0] for name in names[part.start : part.stop]]
    return Outcome(result, removed(members, gone), resume if len(turns) > 1 else None)
