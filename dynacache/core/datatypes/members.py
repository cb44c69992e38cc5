"""The interface of collection operations.

A collection has members, each with one cell, or several after concurrent writes. An operation is a pure function of the
visible members, its arguments and its ``Call``. It returns a result and a list of changes, which the caller stores and
replicates. A result consists of bytes, numbers, bools, None, lists and maps. A long list is an unpacked ``Listing``.

A type resolves concurrent cells on reading, never in a merge, so replicas agree in any merge order. See Almeida et al.,
"Delta State Replicated Data Types" (arXiv 1603.01529), and riak_dt's maps and sets.

A change replaces only the cells that it saw, so a concurrent write survives (add wins). An operation may replace each
cell only once, because a second change could not name the dot of the first.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple, Protocol, TypeVar, cast

import attrs
from sortedcontainers import SortedList

from dynacache.common.datatypes.listings import TURN_PARTS, Listing
from dynacache.common.versioning.actors import Actor, Dot
from dynacache.core.datatypes.elements import Elements
from dynacache.core.versioning.collections.cells import Cells, cell_head, cell_payload, listed

ViewT = TypeVar("ViewT")

_RESORT_RATIO: Final = 2
"""If more than one in this many sort keys changes, sorting them all again is cheaper."""


class MemberCell(NamedTuple):
    """A live write of a member. Cells are ordered by (time, dot), and the newest wins."""

    time: int
    """Hybrid timestamp."""
    dot: Dot
    payload: bytes


def cells_of(cells: Cells | None) -> list[MemberCell]:
    """Decode a member's cells, newest first."""
    if type(cells) is bytes:
        time, dot = cell_head(cells)
        return [MemberCell(time, dot, cell_payload(cells))]
    return sorted([MemberCell(*cell_head(cell), cell_payload(cell)) for cell in listed(cells)], reverse=True)


class NotYet(Exception):
    """An index is still being built. Retry the operation in the next turn."""


class Index(Protocol[ViewT]):
    """Builds and updates a view of all members, which is cached between calls. It receives packed cells."""

    def build(self, members: Mapping[bytes, Cells]) -> ViewT:
        """Build the view of some members."""
        ...

    def changed(self, view: ViewT, gone: Mapping[bytes, Cells], added: Mapping[bytes, Cells]) -> ViewT:
        """Update a view, possibly in place. A changed member is in both ``gone`` and ``added``."""
        ...

    def containers(self, view: ViewT) -> Iterable[object]:
        """Return the mutable objects of a view, to be hidden from the garbage collector."""
        ...


@attrs.frozen(eq=False)
class Order:
    """An ``Index`` that sorts members.

    ``key`` returns a member's distinct sort key from its name and cells, or None to omit it. ``plain`` does the same
    from the payload of a single cell, which is the usual case and three times as fast.
    """

    name: str
    key: Callable[[bytes, Sequence[MemberCell]], Any]
    plain: Callable[[bytes, bytes], Any] | None = None

    def build(self, members: Mapping[bytes, Cells]) -> "Ordered":
        ordered: Ordered = SortedList(self.places(members))
        return ordered

    def changed(self, view: Any, gone: Mapping[bytes, Cells], added: Mapping[bytes, Cells]) -> "Ordered":
        leaving = self.places(gone)
        joining = self.places(added)
        if (len(leaving) + len(joining)) * _RESORT_RATIO > len(view):
            left = set(leaving)
            ordered: Ordered = SortedList([place for place in view if place not in left] + sorted(joining))
            return ordered
        for place in leaving:
            view.remove(place)
        view.update(joining)
        return cast(Ordered, view)

    def containers(self, view: Any) -> Iterable[object]:
        fields = vars(view)
        return view, fields, *fields.values(), *fields.get("_lists", ())

    def places(self, members: Mapping[bytes, Cells]) -> list[Any]:
        """Return the sort keys of some members, unsorted."""
        key = self.key
        plain = self.plain
        if plain is None:
            places = [key(member, cells_of(cells)) for member, cells in members.items()]
        else:
            places = [
                plain(member, cell_payload(cells)) if type(cells) is bytes else key(member, cells_of(cells))
                for member, cells in members.items()
            ]
        return [place for place in places if place is not None]


class Ordered(Protocol):
    """Sort keys in ascending order, as in a ``SortedList``: O(log n) per call, O(log n + k) per slice."""

    def __len__(self) -> int: ...
    def __getitem__(self, index: Any) -> Any: ...
    def bisect_left(self, value: Any) -> int: ...
    def bisect_right(self, value: Any) -> int: ...


class Members(Protocol):
    """A snapshot of a collection's visible members. It is empty for a missing key."""

    def __len__(self) -> int: ...

    def cells(self, member: bytes) -> Sequence[MemberCell]:
        """Return a member's cells, newest first. A missing member has none."""
        ...

    def dots_of(self, member: bytes) -> tuple[Dot, ...]:
        """Return the dots of a member's cells."""
        ...

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, Cells], Any]:
        """Return whole pages of members, with packed cells, until there are ``enough``, and a cursor for the rest.

        The cursor is None at the start and after the last page. This is the fastest way to read all values.
        """
        ...

    def scan(self, cursor: int, count: int) -> tuple[dict[bytes, Cells], int]:
        """Return about ``count`` members from a cursor on, with packed cells, and the next cursor, or 0 at the end.

        A cursor is an address, and members never change theirs. A scan from 0 therefore meets every member at most
        once, and misses none that exists throughout, even if each call goes to another replica. Not for lists.
        """
        ...

    def part_count(self) -> int:
        """Return how many members make one part of a long result."""
        ...

    def present(self, members: Iterable[bytes]) -> list[bytes]:
        """Return those of ``members`` that exist."""
        ...

    def items(self) -> Iterable[tuple[bytes, Sequence[MemberCell]]]:
        """Return every member with its cells, in no particular order."""
        ...

    def names(self) -> list[bytes]:
        """Return every member. This is cheaper than ``items``."""
        ...

    def sample(self, generator: Random) -> bytes | None:
        """Draw a member uniformly, in constant time. Returns None if it has another type."""
        ...

    def kept(self, index: Index[ViewT]) -> ViewT:
        """Return an index's cached view. Only the first call costs O(n). Raises ``NotYet`` while it is being built."""
        ...

    def ordered(self, order: Order) -> Ordered:
        """Like ``kept``, for a sort order."""
        ...

    def elements(self) -> Elements:
        """Return the elements of a list."""
        ...


@attrs.define(unsafe_hash=True)
class Call:
    """What an operation may use besides the members and its arguments."""

    time: int
    """The hybrid timestamp of the call and of the cells it writes. It is unique on this node."""
    now_ms: int
    incarnation: int
    """Identifies this process. With ``time``, it makes the call unique in the cluster."""
    actor: Actor | None
    """The actor of this node's cells in this collection, if any. An increment replaces only this actor's subtotal."""
    random: Random


class MemberChange(NamedTuple):
    """A member's new payload (None adds no cell), and the dots of the cells it replaces.

    A ``replaces`` of None removes the member with all its cells. ``is_cumulative`` means that the payload builds on the
    replaced cells, and ``is_subtotal`` that these are its actor's own increments, newest first. ``is_mask`` means that
    it only hides content of other cells.
    """

    member: bytes
    payload: bytes | None
    replaces: tuple[Dot, ...] | None
    is_cumulative: bool = False
    is_subtotal: bool = False
    is_mask: bool = False


class Outcome(NamedTuple):
    """An operation's result and changes.

    ``rest`` continues a long operation in a later turn, with the same arguments. Each part returns a number, and the
    client receives their sum. ``only`` names the members that stay, in place of a change for each of the others. What
    stays is then replicated whole, so it must be little.
    """

    result: Any
    changes: Sequence[MemberChange] = ()
    rest: "Operate | None" = None
    only: Sequence[bytes] | None = None


Operate = Callable[[Members, Sequence[Any], Call], Outcome]
"""An operation: (members, checked arguments, call). It may raise a DynacacheError."""


def is_long(members: Members) -> bool:
    """Return whether a result with all members must be a `Listing`."""
    return len(members) > TURN_PARTS * members.part_count()


def parts_of(members: Members) -> Iterator[dict[bytes, Cells]]:
    """Yield all members with their packed cells, a part at a time."""
    found, cursor = members.part(None, members.part_count())
    yield found
    while cursor is not None:
        found, cursor = members.part(cursor, members.part_count())
        yield found


def in_parts(members: Members, chosen: Sequence[Any], convert: Callable[[Any], list[Any]]) -> list[Any] | Listing:
    """Return the result for some members. ``convert`` makes it from any slice of ``chosen``."""
    step = members.part_count()
    if len(chosen) <= TURN_PARTS * step:
        return convert(chosen)
    return Listing(map(convert, [chosen[at : at + step] for at in range(0, len(chosen), step)]))


def replaced(members: Members, member: bytes, payload: bytes) -> MemberChange:
    """Return the change that overwrites or adds a member."""
    return MemberChange(member, payload, members.dots_of(member))


def extended(members: Members, member: bytes, payload: bytes) -> MemberChange:
    """Return the change that builds on a member's content. ``payload`` includes that content."""
    return replaced(members, member, payload)._replace(is_cumulative=True)


def removed(members: Members, names: Iterable[bytes]) -> list[MemberChange]:
    """Return the changes that remove those of ``names`` that exist. The names must be distinct."""
    return [MemberChange(name, None, None) for name in members.present(names)]
