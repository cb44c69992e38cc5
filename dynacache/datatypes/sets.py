"""The set: members that are there or not.

What: one cell a member, with an empty payload. A member is there while it has a cell.

Invariants: add wins. An add writes its cell anew even where the member is there already, so a concurrent remove, which
names only cells that it saw, leaves it. Drawn members are distinct.

Why no tombstones: what was removed stays removed by the clock of the whole record, which costs nothing a member. After
Bieniusa et al., "An optimized conflict-free replicated set" (arXiv 1210.3368), and riak_dt's ORSWOT.
"""

from collections.abc import Sequence
from typing import Any

from dynacache.datatypes.changes import removed, replaced
from dynacache.datatypes.members import Call, Members, Outcome

__all__ = ["add", "contains", "list_members", "pop", "random", "remove", "size"]

_DRAWS_A_MEMBER = 16
"""Draws for each member wanted before all are listed instead: what a record counts may be of another type."""


def add(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add members; return how many are new."""
    changes = [replaced(members, member, b"") for member in dict.fromkeys(arguments[0])]
    return Outcome(sum(not change.replaces for change in changes), changes)


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove members; return how many were there."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def contains(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return for each member whether it is there."""
    return Outcome([bool(members.cells(member)) for member in arguments[0]])


def list_members(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all members, in no order."""
    return Outcome(members.names())


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return how many members there are."""
    return Outcome(len(members))


def random(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` distinct members, drawn at random."""
    return Outcome(_drawn(members, arguments[0], call))


def pop(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` members, drawn at random, and return them."""
    drawn = _drawn(members, arguments[0], call)
    return Outcome(drawn, removed(members, drawn))


def _drawn(members: Members, count: int, call: Call) -> list[bytes]:
    """Draw one by one, which does not look at the whole set, unless about half of it or more is wanted."""
    if 2 * count < len(members):
        drawn: dict[bytes, None] = {}
        for _ in range(_DRAWS_A_MEMBER * (count + 1)):
            if len(drawn) == count:
                return list(drawn)
            if (member := members.sample(call.random)) is not None:
                drawn[member] = None
    names = members.names()
    return call.random.sample(names, min(count, len(names)))
