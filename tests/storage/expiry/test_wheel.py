"""The wheel hands out every key once, at its second and never before, whatever its life and whoever slept meanwhile."""

import gc
import sys
from collections import defaultdict
from collections.abc import Sequence

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.storage.expiry.wheel import BUCKET_BYTES, ExpiryWheel

NOW_S = 1_700_000_000
HOUR_S = 3_600
DAY_S = 24 * HOUR_S
YEAR_S = 365 * DAY_S
SHARDS = 8


@attrs.define
class Bench:
    """A wheel, and beside it the due second of every (shard, key) that is in it."""

    model: dict[tuple[int, bytes], int] = attrs.field(factory=dict)
    wheel: ExpiryWheel = attrs.field(init=False)
    asked: int = 0
    """Of how many keys the wheel has asked when they are due: so many were moved."""

    def __attrs_post_init__(self) -> None:
        self.wheel = ExpiryWheel(self._dues_of)
        self.wheel.extend(SHARDS)

    def _dues_of(self, entries: Sequence[tuple[bytes, int]]) -> list[int]:
        self.asked += len(entries)
        return [self.model[shard, key] for key, shard in entries]

    def put(self, key: bytes, due: int) -> None:
        """Let a key be due at a second, also one that was due at another."""
        place = len(key) % SHARDS, key
        self.remove(key)
        self.model[place] = due
        self.wheel.add(*place, due)

    def remove(self, key: bytes) -> None:
        place = len(key) % SHARDS, key
        if place in self.model:
            self.wheel.remove(*place, self.model.pop(place))

    def slice(self, now_ms: int, count: int) -> tuple[list[int], int]:
        """Do what a store does in one slice; return the due seconds of what was handed out, and the looks."""
        looked = self.wheel.divide(now_ms, count, late=True)
        taken = self.wheel.take(now_ms, count - looked)
        looked += len(taken)
        if looked < count:
            looked += self.wheel.divide(now_ms, count - looked)
        return [self.model.pop((shard, key)) for key, shard in taken], looked

    def bucket_count(self) -> int:
        return sum(len(level.buckets) for level in self.wheel._levels)


LIVES_S = st.one_of(
    st.integers(0, 90),
    st.integers(0, 2 * HOUR_S),
    st.integers(0, 100 * DAY_S),
    st.integers(0, 30 * YEAR_S),
    st.sampled_from([HOUR_S + 1, DAY_S + 1, 61 * DAY_S + 1]),
)
PAUSES_MS = st.one_of(
    st.integers(0, 3_000), st.integers(0, 5_000_000), st.integers(0, 10**10), st.integers(-(10**8), 10**8)
)
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), st.integers(0, 60), LIVES_S),
        st.tuples(st.just("remove"), st.integers(0, 60), st.just(0)),
        st.tuples(st.just("pass"), st.integers(1, 40), PAUSES_MS),
    ),
    max_size=120,
)


@given(STEPS, st.booleans())
def test_any_lives_pauses_and_removals_against_a_dictionary(steps: list[tuple[str, int, int]], told: bool) -> None:
    bench, now_ms = Bench(), 1000 * NOW_S
    if told:
        bench.slice(now_ms, 1)
    for kind, number, extent in steps:
        if kind == "put":
            bench.put(b"%d" % 3**number, now_ms // 1000 + extent)
        elif kind == "remove":
            bench.remove(b"%d" % 3**number)
        else:
            now_ms += extent
            due_count = sum(due * 1000 <= now_ms for due in bench.model.values())
            assert bench.wheel.due_count(now_ms) >= due_count
            taken, looked = bench.slice(now_ms, number)
            assert all(due * 1000 <= now_ms for due in taken), "never early"
            assert looked >= number or len(taken) == due_count, "in time: all of it, unless the slice was used up"
            next_due_ms = bench.wheel.next_due_ms()
            assert looked >= number or next_due_ms is None or next_due_ms > now_ms
        assert bench.wheel.count == len(bench.model)
        assert bench.wheel.contents() == bench.model
        assert bench.wheel.recount_bytes() == bench.wheel.size_bytes
    while bench.slice(1000 * (now_ms + 100 * YEAR_S), 50)[1] >= 50:
        pass
    assert bench.wheel.size_bytes == bench.wheel.count == 0


@given(st.lists(st.tuples(LIVES_S, st.booleans()), min_size=1, max_size=60))
def test_whoever_looks_when_told_hands_out_each_key_in_its_second(lives: list[tuple[int, bool]]) -> None:
    """A year of lives is passed in steps from one announced instant to the next."""
    bench = Bench()
    bench.slice(1000 * NOW_S, 1)
    for number, (life_s, stays) in enumerate(lives):
        bench.put(b"%d" % 3**number, NOW_S + life_s)
        if not stays:
            bench.remove(b"%d" % 3**number)
    while (next_ms := bench.wheel.next_due_ms()) is not None:
        assert bench.wheel.due_count(next_ms - 1) == 0
        taken, looked = bench.slice(next_ms, 10**6)
        assert looked < 10**6
        assert {1000 * due for due in taken} <= {next_ms}
    assert not bench.model


def test_a_wide_bucket_is_divided_in_small_slices_long_before_its_seconds_come() -> None:
    bench, count, now_ms = Bench(), 60_000, 1000 * NOW_S
    bench.slice(now_ms, 1)
    for number in range(count):
        bench.put(b"%d" % number, NOW_S + 30 * DAY_S + number % 50)
    assert bench.bucket_count() <= 2
    slices = 0
    while (next_ms := bench.wheel.next_due_ms()) is not None and next_ms < 1000 * (NOW_S + 30 * DAY_S):
        now_ms, asked = max(next_ms, now_ms + 50), bench.asked
        taken, looked = bench.slice(now_ms, 1_000)
        assert not taken
        assert bench.asked - asked <= min(1_000, looked)
        slices += 1
    assert 2 * count / 1_000 <= slices <= 4 * count / 1_000
    assert now_ms < 1000 * (NOW_S + 30 * DAY_S - HOUR_S + 60), "an hour before, and it took less than a minute"
    assert bench.bucket_count() == 50
    assert bench.wheel.due_count(1000 * (NOW_S + 30 * DAY_S)) == count / 50


def test_who_slept_until_a_wide_bucket_had_begun_comes_to_what_is_late_first() -> None:
    bench = Bench()
    bench.slice(1000 * NOW_S, 1)
    for number in range(500):
        bench.put(b"late:%d" % number, NOW_S + 3 * HOUR_S)
    for number in range(20_000):
        bench.put(b"later:%d" % number, NOW_S + 4 * HOUR_S)
    now_ms = 1000 * (NOW_S + 3 * HOUR_S)
    assert bench.wheel.due_count(now_ms) == 500
    taken = [due for _ in range(14) for due in bench.slice(now_ms, 100)[0]]
    assert taken == [NOW_S + 3 * HOUR_S] * 500
    assert bench.wheel.due_count(now_ms) == 0


def test_buckets_are_bounded_whatever_the_lives() -> None:
    bench = Bench()
    bench.slice(1000 * NOW_S, 1)
    for number in range(40_000):
        bench.put(b"%d" % number, NOW_S + int(10 * YEAR_S ** (number / 40_000)))
    assert bench.bucket_count() <= 8_000 + 120 * 10


@pytest.mark.parametrize("life_s", [20, 2 * DAY_S])
def test_setting_and_removing_one_key_for_ever_leaves_one_empty_bucket(life_s: int) -> None:
    bench = Bench()
    bench.slice(1000 * NOW_S, 1)
    for _ in range(10_000):
        bench.put(b"lock", NOW_S + life_s)
    bench.remove(b"lock")
    assert bench.wheel.size_bytes == BUCKET_BYTES
    assert bench.bucket_count() == 1
    assert bench.slice(1000 * (NOW_S + life_s), 10)[0] == []
    assert bench.wheel.size_bytes == 0


@pytest.mark.parametrize("life_s", [9, 9 * DAY_S])
def test_a_bucket_that_is_emptied_at_random_shrinks(life_s: int) -> None:
    bench = Bench()
    bench.slice(1000 * NOW_S, 1)
    keys = [b"%d" % number for number in range(20_000)]
    for key in keys:
        bench.put(key, NOW_S + life_s)
    full = bench.wheel.size_bytes
    for key in keys[: 19 * len(keys) // 20]:
        bench.remove(key)
    assert bench.wheel.recount_bytes() == bench.wheel.size_bytes < full / 4


@pytest.mark.parametrize("life_s", [9, 9 * DAY_S])
def test_an_entry_costs_no_more_than_a_dictionary_slot_and_the_collector_does_not_see_it(life_s: int) -> None:
    wheel = Bench().wheel
    wheel.divide(1000 * NOW_S, 1)
    keys = [b"%d" % number for number in range(100_000)]
    for key in keys:
        wheel.add(5, key, NOW_S + life_s)
    assert wheel.size_bytes / len(keys) < 33
    tracked: dict[bool, int] = defaultdict(int)
    (bucket,) = [bucket for level in wheel._levels for bucket in level.buckets.values()]
    for chunk in bucket:
        tracked[gc.is_tracked(chunk)] += len(chunk)
    assert tracked == {False: len(keys)}
    shards = {shard for chunk in bucket for shard in map(id, chunk.values())}
    assert len(shards) == 1, "all entries of a shard share one number object"
    assert all(sys.getsizeof(level.buckets) + sys.getsizeof(level.order) < 1_000 for level in wheel._levels)
