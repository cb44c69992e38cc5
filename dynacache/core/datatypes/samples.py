"""Draws distinct members of a set, hash or sorted set at random. Each draw decodes one page."""

from collections.abc import Callable, Iterator
from itertools import islice
from random import Random
from typing import Any, Final

from dynacache.common.datatypes.listings import TURN_PARTS, Listing
from dynacache.core.datatypes.members import Members

_DRAWS_PER_MEMBER: Final = 16
"""Draws per requested member before listing all instead. Draws can hit members of another type."""

_PART_COUNT: Final = 128
"""The members that are drawn for one part of a long result."""


def draw(members: Members, count: int, generator: Random) -> Iterator[bytes]:
    """Yield up to ``count`` members in random order: one by one, unless at least half of all are requested."""
    drawn: set[bytes] = set()
    if 2 * count < len(members):
        for _ in range(_DRAWS_PER_MEMBER * (count + 1)):
            if len(drawn) == count:
                return
            member = members.sample(generator)
            if member is not None and member not in drawn:
                drawn.add(member)
                yield member
    names = members.names()
    if drawn:
        names = [name for name in names if name not in drawn]
    yield from generator.sample(names, min(count - len(drawn), len(names)))


def sampled(
    members: Members, count: int, generator: Random, convert: Callable[[list[bytes]], list[Any]]
) -> list[Any] | Listing:
    """Return the result for up to ``count`` random members. ``convert`` makes it from any part of them."""
    names = draw(members, count, generator)
    step = min(members.part_count(), _PART_COUNT)
    if min(count, len(members)) <= TURN_PARTS * step:
        return convert(list(names))
    return Listing(map(convert, iter(lambda: list(islice(names, step)), [])))
