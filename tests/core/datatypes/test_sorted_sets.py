"""The sorted set acts like a sorted dict for one writer, and concurrent increments add up."""

import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.datatypes.sorted_sets import (
    ABOVE_MINIMUM,
    BELOW_MAXIMUM,
    COUNT_CHANGED,
    ONLY_HIGHER,
    ONLY_LOWER,
    ONLY_NEW,
    ONLY_PRESENT,
)
from dynacache.errors import InvalidRequest
from tests.core.datatypes.calls import CallOf, counts, follow, halves, names, traces
from tests.core.datatypes.replicas import Replica, Trio

INFINITY = math.inf


class Model:
    """A Redis sorted set on a Python dict, which is sorted for every query."""

    def __init__(self) -> None:
        self.held: dict[bytes, float] = {}

    def places(self) -> list[tuple[float, bytes]]:
        return sorted((score, member) for member, score in self.held.items())

    def flat(self, places: list[tuple[float, bytes]]) -> list[Any]:
        return [part for score, member in places for part in (member, score)]

    def taken(self, places: list[tuple[float, bytes]]) -> int:
        for _, member in places:
            del self.held[member]
        return len(places)

    def inside(self, minimum: float, maximum: float, exclusive: int) -> list[tuple[float, bytes]]:
        def fits(score: float) -> bool:
            above = score > minimum if exclusive & ABOVE_MINIMUM else score >= minimum
            return above and (score < maximum if exclusive & BELOW_MAXIMUM else score <= maximum)

        return [place for place in self.places() if fits(place[0])]

    def add(self, entries: list[Any], flags: int) -> int:
        new = changed = 0
        for score, member in zip(entries[::2], entries[1::2], strict=True):
            old = self.held.get(member)
            if (old is None and flags & ONLY_PRESENT) or (old is not None and flags & ONLY_NEW):
                continue
            if old is not None and ((flags & ONLY_HIGHER and score <= old) or (flags & ONLY_LOWER and score >= old)):
                continue
            new += old is None
            changed += old != score
            self.held[member] = score
        return changed if flags & COUNT_CHANGED else new

    def increment(self, member: bytes, by: float) -> float:
        self.held[member] = self.held.get(member, 0.0) + by
        return self.held[member]

    def remove(self, members: list[bytes]) -> int:
        return len([self.held.pop(member) for member in set(members) if member in self.held])

    def scores(self, members: list[bytes]) -> list[float | None]:
        return [self.held.get(member) for member in members]

    def size(self) -> int:
        return len(self.held)

    def entries(self):
        return lambda found: sorted(zip(found[1::2], found[::2], strict=True)) == self.places()

    def rank(self, member: bytes, reverse: bool) -> list[Any] | None:
        if member not in self.held:
            return None
        place = (self.held[member], member)
        return [(self.places()[::-1] if reverse else self.places()).index(place), place[0]]

    def range(self, start: int, stop: int | None, reverse: bool) -> list[Any]:
        return self.flat((self.places()[::-1] if reverse else self.places())[start:stop])

    def range_by_score(
        self, minimum: float, maximum: float, exclusive: int, reverse: bool, offset: int, count: int | None
    ) -> list[Any]:
        places = self.inside(minimum, maximum, exclusive)
        if reverse:
            places.reverse()
        return self.flat(places[offset:][:count])

    def count(self, minimum: float, maximum: float, exclusive: int) -> int:
        return len(self.inside(minimum, maximum, exclusive))

    def pop_min(self, count: int) -> list[Any]:
        places = self.places()[:count]
        self.taken(places)
        return self.flat(places)

    def pop_max(self, count: int) -> list[Any]:
        places = self.places()[::-1][:count]
        self.taken(places)
        return self.flat(places)

    def remove_range(self, start: int, stop: int | None) -> int:
        return self.taken(self.places()[start:stop])

    def remove_by_score(self, minimum: float, maximum: float, exclusive: int) -> int:
        return self.taken(self.inside(minimum, maximum, exclusive))


@given(traces("sorted_set"))
def test_one_writer_sees_a_sorted_dict(calls: list[CallOf]) -> None:
    follow("sorted_set", Model(), calls)


@given(
    st.sets(st.binary(max_size=2), max_size=12),
    st.none() | st.binary(max_size=2),
    st.none() | st.binary(max_size=2),
    st.integers(0, 3),
    st.booleans(),
    counts,
    st.none() | counts,
)
def test_a_range_by_member_follows_the_bytes(
    members: set[bytes],
    minimum: bytes | None,
    maximum: bytes | None,
    exclusive: int,
    reverse: bool,
    offset: int,
    count: int | None,
) -> None:
    replica = Replica(1)
    replica.call("sorted_set.add", [part for member in members for part in (len(member), member)])
    inside = [
        member
        for member in sorted(members, reverse=reverse)
        if (minimum is None or member > minimum or (member == minimum and not exclusive & ABOVE_MINIMUM))
        and (maximum is None or member < maximum or (member == maximum and not exclusive & BELOW_MAXIMUM))
    ]
    result = replica.call("sorted_set.range_by_member", minimum, maximum, exclusive, reverse, offset, count)
    assert result == [part for member in inside[offset:][:count] for part in (member, float(len(member)))]


increments = st.tuples(st.integers(0, 2), names, halves)
deliveries = st.tuples(st.integers(0, 2), st.none(), st.integers(0, 30))


@given(st.lists(increments | deliveries, max_size=40))
def test_increments_add_up_whatever_the_network_does(steps: list[tuple[int, bytes | None, Any]]) -> None:
    trio = Trio()
    sums: dict[bytes, float] = {}
    for replica, member, amount in steps:
        if member is None:
            trio.deliver(replica, amount)
        else:
            trio.call(replica, "sorted_set.increment", member, amount)
            sums[member] = sums.get(member, 0) + amount
    flat = trio.settle().call("sorted_set.range")
    assert list(zip(flat[1::2], flat[::2], strict=True)) == sorted((score, member) for member, score in sums.items())


def test_a_replica_that_missed_a_delta_counts_each_actor_once() -> None:
    writer, reader = Replica(1), Replica(2)
    for by, arrives in ((5, True), (1, False), (1, True)):
        assert writer.call("sorted_set.increment", b"a", by)
        if arrives:
            reader.merge(writer.last_delta)
    assert len(reader.cells(b"a")) == 2
    assert reader.call("sorted_set.scores", [b"a"]) == [7]
    assert reader.call("sorted_set.increment", b"a", 10) == 17
    assert reader.call("sorted_set.range", 0, 9) == [b"a", 17]


def test_an_increment_adds_to_a_concurrently_set_score() -> None:
    trio = Trio()
    trio.call(0, "sorted_set.add", [10, b"a"])
    trio.settle()
    trio.call(1, "sorted_set.add", [20, b"a"])
    trio.call(2, "sorted_set.increment", b"a", 1)
    assert trio.settle().call("sorted_set.scores", [b"a"]) == [21]


def test_an_add_of_the_same_score_wins_over_a_concurrent_remove() -> None:
    trio = Trio()
    trio.call(0, "sorted_set.add", [1, b"a", 1, b"b"])
    trio.settle()
    assert trio.call(0, "sorted_set.add", [1, b"a"], COUNT_CHANGED) == 0
    trio.call(1, "sorted_set.remove", [b"a", b"b"])
    assert trio.settle().call("sorted_set.range") == [b"a", 1]


def test_an_add_whose_condition_is_not_met_writes_nothing() -> None:
    replica = Replica(1)
    replica.call("sorted_set.add", [1, b"a"])
    for flags in (ONLY_NEW, ONLY_HIGHER, ONLY_LOWER):
        assert replica.call("sorted_set.add", [1, b"a"], flags) == 0
        assert not replica.last_delta.dots


def test_nan_scores_and_results_are_refused() -> None:
    replica = Replica(1)
    with pytest.raises(InvalidRequest, match=r"entries is nan, expected a number other than NaN"):
        replica.call("sorted_set.add", [math.nan, b"a"])
    replica.call("sorted_set.add", [INFINITY, b"up", -INFINITY, b"down"])
    assert replica.call("sorted_set.increment", b"up", 5) == INFINITY
    for member, by in ((b"up", -INFINITY), (b"down", INFINITY)):
        with pytest.raises(InvalidRequest, match="opposite infinities"):
            replica.call("sorted_set.increment", member, by)
    assert replica.call("sorted_set.range") == [b"down", -INFINITY, b"up", INFINITY]


def test_opposite_infinities_that_meet_by_merging_leave_the_newest() -> None:
    trio = Trio()
    for replica, by in ((0, INFINITY), (1, -INFINITY), (2, 5)):
        trio.call(replica, "sorted_set.increment", b"a", by)
    settled = trio.settle()
    assert settled.call("sorted_set.scores", [b"a"]) == [-INFINITY]
    with pytest.raises(InvalidRequest, match="opposite infinities"):
        settled.call("sorted_set.increment", b"a", 1)
    assert settled.call("sorted_set.add", [3, b"a"]) == 0
    assert settled.call("sorted_set.scores", [b"a"]) == [3]


def test_a_sum_beyond_the_largest_float_is_clamped() -> None:
    replica = Replica(1)
    replica.call("sorted_set.add", [1.7e308, b"a"])
    assert replica.call("sorted_set.increment", b"a", 1.7e308) == pytest.approx(1.797e308, rel=0.001)


@pytest.mark.parametrize("flags", [ONLY_NEW | ONLY_PRESENT, ONLY_NEW | ONLY_HIGHER, ONLY_HIGHER | ONLY_LOWER, 32, -1])
def test_conditions_that_exclude_each_other_are_refused(flags: int) -> None:
    with pytest.raises(InvalidRequest, match=f"flags is {flags}, expected|cannot be combined with"):
        Replica(1).call("sorted_set.add", [1, b"a"], flags)


@pytest.mark.parametrize(("score", "size"), [(0, 1), (-0.0, 1), (1000, 3), (2**32 - 1, 5), (1.5, 9), (1e300, 9)])
def test_scores_are_stored_compactly(score: float, size: int) -> None:
    replica = Replica(1)
    replica.call("sorted_set.add", [score, b"a"])
    assert len(replica.cells(b"a")[0].payload) == size
    assert replica.call("sorted_set.scores", [b"a"]) == [score]


def test_a_rank_and_a_range_decode_little_of_a_large_set() -> None:
    class Counting(Replica):
        looked_at = 0

        def cells(self, member: bytes) -> Any:
            self.looked_at += 1
            return super().cells(member)

    replica = Counting(1)
    replica.call("sorted_set.add", [part for number in range(5000) for part in (number, number.to_bytes(2, "big"))])
    replica.call("sorted_set.rank", b"\0\0")
    replica.looked_at = 0
    assert replica.call("sorted_set.rank", (77).to_bytes(2, "big")) == [77, 77]
    assert replica.call("sorted_set.range_by_score", 100, 103, 0, False, 1, 2) == [b"\0\x65", 101, b"\0\x66", 102]
    assert replica.call("sorted_set.pop_min", 2) == [b"\0\0", 0, b"\0\1", 1]
    assert replica.looked_at < 10
