"""The contract of the collection types: what an operation sees of its members, and what it gives back.

What: a collection is a key whose value has *members*, each a byte string with one *cell*, or several where writers were
concurrent. An operation is a pure function that looks at the visible members and returns a result and the changes that
it wants; whoever calls it mints the dots, stores the changes and ships them, and nothing but them.

Invariants: an operation changes nothing itself and raises before it returns any change. It depends on the members, its
arguments and its ``Call`` alone. What it returns to a client is made of bytes, numbers, bools, None, lists and maps.

Why cells and not values: a type resolves concurrent cells when it reads them, never while they are merged, so that
replicas agree in whatever order they merged; a write replaces the cells it saw, so that one is left. After
Almeida et al., "Delta State Replicated Data Types" (arXiv 1603.01529), and riak_dt's maps and sets.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple, Protocol, TypeVar, cast

import attrs
from sortedcontainers import SortedList

from dynacache.datatypes.elements import Elements
from dynacache.versioning.actors import Actor, Dot
from dynacache.versioning.cells import Cells, cell_head, cell_payload, listed

__all__ = [
    "Call",
    "Change",
    "Index",
    "MemberCell",
    "Members",
    "NotYet",
    "Operate",
    "Order",
    "Ordered",
    "Outcome",
    "cells_of",
]

ViewT = TypeVar("ViewT")

_SORTED_ANEW: Final = 2
"""If one place in so many changes, all are sorted again: that costs about half as much for each of them."""


class MemberCell(NamedTuple):
    """One write of a member that no later one has replaced. Cells order by (time, dot): the newest wins."""

    time: int
    """Hybrid timestamp."""
    dot: Dot
    payload: bytes


def cells_of(cells: Cells | None) -> list[MemberCell]:
    """Return a member's cells as operations see them, newest first."""
    if type(cells) is bytes:
        time, dot = cell_head(cells)
        return [MemberCell(time, dot, cell_payload(cells))]
    return sorted([MemberCell(*cell_head(cell), cell_payload(cell)) for cell in listed(cells)], reverse=True)


class NotYet(Exception):
    """A view of many members is being made, which takes several turns: carry the operation out again in the next."""


class Index(Protocol[ViewT]):
    """A *view* of all members that is kept from one call to the next. It is given members with their packed cells."""

    def made(self, members: Mapping[bytes, Cells]) -> ViewT:
        """Return the view of some members."""
        ...

    def changed(self, view: ViewT, gone: Mapping[bytes, Cells], come: Mapping[bytes, Cells]) -> ViewT:
        """Return a view, which may be changed in place, without some members and with others; one that has other cells
        now is among both."""
        ...


@attrs.frozen(eq=False)
class Order:
    """A way to sort members: the index whose view is ``Ordered``.

    ``key`` gives a member's place from its name and cells, None for one that has none; places are distinct and
    comparable. ``plain`` gives the same from the name and the payload of an only cell, which nearly all have: to sort a
    hundred thousand takes a third of the time then.
    """

    name: str
    key: Callable[[bytes, Sequence[MemberCell]], Any]
    plain: Callable[[bytes, bytes], Any] | None = None

    def made(self, members: Mapping[bytes, Cells]) -> "Ordered":
        """Return the places of some members."""
        ordered: Ordered = SortedList(self.places(members))
        return ordered

    def changed(self, view: Any, gone: Mapping[bytes, Cells], come: Mapping[bytes, Cells]) -> "Ordered":
        """Return the places after a change."""
        leaving, joining = self.places(gone), self.places(come)
        if (len(leaving) + len(joining)) * _SORTED_ANEW > len(view):
            left = set(leaving)
            ordered: Ordered = SortedList([place for place in view if place not in left] + sorted(joining))
            return ordered
        for place in leaving:
            view.remove(place)
        view.update(joining)
        return cast(Ordered, view)

    def places(self, members: Mapping[bytes, Cells]) -> list[Any]:
        """Return the places of some members, in no order."""
        key, plain = self.key, self.plain
        if plain is None:
            places = [key(member, cells_of(cells)) for member, cells in members.items()]
        else:
            places = [
                plain(member, cell_payload(cells)) if type(cells) is bytes else key(member, cells_of(cells))
                for member, cells in members.items()
            ]
        return [place for place in places if place is not None]


class Ordered(Protocol):
    """Places in ascending order, as in a ``sortedcontainers.SortedList``: O(log n) a call, O(log n + k) a slice."""

    def __len__(self) -> int: ...
    def __getitem__(self, index: Any) -> Any: ...
    def bisect_left(self, value: Any) -> int: ...
    def bisect_right(self, value: Any) -> int: ...


class Members(Protocol):
    """The visible members of a collection at one moment; empty where there is no such key."""

    def __len__(self) -> int:
        """Return how many there are, in constant time."""
        ...

    def cells(self, member: bytes) -> Sequence[MemberCell]:
        """Return a member's cells, newest first; empty if it is not there."""
        ...

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, Cells], Any]:
        """Return members with their packed cells, those that are found together, until there are ``enough``; and where
        the next ones begin, None if these were the last. The first ones begin at None. To take all of them so is the
        quickest way to all values."""
        ...

    def present(self, members: Iterable[bytes]) -> list[bytes]:
        """Return those of some members that are there."""
        ...

    def items(self) -> Iterable[tuple[bytes, Sequence[MemberCell]]]:
        """Return every member with its cells, newest first, in no order that means anything."""
        ...

    def names(self) -> list[bytes]:
        """Return every member: cheaper than ``items``."""
        ...

    def sample(self, generator: Random) -> bytes | None:
        """Return a member drawn at random, nearly uniformly, in constant time; None where a draw finds none."""
        ...

    def kept(self, index: Index[ViewT]) -> ViewT:
        """Return what an index makes of all members. It is kept up to date from one call to the next; only the first
        costs O(n). Raises ``NotYet`` until it is made."""
        ...

    def ordered(self, order: Order) -> Ordered:
        """Return all places in an order. It is kept up to date from one call to the next; only the first costs O(n)."""
        ...

    def elements(self) -> Elements:
        """Return the members of a list in its order."""
        ...


@attrs.define(unsafe_hash=True)
class Call:
    """The circumstances of one call: what an operation may know beside the members and its arguments."""

    time: int
    """Hybrid timestamp of the call, unique on this node; the cells that it writes bear it."""
    now_ms: int
    incarnation: int
    """Of this process: with ``time`` it makes a number that no other call on any node has."""
    actor: Actor | None
    """Whose dots this node's cells in this collection have, None if it has written none. An increment replaces the cell
    of this actor alone, which holds the sum of what was added through it."""
    random: Random


class Change(NamedTuple):
    """A member's new cell, or None for one less, and the dots of the cells that it replaces; None there removes a
    member with all the cells that it has. ``takes_over``: what these cells had is in the new one as well."""

    member: bytes
    payload: bytes | None
    replaces: tuple[Dot, ...] | None
    takes_over: bool = False


class Outcome(NamedTuple):
    """What a client is told, and what changes: nothing, for an operation that only reads.

    ``rest`` is what is left to do in other turns, with the same arguments, of an operation that would take too long in
    one. Each part returns a number, and the client is told their sum.
    """

    result: Any
    changes: Sequence[Change] = ()
    rest: "Operate | None" = None


Operate = Callable[[Members, Sequence[Any], Call], Outcome]
"""An operation: (members, checked arguments, call). Raises errors of the tree."""
