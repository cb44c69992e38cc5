"""Hypothesis strategies for the calls of every collection type.

Names and numbers come from small sets, so that calls collide. Scores and increments are multiples of a half, so their
sums are exact in any order.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgpack
from hypothesis import strategies as st

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS
from dynacache.common.datatypes.hyperloglog_registers import pack_registers
from dynacache.errors import RequestError
from tests.common.datatypes.chunks import chunks_of
from tests.core.datatypes.replicas import Replica, Trio

CallOf = tuple[str, tuple[Any, ...]]
"""(operation, arguments)."""

names = st.sampled_from([b"a", b"b", b"c", b"d", b"e", b""])
counts = st.integers(0, 6)
indexes = st.integers(-7, 7)
stops = st.none() | indexes
halves = st.integers(-8, 8).map(lambda number: number / 2)
scores = halves | st.sampled_from([float("inf"), float("-inf")])
flags_and_payloads = st.one_of(
    st.integers(-9, 9).map(lambda number: (0, msgpack.packb(number))),
    st.sampled_from([(0, msgpack.packb("text")), (1, b"5"), (1, b"")]),
)
offsets = st.one_of(
    st.integers(0, 20),
    st.integers(CHUNK_BITS - 3, CHUNK_BITS + 3),
    st.sampled_from([5 * CHUNK_BITS, 2**40, 2**63 - 1]),
)
registers = st.dictionaries(st.integers(0, 255), st.integers(1, 51), min_size=1, max_size=200)


def call(name: str, *arguments: st.SearchStrategy[Any]) -> st.SearchStrategy[CallOf]:
    """Calls of one operation."""
    return st.tuples(st.just(name), st.tuples(*arguments))


def _flat(groups: list[tuple[Any, ...]]) -> list[Any]:
    return [part for group in groups for part in group]


def _block(places: dict[int, int]) -> bytes:
    return pack_registers(bytes(places.get(place, 0) for place in range(256)))


some = st.lists(names, max_size=4)
entries = st.lists(st.tuples(names, flags_and_payloads), max_size=3).map(
    lambda fields: _flat([(name, *value) for name, value in fields])
)
scored = st.lists(st.tuples(halves, names), max_size=4).map(_flat)
between = (scores, scores, st.integers(0, 3))
blocks = st.dictionaries(st.integers(0, 3), registers.map(_block), max_size=3).map(lambda some: _flat([*some.items()]))

UPDATES: dict[str, st.SearchStrategy[CallOf]] = {
    "set": st.one_of(call("set.add", some), call("set.remove", some), call("set.pop", counts)),
    "hash": st.one_of(
        call("hash.set", entries),
        flags_and_payloads.flatmap(lambda value: call("hash.set_if_absent", names, *map(st.just, value))),
        call("hash.remove", some),
        call("hash.increment", names, st.integers(-5, 5) | halves),
    ),
    "sorted_set": st.one_of(
        call("sorted_set.add", scored, st.sampled_from([0, 1, 2, 4, 8, 16, 17, 6, 10, 22])),
        call("sorted_set.increment", names, halves),
        call("sorted_set.remove", some),
        call("sorted_set.pop_min", counts),
        call("sorted_set.pop_max", counts),
        call("sorted_set.remove_range", indexes, stops),
        call("sorted_set.remove_by_score", *between),
    ),
    "list": st.one_of(
        call("list.push_left", some),
        call("list.push_right", some),
        call("list.pop_left", counts),
        call("list.pop_right", counts),
        call("list.insert", names, names, st.booleans()),
        call("list.remove", names, st.integers(-2, 2)),
        call("list.trim", indexes, stops),
    ),
    "bitmap": st.one_of(
        call("bitmap.set", offsets, st.booleans()),
        call("bitmap.merge_in", st.lists(offsets, max_size=5).map(chunks_of)),
        call("bitmap.merge_in", st.integers(0, 3).map(lambda left_out: chunks_of(range(left_out, CHUNK_BITS)))),
    ),
    "hyperloglog": st.one_of(
        call("hyperloglog.add", st.lists(st.binary(max_size=2), max_size=9)),
        call("hyperloglog.merge_in", blocks),
    ),
}
"""Calls that may change something."""

READS: dict[str, st.SearchStrategy[CallOf]] = {
    "set": st.one_of(call("set.contains", some), call("set.members"), call("set.size"), call("set.random", counts)),
    "hash": st.one_of(
        call("hash.get", some),
        call("hash.get_all"),
        call("hash.fields"),
        call("hash.values"),
        call("hash.size"),
        call("hash.contains", some),
    ),
    "sorted_set": st.one_of(
        call("sorted_set.scores", some),
        call("sorted_set.size"),
        call("sorted_set.entries"),
        call("sorted_set.rank", names, st.booleans()),
        call("sorted_set.range", indexes, stops, st.booleans()),
        call("sorted_set.range_by_score", *between, st.booleans(), counts, st.none() | counts),
        call("sorted_set.count", *between),
    ),
    "list": st.one_of(
        call("list.range", indexes, stops), call("list.get", indexes), call("list.length"), call("list.position", names)
    ),
    "bitmap": st.one_of(
        call("bitmap.get", offsets),
        call("bitmap.count", offsets, offsets),
        call("bitmap.find", st.booleans(), offsets),
        call("bitmap.positions", offsets, counts),
        call("bitmap.chunks"),
    ),
    "hyperloglog": st.one_of(call("hyperloglog.count"), call("hyperloglog.blocks")),
}
"""Calls that only read."""

_WHOLE: dict[str, tuple[str, Callable[[list[Any]], Any]]] = {
    "set": ("set.members", sorted),
    "hash": ("hash.get_all", lambda flat: sorted(zip(flat[::3], flat[1::3], flat[2::3], strict=True))),
    "sorted_set": ("sorted_set.range", list),
    "list": ("list.range", list),
    "bitmap": ("bitmap.chunks", list),
    "hyperloglog": ("hyperloglog.blocks", list),
}


def whole(kind: str, replica: Replica) -> Any:
    """Return a collection's whole value in a comparable form."""
    name, comparable = _WHOLE[kind]
    return comparable(replica.call(name))


def follow(kind: str, model: Any, calls: list[CallOf]) -> Replica:
    """Run calls on one replica and on a model with a method for each operation.

    The method returns or raises the expected result, or returns a function that checks it.
    """
    replica = Replica(1)
    for name, arguments in calls:
        expected, result = (
            _outcome(getattr(model, name.removeprefix(f"{kind}.")), arguments),
            _outcome(replica.call, (name, *arguments)),
        )
        assert expected(result) if callable(expected) else (expected == result), (name, arguments, expected, result)
    return replica


def _outcome(function: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    try:
        return function(*arguments)
    except RequestError as error:
        return type(error).__name__


def traces(kind: str, limit: int = 30) -> st.SearchStrategy[list[CallOf]]:
    """Calls of a type, some of which only read."""
    return st.lists(UPDATES[kind] | READS[kind], max_size=limit)


_NETWORK = st.tuples(st.sampled_from(["deliver", "deliver", "synchronise"]), st.integers(0, 30))


def after(steps: list[tuple[int, Any]]) -> Trio:
    """Three replicas after calls whose deltas were repeated, delayed or lost."""
    trio = Trio()
    for replica, (what, argument) in steps:
        if what == "deliver":
            trio.deliver(replica, argument)
        elif what == "synchronise":
            trio.synchronise(replica, (replica + 1) % 3)
        else:
            with suppress(RequestError):
                trio.call(replica, what, *argument)
    return trio


def steps_of(kind: str) -> st.SearchStrategy[list[tuple[int, Any]]]:
    """Traces over three replicas."""
    return st.lists(st.tuples(st.integers(0, 2), UPDATES[kind] | _NETWORK), max_size=25)
