"""The bitmap acts like a set of offsets for one writer, and concurrent changes to different bits all count."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, positions
from tests.common.datatypes.chunks import chunks_of
from tests.core.datatypes.calls import UPDATES, CallOf, follow, offsets, traces
from tests.core.datatypes.replicas import Replica, Trio

DAY = 86_402_000 << 16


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


@given(st.lists(st.tuples(st.integers(0, 2), UPDATES["bitmap"], st.booleans()), max_size=30))
def test_coordinators_that_take_turns_see_one_bitmap_in_few_cells(steps):
    trio, model = Trio(), Model()
    for number, (name, arguments), is_next_day in steps:
        replica = trio.replicas[number]
        replica.time += is_next_day * DAY
        assert trio.call(number, name, *arguments) == getattr(model, name.removeprefix("bitmap."))(*arguments)
        trio.settle()
        assert replica.call("bitmap.chunks") == model.chunks()
        assert replica.call("bitmap.count", 0, None) == len(model.held)
        assert all(len(cells) <= 7 for cells in replica.held.values())


changes = st.tuples(st.integers(0, 5), st.booleans())


@given(
    st.lists(st.tuples(st.integers(0, 2), changes), max_size=12),
    st.lists(changes, max_size=6),
    st.lists(st.tuples(st.integers(1, 2), st.lists(changes, max_size=5)), max_size=3),
)
def test_a_bit_that_one_side_alone_changes_keeps_its_value(before, here, there):
    trio = Trio()
    for replica, change in before:
        trio.call(replica, "bitmap.set", *change)
        trio.settle()
    changed_here = {offset for offset, bit in here if trio.call(0, "bitmap.set", offset, bit) != bit}
    changed_there = set()
    for replica, run in there:
        changed_there |= {offset for offset, bit in run if trio.call(replica, "bitmap.set", offset, bit) != bit}
        trio.synchronise(1, 2)
    ours, theirs = (set(replica.call("bitmap.positions")) for replica in trio.replicas[:2])
    expected = ours & changed_here | theirs - changed_here
    assert set(trio.settle().call("bitmap.positions")) ^ expected <= changed_here & changed_there


def test_a_day_later_a_chunk_is_one_plain_cell_again_and_old_masks_go():
    trio = Trio()
    trio.call(0, "bitmap.merge_in", chunks_of([1, 2, CHUNK_BITS]))
    trio.settle()
    second = trio.replicas[1]
    for offset in (1, CHUNK_BITS):
        second.call("bitmap.set", offset, False)
    assert [len(cells) for cells in second.held.values()] == [2, 1]
    second.time += DAY
    second.call("bitmap.set", 3)
    for _ in range(30):
        for bit in (True, False):
            second.call("bitmap.set", 2**40, bit)
    assert [[cell.payload for cell in cells] for _, cells in second.items()] == [chunks_of([2, 3])[1:]]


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
