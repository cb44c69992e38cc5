"""Sums of numbers that several actors added up: the same whatever the order, and within bounds.

What: a number here is an int of 64 signed bits or a finite float; a sum with a float in it is a float. ``total`` is for
readers and clamps, ``bounded`` and ``bounded_total`` are for writers and refuse.

Invariant: neither depends on the order of its numbers (``math.fsum``), so replicas that hold the same cells answer the
same bytes.

Why a reader clamps: each of two concurrent increments may be within the bounds and their sum beyond them. Nobody is
left to be refused by then.
"""

import math
from collections.abc import Sequence

from dynacache.datatypes.members import MemberCell
from dynacache.errors import InvalidRequest
from dynacache.versioning.actors import Actor
from dynacache.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM, Number, total

__all__ = [
    "INTEGER_MAXIMUM",
    "INTEGER_MINIMUM",
    "Number",
    "bounded",
    "bounded_total",
    "check_increment",
    "each_actor_once",
    "own_increments",
    "total",
]


def each_actor_once(cells: Sequence[MemberCell], mark: int) -> Sequence[MemberCell]:
    """Return a member's cells, newest first, without increments (payloads that begin with ``mark``) of which the same
    actor has a newer one. That one has the whole sum; a copy that missed the change between the two holds both."""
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
    """Return the increments of one actor among a member's cells, newest first. The first one has the whole sum; its
    next increment replaces them all."""
    return [cell for cell in cells if cell.dot[0] == actor and cell.payload[0] == mark]


def bounded(number: Number) -> Number:
    """Return the number; raise InvalidRequest beyond 64 signed bits or a finite float."""
    fits = INTEGER_MINIMUM <= number <= INTEGER_MAXIMUM if isinstance(number, int) else math.isfinite(number)
    if not fits:
        raise InvalidRequest(f"counter overflow: {number} is not a signed 64-bit integer or a finite float")
    return number


def bounded_total(numbers: Sequence[Number]) -> Number:
    """Return the sum, whatever the order; raise InvalidRequest if it is an integer beyond 64 signed bits."""
    if all(isinstance(number, int) for number in numbers):
        return bounded(sum(numbers))
    return total(numbers)


def check_increment(number: Number) -> None:
    """Raise InvalidRequest for what cannot be added."""
    if type(number) is int:
        if not INTEGER_MINIMUM <= number <= INTEGER_MAXIMUM:
            raise InvalidRequest(f"increment by {number}, expected a signed 64-bit integer")
    elif type(number) is not float or not math.isfinite(number):
        raise InvalidRequest(f"increment by {number!r}, expected an integer or a finite float")
