"""The add-wins set, after Bieniusa et al. (arXiv 1210.3368) and riak_dt's ORSWOT.

A member exists while it has a cell, whose payload is empty. An add always writes a new cell, which a concurrent remove
has not seen. The record's clock remembers removals, so members need no tombstones.
"""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.datatypes.listings import Listing
from dynacache.datatypes.members import Call, Members, Outcome, is_long, parts_of, removed, replaced

_DRAWS_PER_MEMBER: Final = 16
"""Draws per requested member before listing all instead. Draws can hit members of another type."""


def add(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add members, and return how many are new."""
    changes = [replaced(members, member, b"") for member in dict.fromkeys(arguments[0])]
    return Outcome(sum(not change.replaces for change in changes), changes)


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove members, and return how many existed."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def contains(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return whether each member exists."""
    return Outcome([bool(members.cells(member)) for member in arguments[0]])


def list_members(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all members, in no order."""
    return Outcome(Listing(map(list, parts_of(members))) if is_long(members) else members.names())


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of members."""
    return Outcome(len(members))


def random(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` distinct members, drawn at random."""
    return Outcome(_drawn(members, arguments[0], call))


def pop(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` members, drawn at random, and return them."""
    drawn = _drawn(members, arguments[0], call)
    return Outcome(drawn, removed(members, drawn))


def _drawn(members: Members, count: int, call: Call) -> list[bytes]:
    """Draw distinct members one by one, unless at least half of the set is requested."""
    if 2 * count < len(members):
        drawn: dict[bytes, None] = {}
        for _ in range(_DRAWS_PER_MEMBER * (count + 1)):
            if len(drawn) == count:
                return list(drawn)
            if (member := members.sample(call.random)) is not None:
                drawn[member] = None
    names = members.names()
    return call.random.sample(names, min(count, len(names)))
