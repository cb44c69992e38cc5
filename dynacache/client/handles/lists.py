"""Lists: ``cache.list("jobs")``.

What: the methods of `List`. Values are whatever `set` takes; ``start`` and ``stop`` mean what they mean in a slice.

Invariant: a push is never lost, whoever pushes at the same time; all clients see one order.

Why values are looked for by type too: nodes compare bytes. 1 is not 1.0 here; the order of a map's keys is no matter.
"""

from typing import Any, Unpack

from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, ModeT, Reading, Writing, operation, returned
from dynacache.client.results import Decode
from dynacache.wire.messages import PAYLOAD_MSGPACK

__all__ = ["List"]


def _values(decode: Decode, result: Any, _: Any) -> list[Any]:
    return [decode(PAYLOAD_MSGPACK, payload) for payload in result]


def _first(decode: Decode, result: Any, default: Any) -> Any:
    return decode(PAYLOAD_MSGPACK, result[0]) if result else default


def _one(decode: Decode, result: Any, default: Any) -> Any:
    return default if result is None else decode(PAYLOAD_MSGPACK, result)


_plain = returned()


class List(Handle[ModeT]):
    """Values in an order under one key. Values are those of `set`, up to 1 MiB each, and are never compressed."""

    __slots__ = ()
    type_name = "list"

    @operation
    def push_right(self, *values: Any, **options: Unpack[Writing]) -> Call[int]:
        """Append values; return the length then. What others push at the same time stands before or after them. O(1)
        each; at most 8,192 a call."""
        return self._call("push_right", [list(map(self._codec.encode_element, values))], _plain, **options)

    @operation
    def push_left(self, *values: Any, **options: Unpack[Writing]) -> Call[int]:
        """Put values at the beginning, each before the one given before it; return the length then. Else as
        `push_right`."""
        return self._call("push_left", [list(map(self._codec.encode_element, values))], _plain, **options)

    @operation
    def pop_left(self, default: Any = None, **options: Unpack[Reading]) -> Call[Any]:
        """Remove the first value and return it; ``default`` if there is none. While nodes fail or are cut off, two
        callers may be given the same one; none is passed over. O(log n)."""
        return self._call("pop_left", [1], self._decoding(_first), default, **options)

    @operation
    def pop_right(self, default: Any = None, **options: Unpack[Reading]) -> Call[Any]:
        """Remove the last value and return it; else as `pop_left`."""
        return self._call("pop_right", [1], self._decoding(_first), default, **options)

    @operation
    def pop_left_many(self, count: int, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Remove up to ``count`` values from the beginning and return them, the first one first; else as `pop_left`."""
        return self._call("pop_left", [count], self._decoding(_values), **options)

    @operation
    def pop_right_many(self, count: int, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Remove up to ``count`` values from the end and return them, the last one first; else as `pop_left`."""
        return self._call("pop_right", [count], self._decoding(_values), **options)

    @operation
    def range(self, start: int = 0, stop: int | None = None, **options: Unpack[Reading]) -> Call[list[Any]]:
        """Return a slice of the values. O(log n) and the answer."""
        return self._call("range", [start, stop], self._decoding(_values), **options)

    @operation
    def get(self, index: int, default: Any = None, **options: Unpack[Reading]) -> Call[Any]:
        """Return the value at an index, or ``default`` beyond the ends. O(log n)."""
        return self._call("get", [index], self._decoding(_one), default, **options)

    @operation
    def set(self, index: int, value: Any, **options: Unpack[Reading]) -> Call[None]:
        """Replace the value at an index. Raises InvalidRequest where there is none. O(log n)."""
        return self._call("set", [index, self._codec.encode_element(value)], _plain, **options)

    @operation
    def insert_before(self, pivot: Any, value: Any, **options: Unpack[Reading]) -> Call[int | None]:
        """Put a value directly before the first one that equals ``pivot``; return the length then, None where no value
        does. O(n)."""
        return self._call(
            "insert", [self._codec.encode_element(pivot), self._codec.encode_element(value), True], _plain, **options
        )

    @operation
    def insert_after(self, pivot: Any, value: Any, **options: Unpack[Reading]) -> Call[int | None]:
        """Put a value directly after the first one that equals ``pivot``; else as `insert_before`."""
        return self._call(
            "insert", [self._codec.encode_element(pivot), self._codec.encode_element(value), False], _plain, **options
        )

    @operation
    def remove(self, value: Any, count: int = 0, **options: Unpack[Reading]) -> Call[int]:
        """Remove values that equal one: the first ``count``, the last ``-count``, or all for 0; return how many. Equal
        are values of the same type: 1 is not 1.0. O(n). Many go in parts, as with `trim`."""
        return self._call("remove", [self._codec.encode_element(value), count], _plain, **options)

    @operation
    def trim(self, start: int = 0, stop: int | None = None, **options: Unpack[Reading]) -> Call[int]:
        """Remove all but a slice; return the length then. What others push at the same time stays. More than 512 values
        go in parts, each in its own moment; after an `UncertainError` some may be gone, and indexes have moved: do not
        just repeat it. O(log n) and what goes."""
        return self._call("trim", [start, stop], _plain, **options)

    @operation
    def size(self, **options: Unpack[Reading]) -> Call[int]:
        """Return how many values there are. O(1)."""
        return self._call("length", [], _plain, **options)

    @operation
    def position(self, value: Any, **options: Unpack[Reading]) -> Call[int | None]:
        """Return the index of the first value that equals one, None where none does. O(n)."""
        return self._call("position", [self._codec.encode_element(value)], _plain, **options)
