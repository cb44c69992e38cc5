"""The list acts like a Python list for one writer. Concurrent writers lose no push and reorder no elements."""

from itertools import combinations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import LIST
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.lists import TURN
from dynacache.core.datatypes.positions import DEEP, depth
from dynacache.core.versioning.collections.pages import PAGE_MEMBERS
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest
from tests.core.datatypes.calls import CallOf, follow, indexes, names, traces
from tests.core.datatypes.large import Large, pages_taken_apart
from tests.core.datatypes.replicas import BY_NAME, Replica, Trio


class Model:
    """What a Redis list does, on a Python list."""

    def __init__(self) -> None:
        self.held: list[bytes] = []

    def push_left(self, values: list[bytes]) -> int:
        self.held[:0] = values[::-1]
        return len(self.held)

    def push_right(self, values: list[bytes]) -> int:
        self.held += values
        return len(self.held)

    def pop_left(self, count: int) -> list[bytes]:
        taken, self.held = self.held[:count], self.held[count:]
        return taken

    def pop_right(self, count: int) -> list[bytes]:
        return [self.held.pop() for _ in range(min(count, len(self.held)))]

    def range(self, start: int, stop: int | None) -> list[bytes]:
        return self.held[start:stop]

    def get(self, index: int) -> bytes | None:
        return self.held[index] if -len(self.held) <= index < len(self.held) else None

    def set(self, index: int, value: bytes) -> None:
        if self.get(index) is None:
            raise InvalidRequest
        self.held[index] = value

    def insert(self, pivot: bytes, value: bytes, before: bool) -> int | None:
        if pivot not in self.held:
            return None
        self.held.insert(self.held.index(pivot) + (not before), value)
        return len(self.held)

    def remove(self, value: bytes, count: int) -> int:
        places = [index for index, held in enumerate(self.held) if held == value]
        places = places[count:] if count < 0 else places[: count or None]
        for index in reversed(places):
            del self.held[index]
        return len(places)

    def trim(self, start: int, stop: int | None) -> int:
        self.held = self.held[start:stop]
        return len(self.held)

    def length(self) -> int:
        return len(self.held)

    def position(self, value: bytes) -> int | None:
        return self.held.index(value) if value in self.held else None


sets = st.tuples(st.just("list.set"), st.tuples(indexes, names))


@given(traces("list"), traces("list"), sets)
def test_one_writer_sees_a_plain_list(calls: list[CallOf], more: list[CallOf], change: CallOf) -> None:
    follow("list", Model(), [*calls, change, *more])


steps = st.tuples(
    st.integers(0, 2),
    st.sampled_from(["push", "push", "insert", "insert", "pop", "set", "deliver", "deliver", "synchronise"]),
    st.integers(0, 50),
    st.booleans(),
)


@given(st.lists(steps, max_size=50))
def test_no_element_is_lost_and_no_two_change_places(trace: list[tuple[int, str, int, bool]]) -> None:
    trio = Trio()
    pushed: list[bytes] = []
    popped: set[bytes] = set()
    seen: list[list[bytes]] = []
    for replica, what, number, flag in trace:
        held = trio.replicas[replica].call("list.range")
        fresh = [b"%d" % (len(pushed) + more) for more in range(1 + number % 3)]
        if what == "push":
            trio.call(replica, "list.push_left" if flag else "list.push_right", fresh)
            pushed += fresh
        elif what == "insert" and held:
            trio.call(replica, "list.insert", held[number % len(held)], fresh[0], flag)
            pushed += fresh[:1]
        elif what == "pop":
            popped.update(trio.call(replica, "list.pop_left" if flag else "list.pop_right"))
        elif what == "deliver":
            trio.deliver(replica, number)
        elif what == "synchronise":
            trio.synchronise(replica, (replica + 1) % 3)
        seen.append(trio.replicas[replica].call("list.range"))
    final = trio.settle().call("list.range")
    assert sorted(final) == sorted(set(pushed) - popped)
    pairs = {pair for values in [*seen, final] for pair in combinations(values, 2)}
    assert not any((second, first) in pairs for first, second in pairs)


def test_concurrent_batches_are_ordered_by_time_and_not_interleaved() -> None:
    trio = Trio()
    for replica, letter in ((0, b"a"), (1, b"b"), (2, b"c")):
        trio.call(replica, "list.push_right", [letter + b"1", letter + b"2"])
        trio.call(replica, "list.push_left", [letter + b"3", letter + b"4"])
    # The second clock is half a second ahead. The others are equal, so their incarnations decide.
    left, right = [b"b4", b"b3", b"a4", b"a3", b"c4", b"c3"], [b"a1", b"a2", b"c1", b"c2", b"b1", b"b2"]
    assert trio.settle().call("list.range") == left + right


def test_a_push_to_an_empty_replica_lands_after_the_existing_elements() -> None:
    trio = Trio()
    trio.call(0, "list.push_right", [b"a", b"b"])
    trio.replicas[2].time = trio.replicas[0].time  # It has seen the other's clock, but not this list.
    trio.call(2, "list.push_right", [b"c"])
    assert trio.settle().call("list.range") == [b"a", b"b", b"c"]


def test_a_concurrent_push_survives_a_trim() -> None:
    trio = Trio()
    trio.call(0, "list.push_right", [b"a", b"b", b"c"])
    trio.settle()
    trio.call(0, "list.trim", 0, 1)
    trio.call(1, "list.push_right", [b"d"])
    assert trio.settle().call("list.range") == [b"a", b"d"]


def test_known_limit_two_replicas_may_pop_the_same_element() -> None:
    trio = Trio()
    trio.call(0, "list.push_right", [b"a", b"b"])
    trio.settle()
    assert trio.call(0, "list.pop_left") == trio.call(1, "list.pop_left") == [b"a"]
    assert trio.settle().call("list.range") == [b"b"]


def test_known_limit_a_set_concurrent_with_a_pop_keeps_the_element() -> None:
    trio = Trio()
    trio.call(0, "list.push_right", [b"a"])
    trio.settle()
    trio.call(0, "list.pop_left")
    trio.call(1, "list.set", 0, b"z")
    assert trio.settle().call("list.range") == [b"z"]


@pytest.mark.parametrize("before", [False, True])
def test_a_chain_of_inserts_never_reaches_the_depth_limit(before: bool) -> None:
    replica = Replica(1)
    replica.call("list.push_right", [b"first", b"last"])
    chain = [b"last" if before else b"first"]
    for number in range(100):
        chain.append(b"%d" % number)
        replica.call("list.insert", chain[-2], chain[-1], before)
    expected = [b"first", *chain[::-1]] if before else [*chain, b"last"]
    assert replica.call("list.range") == expected
    assert max(depth(name) for name in replica.names()) == DEEP


def test_an_insert_between_two_deep_neighbors_is_refused() -> None:
    replica = Replica(1)
    replica.call("list.push_right", [b"first", b"last"])

    def insert_in_the_innermost_gap() -> None:
        beside, before = b"first", False
        for number in range(100):
            value = b"%d" % number
            replica.call("list.insert", beside, value, before)
            beside, before = value, not before

    with pytest.raises(InvalidRequest, match="too many nested inserts"):
        insert_in_the_innermost_gap()
    assert replica.call("list.length") == 30


def test_setting_an_index_out_of_range_is_refused() -> None:
    replica = Replica(1)
    replica.call("list.push_right", [b"a"])
    with pytest.raises(InvalidRequest, match=r"index 1 is out of range for a list of length 1"):
        replica.call("list.set", 1, b"b")


DEEP_CALLS: list[tuple[str, tuple[Any, ...], int]] = [
    ("range", (10_000, 10_010), 2),
    ("get", (-10_000,), 1),
    ("position", (b"12345",), 2),
    ("set", (10_000, b"other"), 3),
    ("insert", (b"12345", b"new", False), 3),
    ("remove", (b"12345", 1), 3),
    ("pop_left", (10,), 4),
    ("pop_right", (10,), 4),
    ("trim", (1_000, None), 3 * (1_000 // PAGE_MEMBERS + 1)),
]
"""Calls on a list of 20,000, and how many of its 320 pages each may decode. A changed page counts three times."""


def long_list(count: int) -> Large:
    large = Large()
    for start in range(0, count, 1_000):
        large.call("list.push_right", [b"%05d" % number for number in range(start, start + 1_000)])
    return large


@pytest.mark.slow
@pytest.mark.parametrize(("name", "arguments", "limit"), DEEP_CALLS, ids=[name for name, _, _ in DEEP_CALLS])
def test_a_call_in_the_middle_decodes_few_pages(
    monkeypatch: pytest.MonkeyPatch, name: str, arguments: tuple[Any, ...], limit: int
) -> None:
    large = long_list(20_000)
    with pages_taken_apart(monkeypatch) as taken:
        large.call(f"list.{name}", *arguments)
    assert 0 < len(taken) <= limit


@pytest.mark.parametrize(
    ("start", "stop"),
    [(0, 0), (4_000, None), (0, 10), (2_000, 2_500), (100, -100), (5, 3), (2_000, None), (1_000, 4_000)],
)
def test_a_large_trim_takes_several_turns_unless_it_keeps_little(
    monkeypatch: pytest.MonkeyPatch, start: int, stop: int | None
) -> None:
    large, values = long_list(5_000), [b"%05d" % number for number in range(5_000)]
    kept = values[start:stop]
    with pages_taken_apart(monkeypatch) as taken:
        assert large.call("list.trim", start, stop) == len(kept)
    assert large.call("list.range") == kept
    assert (large.parts > 1) == (len(kept) >= len(values) - len(kept) > TURN)
    assert large.parts <= (len(values) - len(kept)) / TURN + 2
    assert len(taken) <= 3 * (5_000 / PAGE_MEMBERS + 2 * large.parts)


@pytest.mark.parametrize(("start", "stop"), [(0, 0), (10, 20)])
@pytest.mark.parametrize("is_concurrent", [False, True])
def test_a_trim_of_most_costs_a_replica_what_it_keeps(
    monkeypatch: pytest.MonkeyPatch, start: int, stop: int, is_concurrent: bool
) -> None:
    large = long_list(5_000)
    expected = large.call("list.range", start, stop)
    other = Large(packed.held(packed.wire(large.record or b"")), large.time, issuer=ActorIssuer(8))
    if is_concurrent:
        other.call("list.remove", b"00015", 1)
        other.call("list.set", 0, b"rewritten")
        other.call("list.push_right", [b"unseen"])
        expected = [b"rewritten", *(value for value in expected if value != b"00015"), b"unseen"]
    large.deltas.clear()
    with pages_taken_apart(monkeypatch) as taken:
        large.call("list.trim", start, stop)
        (sent,) = large.deltas
        assert packed.is_well_formed(sent)
        merged = packed.merge(other.record or b"", sent)
    assert len(sent) < 1_000
    assert len(taken) < 10 or is_concurrent
    assert packed.same(merged, packed.merge(sent, other.record or b""))
    other.record = merged
    assert other.call("list.range") == expected


def test_elements_added_between_the_turns_of_a_removal_stay() -> None:
    for name, arguments, count in (("list.trim", [2_000, None], 3_000), ("list.remove", [b"a", 0], 5_000)):
        large, operation = Large(), BY_NAME[name]
        large.call("list.push_right", [b"a"] * 5_000)
        result, rest = large.part(LIST, IMPLEMENTATIONS[operation.number], operation.check(arguments))
        turns = 1
        while rest is not None:
            large.call("list.push_left", [b"first"])
            large.call("list.insert", b"a", b"beside", True)
            large.call("list.pop_right")
            more, rest = large.part(LIST, rest, arguments)
            result, turns = result + more, turns + 1
        assert result == count
        left = large.call("list.range")
        assert left.count(b"first") == left.count(b"beside") == turns - 1 > 0
        assert left.count(b"a") == (count - (turns - 1) if name == "list.trim" else 0)
