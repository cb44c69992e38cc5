"""Turns consecutive calls of one operation into a single call, whose result is the list of theirs."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate, chain, pairwise
from typing import Any, Final

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.core.datatypes.bitmaps import set_bits
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call, Members, Operate, Outcome

_Calls = Sequence[Sequence[Any]]
"""The checked arguments of each call."""
_ITEMS_AT: Final = 0
"""The first argument is a flat list of items, or the count of a pop."""
_CONDITION_AT: Final = 1
_SET_BIT: Final = "bitmap.set"


def combined(number: int, calls: _Calls) -> Operate | None:
    """Return an operation that ignores its arguments and makes these calls, or None if they must be made singly."""
    operation = OPERATIONS[number]
    if operation.name == _SET_BIT:
        return _setting_bits(calls)
    combine = _COMBINERS.get(operation.name)
    if combine is None:
        return None
    has_condition = len(calls[0]) > _CONDITION_AT and any(each[_CONDITION_AT] for each in calls)
    if has_condition:
        return None
    sizes = [each[_ITEMS_AT] if combine is _pop else len(each[_ITEMS_AT]) for each in calls]
    if sum(sizes) > ITEMS_LIMIT or not all(sizes):
        return None
    return partial(combine, IMPLEMENTATIONS[operation.number], calls, sizes)


def unchanged_count(number: int, results: list[Any]) -> int:
    """Return how many combined calls changed no member: pops that found nothing, or bits that were set already."""
    return results.count(True if OPERATIONS[number].name == _SET_BIT else [])


def _setting_bits(calls: _Calls) -> Operate | None:
    """Bits are cleared singly, because clearing the last one removes the key with its TTL and tags."""
    offsets = [offset for offset, bit in calls if bit]
    return partial(set_bits, offsets) if len(offsets) == len(calls) else None


def _together(calls: _Calls) -> list[Any]:
    return [list(chain.from_iterable([each[_ITEMS_AT] for each in calls])), *calls[0][_CONDITION_AT:]]


def _push(operate: Operate, calls: _Calls, sizes: list[int], members: Members, _: Any, call: Call) -> Outcome:
    """Each call returns the new length."""
    lengths = list(accumulate(sizes, initial=len(members)))
    return Outcome(lengths[1:], operate(members, _together(calls), call).changes)


def _pop(operate: Operate, calls: _Calls, sizes: list[int], members: Members, _: Any, call: Call) -> Outcome:
    """Each call returns the next values."""
    outcome = operate(members, [sum(sizes)], call)
    parts = [outcome.result[start:stop] for start, stop in pairwise(accumulate(sizes, initial=0))]
    return Outcome(parts, outcome.changes)


def _add(
    first: int, width: int, operate: Operate, calls: _Calls, sizes: list[int], members: Members, _: Any, call: Call
) -> Outcome:
    """Each call returns how many of its members are new. They are every ``width``-th item from ``first``."""
    changes = operate(members, _together(calls), call).changes
    new = {change.member for change in changes if not change.replaces}
    counts = [0] * len(calls)
    for place, arguments in enumerate(calls):
        if not new:
            break
        before = len(new)
        new.difference_update(arguments[_ITEMS_AT][first::width])
        counts[place] = before - len(new)
    return Outcome(counts, changes)


_COMBINERS: Final[dict[str, Callable[..., Outcome]]] = {
    "list.push_left": _push,
    "list.push_right": _push,
    "list.pop_left": _pop,
    "list.pop_right": _pop,
    "set.add": partial(_add, 0, 1),
    "hash.set": partial(_add, 0, 3),
    "sorted_set.add": partial(_add, 1, 2),
}
