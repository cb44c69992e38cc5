"""Collections in records: operations see members, records get what they changed.

What: ``inspect`` carries out an operation that reads, ``perform`` one that may write: it takes a key's record apart,
hands the operation its visible members, and mints what the operation returns (``versioning.collection_writes``).

Invariants: a key is of one type for its readers: that of the newest version that is visible. An operation of another
type raises WrongType before anything is done. Where concurrent writers gave a key two types, both are kept until the
next write, which replaces what it does not see as a member; until then the others count as siblings. Whatever a peer
has put into a member, errors of the tree alone are raised: nobody else would catch them in a turn that only goes on.

Why members bear the code of their type as their first byte: two sides of a partition may make a set and a hash of one
key, and neither may find the other's members.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from functools import reduce
from random import Random
from typing import Any, Final

import attrs

from dynacache.datatypes.elements import Elements
from dynacache.datatypes.members import Call, Index, MemberCell, Operate, Outcome, cells_of
from dynacache.datatypes.operations import BITMAP, HASH, HYPERLOGLOG, LIST, SET, SORTED_SET
from dynacache.datatypes.orders import Orders
from dynacache.errors import InvalidRequest, WrongType
from dynacache.versioning import kernel
from dynacache.versioning.actors import ActorIssuer
from dynacache.versioning.attachments import attach_life, join_tags, packed_tags, sliding_ms_of, united
from dynacache.versioning.cells import Cells
from dynacache.versioning.collected import Collection, opened
from dynacache.versioning.collecting import expire, without_hidden
from dynacache.versioning.collection_writes import (
    Edit,
    Shape,
    begun_tags,
    may_lack_members,
    member_actor,
    resumed,
    write,
)
from dynacache.versioning.kernel import COLLECTION, EMPTY, SLIDING, TAGGED, UNEVEN, Resolution, State
from dynacache.versioning.layout import HEADER, OWN_BASE
from dynacache.versioning.pages import NO_PAGES, Pages, pages_of, unpack_page

__all__ = ["Held", "Performed", "Terms", "inspect", "perform", "type_code_of"]

_NOTHING = Collection(EMPTY)
_SHOWN: Final = {
    SET: "a set",
    HASH: "a hash",
    SORTED_SET: "a sorted set",
    LIST: "a list",
    BITMAP: "a bitmap",
    HYPERLOGLOG: "a HyperLogLog",
}
"""How errors call what a key holds, by the code of its type."""


@attrs.define(eq=False)
class Held:
    """The members that a record shows of one type (``members.Members``)."""

    key: bytes
    type_code: bytes
    pages: Pages
    orders: Orders
    is_mixed: bool = False
    """Members of another type stand among them."""
    _unpacked: dict[int, dict[bytes, Cells]] = attrs.field(factory=dict, init=False)
    """Pages that were looked into, by their places: who asks for many members meets each page some fifty times."""

    def __len__(self) -> int:
        return len(self.names()) if self.is_mixed else self.pages.count

    def cells(self, member: bytes) -> Sequence[MemberCell]:
        """Return a member's cells, newest first."""
        found = self._find(member)
        return () if found is None else cells_of(found)

    def _find(self, member: bytes) -> Cells | None:
        name = self.type_code + member
        place = self.pages.place_of(name)
        found = self._unpacked.get(place)
        if found is None:
            page = self.pages.pages[place]
            if name not in page:
                return None
            found = self._unpacked[place] = unpack_page(page)
        return found.get(name)

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, Cells], Any]:
        """Return the members of some pages from one on, which begins at an address, and where the next one begins."""
        starts, pages, code = self.pages.starts, self.pages.pages, self.type_code
        place = 0 if start is None else bisect_right(starts, start) - 1
        found: dict[bytes, Cells] = {}
        while place < len(pages) and len(found) < enough:
            members = unpack_page(pages[place])
            found.update({name[1:]: cells for name, cells in members.items() if name.startswith(code)})
            place += 1
        return found, starts[place] if place < len(pages) else None

    def present(self, members: Iterable[bytes]) -> list[bytes]:
        """Return those of some members that are there."""
        return [member for member in members if self._find(member) is not None]

    def items(self) -> Iterable[tuple[bytes, Sequence[MemberCell]]]:
        """Yield every member with its cells."""
        for member, cells in self.pages.items():
            if member.startswith(self.type_code):
                yield member[1:], cells_of(cells)

    def names(self) -> list[bytes]:
        """Return every member."""
        code = self.type_code
        return [member[1:] for page in self.pages.pages for member in unpack_page(page) if member.startswith(code)]

    def sample(self, generator: Random) -> bytes | None:
        """Return a member of a page drawn at random, None if that has none of this type."""
        pages, draw = self.pages.pages, generator.random
        members = [name for name in unpack_page(pages[int(draw() * len(pages))]) if name.startswith(self.type_code)]
        return members[int(draw() * len(members))][1:] if members else None

    def kept(self, index: Index[Any]) -> Any:
        """Return what an index makes of all members."""
        return self.orders.of(self.key, index, self.pages, self.type_code)

    ordered = kept

    def elements(self) -> Elements:
        """Return the elements of a list."""
        if not self.is_mixed:
            return Elements(self.pages)
        own = {name: cells for name, cells in self.pages.items() if name.startswith(self.type_code)}
        return Elements(pages_of(own))


@attrs.define(unsafe_hash=True)
class Terms:
    """What a request says of the collection as a whole.

    ``expire_ms``: its expiry, 0 for never, None to leave it; ``first_expire_ms`` where the request begins it.
    ``life_ms``: the time to live that reads renew, if the request names a life, 0 for a fixed one. ``tags``: empty to
    leave them.
    """

    expire_ms: int | None = None
    first_expire_ms: int = 0
    life_ms: int = 0
    tags: tuple[bytes, ...] = ()


@attrs.define(unsafe_hash=True)
class Performed:
    """What became of an operation: ``local`` to keep and ``replica`` to send, both None where nothing changed."""

    result: Any
    local: bytes | None = None
    replica: bytes | None = None
    rest: Operate | None = None


def type_code_of(state: State, seen: Resolution) -> int:
    """Return the code of the type that a reader sees, 0 where it sees no collection."""
    if seen.winner is None or state.dots[seen.winner].kind != COLLECTION:
        return 0
    return state.dots[seen.winner].payload[-1]


def inspect(
    record: bytes | None,
    key: bytes,
    type_code: int,
    operate: Operate,
    arguments: Sequence[Any],
    call: Call,
    orders: Orders,
) -> Any:
    """Return what a reading operation finds in a record at ``call.now_ms``. Raises WrongType."""
    _, members = _visible(record, key, type_code, call.now_ms, orders)
    outcome = _carried_out(operate, members, arguments, call)
    assert not outcome.changes, "an operation that reads changes nothing"
    return outcome.result


def perform(
    record: bytes | None,
    key: bytes,
    type_code: int,
    operate: Operate,
    arguments: Sequence[Any],
    *,
    issuer: ActorIssuer,
    time: int,
    now_ms: int,
    terms: Terms,
    random: Random,
    orders: Orders,
    history_unknown: bool = False,
    unasked: bool = False,
) -> Performed:
    """Carry out an operation on what a coordinator holds; the last two as in ``write``.

    Raises what the operation raises, and WrongType; then nothing has changed.
    """
    collection, members = _visible(record, key, type_code, now_ms, orders)
    is_own = record is not None and record[0] & OWN_BASE != 0
    if record is not None:
        collection = resumed(collection, record[0])
    call = Call(time, now_ms, issuer.incarnation, member_actor(collection, is_own, issuer), random)
    outcome = _carried_out(operate, members, arguments, call)
    is_empty = not len(members)
    if not outcome.changes and (is_empty or (terms.expire_ms is None and not terms.tags)):
        return Performed(outcome.result, rest=outcome.rest)
    code = members.type_code
    gone = [code + member for member, _, replaces, _ in outcome.changes if replaces is None]
    edits = [
        Edit(code + member, payload, replaces, takes_over)
        for member, payload, replaces, takes_over in outcome.changes
        if replaces is not None
    ]
    if members.is_mixed:
        edits += _removals(members)
    begins = is_empty
    if is_empty and may_lack_members(collection, is_own, issuer, unasked):
        begins = not _goes_on(collection.state, type_code)
    shape = _shape(collection.state, type_code, terms, begins)
    local, replica = write(collection, is_own, issuer, time, now_ms, shape, edits, history_unknown, unasked, gone)
    return Performed(outcome.result, local, replica, outcome.rest)


def _carried_out(operate: Operate, members: Held, arguments: Sequence[Any], call: Call) -> Outcome:
    try:
        return operate(members, arguments, call)
    except (LookupError, TypeError, ValueError, ArithmeticError) as error:
        raise InvalidRequest(f"the collection has a member that cannot be read: {error}") from error


def _visible(record: bytes | None, key: bytes, type_code: int, now_ms: int, orders: Orders) -> tuple[Collection, Held]:
    """Return what is left of a record at a time, and the members of a type in it. Raises WrongType."""
    if record is None:
        return _NOTHING, Held(key, bytes((type_code,)), NO_PAGES, orders)
    collection = opened(record)
    if 0 < HEADER.unpack_from(record)[6] <= now_ms:
        collection = expire(collection, now_ms)
    state, code = collection.state, bytes((type_code,))
    if len(state.dots) == 1:
        (version,) = state.dots.values()
        if version.kind == COLLECTION and version.payload[-1] == type_code:
            return collection, Held(key, code, collection.pages, orders)
    seen = kernel.resolve(state.dots, None)
    if seen.winner is None:
        return collection, Held(key, code, NO_PAGES, orders)
    found = type_code_of(state, seen)
    if found != type_code and (not found or collection.pages.count):
        raise WrongType(f"the key holds {_SHOWN.get(found, 'a plain value')}, not {_SHOWN[type_code]}")
    types = {version.payload[-1] for version in state.dots.values() if version.kind == COLLECTION}
    return collection, Held(key, code, without_hidden(collection).pages, orders, len(types) > 1)


def _goes_on(state: State, type_code: int) -> bool:
    """Tell whether a collection has not ended, though it is empty here. Members that were missed will come under its
    next version, which must therefore keep life, tags and type. Raises WrongType for another type."""
    found = type_code_of(state, kernel.resolve(state.dots, None))
    if found and found != type_code:
        raise WrongType(
            f"the key holds {_SHOWN.get(found, 'a collection')}, not {_SHOWN[type_code]};"
            " it is empty on this node but may have members on other replicas, so delete it first"
        )
    return found != 0


def _removals(members: Held) -> list[Edit]:
    """Return the edits that take out members of other types: a write replaces what it saw."""
    foreign = [(name, cells) for name, cells in members.pages.items() if not name.startswith(members.type_code)]
    return [Edit(name, None, tuple(cell.dot for cell in cells_of(cells))) for name, cells in foreign]


def _shape(state: State, type_code: int, terms: Terms, begins: bool) -> Shape:
    """Return type, life and tags for a new version: those that the visible writes of the collection have, and the life
    and tags that the request names. What it writes has these tags, or else those that the collection was begun with."""
    versions = list(state.dots.values())
    if len(versions) == 1 and not (begins or terms.tags or terms.life_ms):
        last = versions[0]
        if last.kind == COLLECTION and not last.flags & (TAGGED | SLIDING | UNEVEN):  # only the expiry can change
            kept_ms = last.expire_ms if terms.expire_ms is None else terms.expire_ms
            return Shape(0, kept_ms, last.created_ms, bytes((type_code,)))
    if len(versions) != 1 or versions[0].kind != COLLECTION:
        versions = [state.dots[dot] for dot in kernel.resolve(state.dots, None).collections]
    versions = [] if begins else versions
    expire_ms, life_ms, created_ms = terms.first_expire_ms if begins else terms.expire_ms, terms.life_ms, 0
    if versions:
        created_ms = min(version.created_ms for version in versions)
        if expire_ms is None:
            expire_ms = reduce(kernel.longest, [version.expire_ms for version in versions])
            life_ms = sliding_ms_of(versions[0].flags, versions[0].payload)
    held = [packed_tags(version.flags, version.payload) for version in versions]
    named = join_tags(terms.tags) if terms.tags else b""
    begun = united(map(begun_tags, versions)) if versions else named
    written = named or begun
    tags = united([*held, written])
    flags, payload = TAGGED if tags else 0, tags
    if len({tags, written, *held}) > 1 or any(version.flags & UNEVEN for version in versions):
        flags, payload = flags | UNEVEN, tags + begun
    payload += bytes((type_code,))
    if life_ms and expire_ms:
        flags, payload = attach_life(flags | SLIDING, payload, life_ms)
    return Shape(flags, expire_ms or 0, created_ms, payload, written)
