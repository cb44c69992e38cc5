"""Sets: ``cache.set_of("tags")``.

An add wins over a concurrent remove. Union, intersection and difference are computed in the client, because the keys
live on different nodes.
"""

from collections.abc import Iterable
from typing import Any, Unpack

from dynacache.client.bindings import ModeT
from dynacache.client.calls import Call
from dynacache.client.encoding.members import Member, decode_member, encode_member
from dynacache.client.encoding.values import Key, listed
from dynacache.client.handles.base import Handle, Reading, Writing, operation, results_of, returned, several
from dynacache.client.steps import Steps

_number = returned()
_first = returned(lambda result, _: bool(result[0]))
_present = returned(lambda result, members: {each for each, there in zip(members, result, strict=True) if there})
_set = returned(lambda result, _: set(map(decode_member, result)))
_list = returned(lambda result, _: list(map(decode_member, result)))
_one = returned(lambda result, default: decode_member(result[0]) if result else default)


class SetOf(Handle[ModeT]):
    """A set of members, stored at one key.

    A member is a str, bytes, number, None, or a tuple of these. As in Python, 1, 1.0 and True are the same member.
    """

    __slots__ = ()
    type_name = "set"

    @operation
    def add(self, *members: Member, **options: Unpack[Writing]) -> Call[int]:
        """Add members and return how many are new.

        An add wins over a concurrent `remove`. O(1) per member; at most 8,192 per call.
        """
        return self._call("add", [list(map(encode_member, members))], _number, **options)

    @operation
    def remove(self, *members: Member, **options: Unpack[Reading]) -> Call[int]:
        """Remove members and return how many existed. A concurrent add survives. O(1) per member."""
        return self._call("remove", [list(map(encode_member, members))], _number, **options)

    @operation
    def contains(self, member: Member, **options: Unpack[Reading]) -> Call[bool]:
        """Return whether a member is in the set. O(1)."""
        return self._call("contains", [[encode_member(member)]], _first, **options)

    @operation
    def contains_many(self, members: Iterable[Member], **options: Unpack[Reading]) -> Call[set[Any]]:
        """Return the given members that are in the set. O(1) per member."""
        wanted = listed("members", members)
        return self._call("contains", [list(map(encode_member, wanted))], _present, wanted, **options)

    @operation
    def members(self, **options: Unpack[Reading]) -> Call[set[Any]]:
        """Return all members. O(n), in one reply."""
        return self._call("members", [], _set, **options)

    @operation
    def size(self, **options: Unpack[Reading]) -> Call[int]:
        """Return the number of members. O(1)."""
        return self._call("size", [], _number, **options)

    @operation
    def random(self, count: int = 1, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Return up to ``count`` distinct random members. O(count)."""
        return self._call("random", [count], _list, **options)

    @operation
    def pop(self, default: Any = None, **options: Unpack[Reading]) -> Call[Any]:
        """Remove and return a random member.

        Returns ``default`` if the set is empty. During a node failure or network partition, two callers may get the
        same member. O(1).
        """
        return self._call("pop", [1], _one, default, **options)

    @operation
    def pop_many(self, count: int, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Remove and return up to ``count`` random members. Otherwise like `pop`."""
        return self._call("pop", [count], _list, **options)

    @several
    def union(self, *others: Key, **options: Unpack[Reading]) -> Steps[set[Any]]:
        """Return the union of this set and the sets at other keys.

        Each set is read separately, so this is not a snapshot. O(total size).
        """
        sets: list[set[Any]] = yield from self._all(others, options)
        return sets[0].union(*sets[1:])

    @several
    def intersection(self, *others: Key, **options: Unpack[Reading]) -> Steps[set[Any]]:
        """Return the members that are in this set and in all the others. Not a snapshot; see `union`."""
        sets: list[set[Any]] = yield from self._all(others, options)
        return sets[0].intersection(*sets[1:])

    @several
    def difference(self, *others: Key, **options: Unpack[Reading]) -> Steps[set[Any]]:
        """Return the members that are in this set and in none of the others. Not a snapshot; see `union`."""
        sets: list[set[Any]] = yield from self._all(others, options)
        return sets[0].difference(*sets[1:])

    def _all(self, others: tuple[Key, ...], options: Reading) -> Steps[list[Any]]:
        return results_of([self._call("members", [], _set, key=key, **options) for key in (self.key, *others)])
