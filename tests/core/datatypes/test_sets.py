"""The set acts like a Python set for one writer, and adds survive concurrent removes."""

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.datatypes.codes import SET
from dynacache.core.datatypes.visible_members import visible_members
from dynacache.core.versioning.collections.record import pages_in
from dynacache.errors import InvalidRequest
from tests.core.datatypes.calls import CallOf, after, follow, steps_of, traces
from tests.core.datatypes.large import Large
from tests.core.datatypes.replicas import Replica, Trio


class Model:
    """What a Redis set does, on a Python set."""

    def __init__(self) -> None:
        self.held: set[bytes] = set()

    def add(self, members: list[bytes]) -> int:
        new = set(members) - self.held
        self.held |= new
        return len(new)

    def remove(self, members: list[bytes]) -> int:
        gone = set(members) & self.held
        self.held -= gone
        return len(gone)

    def contains(self, members: list[bytes]) -> list[bool]:
        return [member in self.held for member in members]

    def members(self) -> Callable[[Any], bool]:
        return lambda result: sorted(result) == sorted(self.held)

    def size(self) -> int:
        return len(self.held)

    def random(self, count: int) -> Callable[[Any], bool]:
        return lambda result: len(result) == len(set(result)) == min(count, len(self.held)) and set(result) <= self.held

    def pop(self, count: int) -> Callable[[Any], bool]:
        def judge(result: Any) -> bool:
            fits = self.random(count)(result)
            self.held -= set(result)
            return fits

        return judge


@given(traces("set"))
def test_one_writer_sees_a_plain_set(calls: list[CallOf]) -> None:
    follow("set", Model(), calls)


@given(steps_of("set"))
def test_a_member_exists_while_one_of_its_adds_was_not_replaced(steps: list[Any]) -> None:
    trio = after(steps)
    settled = trio.settle()
    replaced = {dot for update in trio.ledger for dot in update.delta.replaced()}
    standing = {
        member
        for update in trio.ledger
        for member, cells in update.delta.cells.items()
        if not replaced.issuperset(cells)
    }
    assert set(settled.call("set.members")) == standing


def test_adding_an_existing_member_wins_over_a_concurrent_remove() -> None:
    trio = Trio()
    trio.call(0, "set.add", [b"a", b"b"])
    trio.settle()
    assert trio.call(0, "set.add", [b"a"]) == 0
    assert trio.call(1, "set.remove", [b"a", b"b"]) == 2
    assert trio.settle().call("set.members") == [b"a"]


def test_two_replicas_may_pop_the_same_member() -> None:
    trio = Trio()
    trio.call(0, "set.add", [b"a"])
    trio.settle()
    assert trio.call(0, "set.pop", 1) == trio.call(1, "set.pop") == [b"a"]
    assert trio.settle().call("set.size") == 0


def test_every_member_is_drawn_about_equally_often() -> None:
    replica = Replica(1)
    members = [bytes([number]) for number in range(10)]
    replica.call("set.add", members)
    for count in (1, 3, 7):
        drawn = [member for _ in range(1000) for member in replica.call("set.random", count)]
        assert all(drawn.count(member) == pytest.approx(100 * count, rel=0.4) for member in members)


@given(st.integers(0, 12), st.integers(0, 12))
def test_a_draw_has_distinct_members(size: int, count: int) -> None:
    replica = Replica(1)
    replica.call("set.add", [bytes([number]) for number in range(size)])
    assert len(set(replica.call("set.random", count))) == min(size, count)


def test_an_oversized_call_is_refused() -> None:
    replica = Replica(1)
    with pytest.raises(InvalidRequest, match="members has 8193 entries, the limit is 8192 per call"):
        replica.call("set.add", [b""] * (ITEMS_LIMIT + 1))
    with pytest.raises(InvalidRequest, match="count is 8193, expected an integer from 0 to 8192"):
        replica.call("set.pop", ITEMS_LIMIT + 1)
    assert replica.call("set.size") == 0


def test_a_member_alone_on_its_page_is_drawn_no_more_often_than_others() -> None:
    large = Large()
    large.call("set.add", [bytes(20_000), *(b"%d" % number for number in range(199))])
    members = visible_members(b"key", SET, pages_in(large.record), large.orders)
    random = Random(1)
    drawn = Counter(members.sample(random) for _ in range(8_000))
    assert len(drawn) == 200
    assert max(drawn.values()) < 70  # 40 are expected
