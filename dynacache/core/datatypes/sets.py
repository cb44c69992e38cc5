"""The add-wins set, after Bieniusa et al. (arXiv 1210.3368) and riak_dt's ORSWOT.

A member exists while it has a cell, whose payload is empty. An add always writes a new cell, which a concurrent remove
has not seen. The record's clock remembers removals, so members need no tombstones.
"""

from collections.abc import Sequence
from typing import Any

from dynacache.common.datatypes.listings import Listing
from dynacache.core.datatypes.members import Call, Members, Outcome, is_long, parts_of, removed, replaced
from dynacache.core.datatypes.samples import draw, sampled


def add(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add members, and return how many are new."""
    changes = [replaced(members, member, b"") for member in dict.fromkeys(arguments[0])]
    return Outcome(sum(not change.replaces for change in changes), changes)


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove members, and return how many existed."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def take(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove a member, unless it has another `version` than a given one. Return how many were removed."""
    member, expected = arguments
    changes = removed(members, [member]) if expected in (None, _version(members, member)) else []
    return Outcome(len(changes), changes)


def version(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return bytes that change whenever a member is added."""
    return Outcome(_version(members, arguments[0]))


def _version(members: Members, member: bytes) -> bytes:
    return repr(sorted(members.dots_of(member))).encode()


def contains(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return whether each member exists."""
    return Outcome([bool(members.cells(member)) for member in arguments[0]])


def list_members(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all members, in no order."""
    return Outcome(Listing(map(list, parts_of(members))) if is_long(members) else members.names())


def members_or_size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all members if there are at most `count`, and otherwise their number."""
    (count,) = arguments
    return list_members(members, (), call) if len(members) <= count else Outcome(len(members))


def scan(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the next cursor, or 0 at the end, followed by about `count` members."""
    count, cursor = arguments
    found, cursor = members.scan(cursor, count)
    return Outcome([cursor, *found])


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of members."""
    return Outcome(len(members))


def random(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` distinct members, drawn at random."""
    return Outcome(sampled(members, arguments[0], call.random, list))


def pop(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` members, drawn at random, and return them."""
    drawn = list(draw(members, arguments[0], call.random))
    return Outcome(drawn, removed(members, drawn))
