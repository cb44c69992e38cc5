"""The hash acts like a dict for one writer. Concurrent increments add up, and a set replaces only what it saw."""

from collections.abc import Callable
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.errors import InvalidRequest, WrongType
from tests.core.datatypes.calls import CallOf, follow, names, traces
from tests.core.datatypes.replicas import Replica, Trio


def pack(value: Any) -> bytes:
    packed: bytes = msgpack.packb(value)
    return packed


def number(replica: Replica, field: bytes = b"n") -> Any:
    """The number under a field."""
    flags, payload = replica.call("hash.get", [field])
    assert flags == 0
    return msgpack.unpackb(payload)


class Model:
    """A Redis hash on a Python dict. An incremented number is packed again."""

    def __init__(self) -> None:
        self.held: dict[bytes, tuple[int, bytes]] = {}

    def set(self, entries: list[Any]) -> int:
        before = len(self.held)
        self.held |= {
            field: (flags, payload)
            for field, flags, payload in zip(entries[::3], entries[1::3], entries[2::3], strict=True)
        }
        return len(self.held) - before

    def set_if_absent(self, field: bytes, flags: int, payload: bytes) -> bool:
        return field not in self.held and bool(self.set([field, flags, payload]))

    def get(self, fields: list[bytes]) -> list[Any]:
        return [part for field in fields for part in self.held.get(field, (None, None))]

    def get_all(self) -> Callable[[Any], bool]:
        return lambda flat: dict(zip(flat[::3], zip(flat[1::3], flat[2::3], strict=True), strict=True)) == self.held

    def fields(self) -> Callable[[Any], bool]:
        return lambda result: sorted(result) == sorted(self.held)

    def values(self) -> Callable[[Any], bool]:
        return lambda flat: sorted(zip(flat[::2], flat[1::2], strict=True)) == sorted(self.held.values())

    def size(self) -> int:
        return len(self.held)

    def contains(self, fields: list[bytes]) -> list[bool]:
        return [field in self.held for field in fields]

    def remove(self, fields: list[bytes]) -> int:
        return len([self.held.pop(field) for field in set(fields) if field in self.held])

    def increment(self, field: bytes, by: float) -> float:
        flags, payload = self.held.get(field, (0, b"\0"))
        value = msgpack.unpackb(payload) if flags == 0 else payload if flags == 1 else None
        if isinstance(value, str | bytes) and value.isdigit():
            value = int(value)
        if not isinstance(value, int | float):
            raise WrongType
        self.held[field] = (0, pack(value + by))
        return value + by


@given(traces("hash"))
def test_one_writer_sees_a_plain_dict(calls: list[CallOf]) -> None:
    follow("hash", Model(), calls)


increments = st.tuples(st.integers(0, 2), names, st.integers(-9, 9))
deliveries = st.tuples(st.integers(0, 2), st.none(), st.integers(0, 30))


@given(st.lists(increments | deliveries, max_size=40))
def test_increments_add_up_whatever_the_network_does(steps: list[tuple[int, bytes | None, int]]) -> None:
    trio = Trio()
    sums: dict[bytes, int] = {}
    for replica, field, amount in steps:
        if field is None:
            trio.deliver(replica, amount)
        else:
            trio.call(replica, "hash.increment", field, amount)
            sums[field] = sums.get(field, 0) + amount
    settled = trio.settle()
    assert {field: number(settled, field) for field in settled.call("hash.fields")} == sums


def test_an_increment_returns_what_a_reader_then_sees() -> None:
    trio = Trio()
    trio.call(0, "hash.set", [b"n", 0, pack(10)])
    trio.settle()
    assert [trio.call(replica, "hash.increment", b"n", 0.1) for replica in range(3)] == [10.1] * 3
    settled = trio.settle()
    assert settled.call("hash.increment", b"n", 0.1) == number(settled) == 10.4


def test_a_replica_that_missed_a_delta_counts_each_actor_once() -> None:
    writer, reader = Replica(1), Replica(2)
    for by, arrives in ((5, True), (1, False), (1, True)):
        assert writer.call("hash.increment", b"n", by)
        if arrives:
            reader.merge(writer.last_delta)
    assert len(reader.cells(b"n")) == 2
    assert number(reader) == 7
    assert reader.call("hash.increment", b"n", 10) == number(reader) == 17


def test_a_set_replaces_the_increments_it_saw_and_no_others() -> None:
    trio = Trio()
    trio.call(0, "hash.increment", b"n", 5)
    trio.settle()
    trio.call(1, "hash.set", [b"n", 0, pack(100)])
    trio.call(2, "hash.increment", b"n", 1)
    assert number(trio.settle()) == 101


def test_known_limit_an_increment_concurrent_with_a_set_restores_its_actors_subtotal() -> None:
    trio = Trio()
    trio.call(0, "hash.increment", b"n", 5)
    trio.settle()
    trio.call(1, "hash.set", [b"n", 0, pack(100)])
    trio.call(0, "hash.increment", b"n", 1)
    assert number(trio.settle()) == 106


def test_of_concurrent_sets_the_newest_wins_and_the_next_one_leaves_one_cell() -> None:
    trio = Trio()
    for replica, payload in ((1, b"late clock"), (0, b"x"), (2, b"y")):
        trio.call(replica, "hash.set", [b"f", 1, payload])
    settled = trio.settle()
    assert settled.call("hash.get", [b"f"]) == [1, b"late clock"]
    assert len(settled.cells(b"f")) == 3
    settled.call("hash.set", [b"f", 1, b"z"])
    assert len(settled.cells(b"f")) == 1


def test_the_newest_decides_between_a_text_and_concurrent_increments() -> None:
    trio = Trio()
    trio.call(0, "hash.increment", b"f", 3)
    trio.call(1, "hash.set", [b"f", 0, pack("text")])
    settled = trio.settle()
    assert settled.call("hash.get", [b"f"]) == [0, pack("text")]
    with pytest.raises(WrongType, match="cannot increment"):
        settled.call("hash.increment", b"f", 1)


def test_increments_newer_than_a_concurrent_text_are_the_number() -> None:
    trio = Trio()
    trio.call(0, "hash.set", [b"f", 0, pack("text")])
    assert trio.call(1, "hash.increment", b"f", 3) == 3
    settled = trio.settle()
    assert number(settled, b"f") == 3
    assert settled.call("hash.increment", b"f", 1) == 4 == number(settled, b"f")


def test_a_number_beyond_the_bounds_is_refused_and_after_a_merge_clamped() -> None:
    trio = Trio()
    for replica in (0, 1):
        assert trio.call(replica, "hash.increment", b"n", 2**63 - 1) == 2**63 - 1
    with pytest.raises(InvalidRequest, match="overflow: 9223372036854775808"):
        trio.call(0, "hash.increment", b"n")
    assert number(trio.settle()) == 2**63 - 1
    with pytest.raises(InvalidRequest, match="overflow"):
        trio.call(2, "hash.increment", b"n")


def test_a_value_has_one_byte_of_overhead_and_round_trips() -> None:
    replica = Replica(1)
    replica.call("hash.set", [b"a", 129, b"compressed", b"b", 0, pack(2**64 - 1)])
    assert [len(replica.cells(field)[0].payload) for field in (b"a", b"b")] == [11, 10]
    assert replica.call("hash.get", [b"b", b"none", b"a"]) == [0, pack(2**64 - 1), None, None, 129, b"compressed"]


def test_an_unknown_payload_flag_is_refused() -> None:
    with pytest.raises(InvalidRequest, match=r"entries is 2, expected"):
        Replica(1).call("hash.set", [b"a", 2, b""])
