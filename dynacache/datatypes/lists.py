"""The list: values in an order on which all replicas agree.

What: a member's name is its position (``positions.py``), which it keeps for life; its cell holds the value.

Invariants: a push needs nothing that is held already, and never vanishes. Two elements never change their order. An
element is removed by those who saw it alone; what others push meanwhile stays.

Why a position for life: with indexes, or links to neighbours, two replicas would have to agree on the neighbours first.
An insert takes its pivot for a parent. If that one is deep already, which a chain of inserts each beside the last one
soon makes it, the neighbour on the other side of the same gap is the parent.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from dynacache.datatypes.changes import removed, replaced
from dynacache.datatypes.elements import Elements
from dynacache.datatypes.members import Call, Change, Members, Outcome
from dynacache.datatypes.positions import DEEP, depth, inserted, pushed
from dynacache.errors import InvalidRequest

__all__ = [
    "TURN",
    "get",
    "get_range",
    "insert",
    "length",
    "pop_left",
    "pop_right",
    "position",
    "push_left",
    "push_right",
    "remove",
    "set_value",
    "trim",
]

TURN: Final = 512
"""Elements that a call removes in one turn."""


def push_right(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Append values; return the length after it."""
    return _push(members, arguments[0], call, False)


def push_left(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Put values before the first one, each before the one given before it; return the length after it."""
    return _push(members, arguments[0][::-1], call, True)


def pop_left(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` values from the beginning and return them, the first one first."""
    elements, taken = members.elements(), slice(0, arguments[0])
    return Outcome(elements.values(taken), removed(members, elements[taken]))


def pop_right(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` values from the end and return them, the last one first."""
    elements, taken = members.elements(), slice(max(len(members) - arguments[0], 0), None)
    return Outcome(elements.values(taken)[::-1], removed(members, elements[taken]))


def get_range(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the values of a slice."""
    return Outcome(members.elements().values(slice(*arguments)))


def get(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the value at an index, None beyond the ends."""
    return Outcome(next(iter(members.elements().values(_at(members, arguments[0]))), None))


def set_value(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Replace the value at an index, which must be there."""
    index, value = arguments
    names = members.elements()[_at(members, index)]
    if not names:
        raise InvalidRequest(f"index {index} is out of range for a list of length {len(members)}")
    return Outcome(None, [replaced(members, names[0], value)])


def insert(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Put a value directly before or after the first one that equals `pivot`; return the length after it, None if no
    value does."""
    pivot, value, before = arguments
    elements = members.elements()
    beside = next(elements.with_value(pivot), None)
    if beside is None:
        return Outcome(None)
    if depth(beside) >= DEEP:
        index = elements.index(beside) + (-1 if before else 1)
        if not 0 <= index < len(elements):
            return _push(members, [value], call, before)
        (neighbour,) = elements[index : index + 1]
        if depth(neighbour) < depth(beside):
            beside, before = neighbour, not before
    name = inserted(beside, before, call.time, call.incarnation)
    return Outcome(len(members) + 1, [Change(name, value, ())])


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove values that equal one: the first `count`, the last `-count`, or all for 0; return how many."""
    value, count = arguments
    most = min(abs(count), len(members)) or None
    names = list(islice(members.elements().with_value(value, reverse=count < 0), most))
    return _removed(members, names, _turns(range(len(names))), len(names))


def trim(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove all but a slice; return the length after it."""
    elements = members.elements()
    start, stop, _ = slice(*arguments).indices(len(elements))
    stop = max(start, stop)
    return _removed(members, elements, _turns(range(start), range(stop, len(elements))), stop - start)


def length(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return how many values there are."""
    return Outcome(len(members))


def position(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the index of the first value that equals one, None if none does."""
    elements = members.elements()
    name = next(elements.with_value(arguments[0]), None)
    return Outcome(None if name is None else elements.index(name))


def _push(members: Members, values: Sequence[bytes], call: Call, left: bool) -> Outcome:
    """Push values that are in the order of the list."""
    names = pushed(call.time, call.incarnation, len(values), left)
    changes = [Change(name, value, ()) for name, value in zip(names, values, strict=True)]
    return Outcome(len(members) + len(values), changes)


def _at(members: Members, index: int) -> slice:
    """Return the slice of one index, an empty one beyond the ends."""
    index += len(members) if index < 0 else 0
    return slice(index, index + 1) if index >= 0 else slice(0)


def _turns(*ranges: range) -> list[Sequence[range]]:
    """Return the indexes of ranges, no more than one turn removes in each part."""
    if sum(map(len, ranges)) <= TURN:
        return [ranges]
    return [[each[first : first + TURN]] for each in ranges for first in range(0, len(each), TURN)]


def _removed(members: Members, names: Elements | list[bytes], turns: list[Sequence[range]], result: int) -> Outcome:
    """Remove elements by the turns that it takes. Their names are those that were seen at first: what comes meanwhile
    stays, wherever it stands."""

    def go_on(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
        return _removed(members, names, turns[1:], 0)

    gone = [name for part in turns[0] for name in names[part.start : part.stop]]
    return Outcome(result, removed(members, gone), go_on if len(turns) > 1 else None)
