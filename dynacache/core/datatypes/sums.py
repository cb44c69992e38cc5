"""Increment cells and overflow checks, shared by counters, hashes and sorted sets.

Writers refuse an overflow. Readers clamp instead (``totals.total``), because two valid concurrent increments can
overflow when merged.
"""

import math
from collections.abc import Sequence

from dynacache.common.versioning.actors import Actor
from dynacache.common.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM, Number, total
from dynacache.core.datatypes.members import MemberCell
from dynacache.errors import InvalidRequest


def each_actor_once(cells: Sequence[MemberCell], mark: int) -> Sequence[MemberCell]:
    """Return a member's cells with only the newest increment (first byte ``mark``) of each actor.

    The newest has the whole subtotal. A replica that missed the delta between two increments holds both.
    """
    if len(cells) < 2:
        return cells
    kept: list[MemberCell] = []
    actors: set[Actor] = set()
    for cell in cells:
        if cell.payload[0] == mark:
            if cell.dot[0] in actors:
                continue
            actors.add(cell.dot[0])
        kept.append(cell)
    return kept


def own_increments(cells: Sequence[MemberCell], mark: int, actor: Actor | None) -> list[MemberCell]:
    """Return one actor's increment cells, newest first. The first has its subtotal."""
    return [cell for cell in cells if cell.dot[0] == actor and cell.payload[0] == mark]


def bounded(number: Number) -> Number:
    """Return the number if it is a signed 64-bit int or a finite float. Raises InvalidRequest."""
    fits = INTEGER_MINIMUM <= number <= INTEGER_MAXIMUM if isinstance(number, int) else math.isfinite(number)
    if not fits:
        raise InvalidRequest(f"counter overflow: {number} is not a signed 64-bit integer or a finite float")
    return number


def bounded_total(numbers: Sequence[Number]) -> Number:
    """Return the sum. Raises InvalidRequest if an integer sum overflows."""
    if all(isinstance(number, int) for number in numbers):
        return bounded(sum(numbers))
    return total(numbers)


def check_increment(number: Number) -> None:
    """Raise InvalidRequest unless the number is a valid increment."""
    if type(number) is int:
        if not INTEGER_MINIMUM <= number <= INTEGER_MAXIMUM:
            raise InvalidRequest(f"increment by {number}, expected a signed 64-bit integer")
    elif type(number) is not float or not math.isfinite(number):
        raise InvalidRequest(f"increment by {number!r}, expected an integer or a finite float")
