"""The bitmap acts like a set of offsets for one writer, and set bits survive concurrent writes."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from dynacache.datatypes.bit_chunks import CHUNK_BITS, chunks_of, positions
from tests.datatypes.calls import CallOf, follow, offsets, traces
from tests.datatypes.replicas import Replica, Trio


class Model:
    """What a Redis bitmap does, on a Python set of the offsets whose bits are set."""

    def __init__(self) -> None:
        self.held: set[int] = set()

    def set(self, offset: int, bit: bool) -> bool:
        before = offset in self.held
        if bit:
            self.held.add(offset)
        else:
            self.held.discard(offset)
        return before

    def merge_in(self, chunks: list[Any]) -> int:
        new = set(positions(chunks)) - self.held
        self.held |= new
        return len(new)

    def get(self, offset: int) -> bool:
        return offset in self.held

    def count(self, start: int, stop: int) -> int:
        return sum(start <= offset < stop for offset in self.held)

    def find(self, bit: bool, start: int) -> int | None:
        if bit:
            return min((offset for offset in self.held if offset >= start), default=None)
        while start in self.held:
            start += 1
        return None if start == 2**63 else start

    def positions(self, start: int, count: int) -> list[int]:
        return sorted(offset for offset in self.held if offset >= start)[:count]

    def chunks(self) -> list[Any]:
        return chunks_of(self.held)


@given(traces("bitmap"))
def test_one_writer_sees_a_plain_set_of_offsets(calls: list[CallOf]) -> None:
    follow("bitmap", Model(), calls)


writes = st.tuples(st.integers(0, 2), offsets)
deliveries = st.tuples(st.integers(0, 2), st.none())


@given(st.lists(writes | deliveries, max_size=40))
def test_no_bit_that_was_set_is_lost(steps: list[tuple[int, int | None]]) -> None:
    trio = Trio()
    for number, (replica, offset) in enumerate(steps):
        if offset is None:
            trio.deliver(replica, number)
        else:
            trio.call(replica, "bitmap.set", offset)
    written = sorted({offset for _, offset in steps if offset is not None})
    assert trio.settle().call("bitmap.positions") == written


def test_a_bit_that_is_set_wins_over_a_concurrent_clear_and_other_chunks_are_left_alone() -> None:
    trio = Trio()
    trio.call(0, "bitmap.merge_in", chunks_of([1, CHUNK_BITS]))
    trio.settle()
    assert trio.call(0, "bitmap.set", 1, False) is True
    assert trio.call(0, "bitmap.set", 1, True) is False
    assert trio.call(1, "bitmap.set", 1, False) is True
    assert trio.call(2, "bitmap.set", CHUNK_BITS, False) is True
    assert trio.settle().call("bitmap.positions") == [1]


def test_known_limit_a_clear_is_undone_by_a_concurrent_write_to_the_same_chunk() -> None:
    trio = Trio()
    trio.call(0, "bitmap.set", 1)
    trio.settle()
    trio.call(0, "bitmap.set", 1, False)
    trio.call(1, "bitmap.set", 2)
    assert trio.settle().call("bitmap.positions") == [1, 2]


def test_a_no_op_writes_nothing_and_an_empty_chunk_is_removed() -> None:
    replica = Replica(1)
    replica.call("bitmap.set", 5)
    for name, arguments in (("set", (5, 1)), ("set", (6, 0)), ("merge_in", (chunks_of([5]),))):
        replica.call(f"bitmap.{name}", *arguments)
        assert not replica.last_delta.dots
    replica.call("bitmap.set", 5, False)
    assert len(replica) == 0


def test_a_chunk_named_twice_is_merged_once() -> None:
    replica = Replica(1)
    assert replica.call("bitmap.merge_in", [*chunks_of([1, 2]), *chunks_of([2, 3])]) == 3
    assert replica.call("bitmap.positions", 0, 2) == [1, 2]
