"""Hashes: ``cache.hash("cart:7")``.

What: the methods of `Hash`. Fields are members as those of sets, values whatever `set` takes.

Invariants: writers of different fields never disturb each other; of two that set one field at the same time the later
by the cluster's clock wins, everywhere; concurrent increments all count.

Why values are not compressed, though their namespace may say so for whole values: a field is small, or better a key of
its own.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Unpack

from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, ModeT, Reading, Writing, operation, returned
from dynacache.client.members import Member, decode_member, encode_member
from dynacache.client.results import Decode
from dynacache.client.values import listed

__all__ = ["Hash"]


def _values(decode: Decode, result: Any, _: Any) -> list[Any]:
    return [decode(flags, payload) for flags, payload in zip(result[::2], result[1::2], strict=True)]


def _value_of(decode: Decode, result: Any, default: Any) -> Any:
    flags, payload = result
    return default if flags is None else decode(flags, payload)


def _found(decode: Decode, result: Any, fields: list[Member]) -> dict[Any, Any]:
    told = zip(fields, result[::2], result[1::2], strict=True)
    return {field: decode(flags, payload) for field, flags, payload in told if flags is not None}


def _everything(decode: Decode, result: Any, _: Any) -> dict[Any, Any]:
    told = zip(result[::3], result[1::3], result[2::3], strict=True)
    return {decode_member(field): decode(flags, payload) for field, flags, payload in told}


_plain = returned()
_is_one = returned(lambda result, _: result == 1)
_first = returned(lambda result, _: bool(result[0]))
_fields = returned(lambda result, _: list(map(decode_member, result)))


class Hash(Handle[ModeT]):
    """Fields with values under one key. Fields are text, bytes, numbers, None, and tuples of these; values are those of
    `set`, up to 1 MiB each, and are never compressed."""

    __slots__ = ()
    type_name = "hash"

    @operation
    def set(self, field: Member, value: Any, **options: Unpack[Writing]) -> Call[bool]:
        """Set a field; return whether it is new. Of concurrent values the latest wins. O(1)."""
        return self._call("set", [[encode_member(field), *self._codec.encode(value)]], _is_one, **options)

    @operation
    def set_many(self, values: Mapping[Any, Any], **options: Unpack[Writing]) -> Call[int]:
        """Set fields, all in one change of the hash; return how many are new. At most 8,192 a call."""
        entries = [
            part for field, value in values.items() for part in (encode_member(field), *self._codec.encode(value))
        ]
        return self._call("set", [entries], _plain, **options)

    @operation
    def set_if_absent(self, field: Member, value: Any, **options: Unpack[Writing]) -> Call[bool]:
        """Set a field unless it is there; return whether it was set. Two callers at different coordinators may both be
        told so; the later value wins. O(1)."""
        return self._call("set_if_absent", [encode_member(field), *self._codec.encode(value)], _plain, **options)

    @operation
    def get(self, field: Member, default: Any = None, **options: Unpack[Reading]) -> Call[Any]:
        """Return the value of a field, or ``default``. O(1)."""
        return self._call("get", [[encode_member(field)]], self._decoding(_value_of), default, **options)

    @operation
    def get_many(self, fields: Iterable[Member], **options: Unpack[Reading]) -> Call[dict[Any, Any]]:
        """Return the values of those fields that are there. O(1) each."""
        wanted = listed("fields", fields)
        return self._call("get", [list(map(encode_member, wanted))], self._decoding(_found), wanted, **options)

    @operation
    def get_all(self, **options: Unpack[Reading]) -> Call[dict[Any, Any]]:
        """Return all fields with their values, in no order. O(n), in one answer."""
        return self._call("get_all", [], self._decoding(_everything), **options)

    @operation
    def fields(self, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Return all fields, in no order. O(n)."""
        return self._call("fields", [], _fields, **options)

    @operation
    def values(self, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Return all values, in no order. O(n)."""
        return self._call("values", [], self._decoding(_values), **options)

    @operation
    def size(self, **options: Unpack[Reading]) -> Call[int]:
        """Return how many fields there are. O(1)."""
        return self._call("size", [], _plain, **options)

    @operation
    def contains(self, field: Member, **options: Unpack[Reading]) -> Call[bool]:
        """Return whether a field is there. O(1)."""
        return self._call("contains", [[encode_member(field)]], _first, **options)

    @operation
    def remove(self, *fields: Member, **options: Unpack[Reading]) -> Call[int]:
        """Remove fields; return how many were there. A value set at the same time elsewhere stays. O(1) each."""
        return self._call("remove", [list(map(encode_member, fields))], _plain, **options)

    @operation
    def increment(self, field: Member, by: int | float = 1, **options: Unpack[Writing]) -> Call[int | float]:
        """Add to the number in a field, which starts at 0; return its value as its coordinator sees it. Concurrent
        increments all count. Raises WrongType where the field holds something else. O(1)."""
        return self._call("increment", [encode_member(field), by], _plain, **options)
