"""Trims come where they give back what stays free, and less and less often where they do not."""

import itertools
from collections.abc import Callable

from dynacache.storage.memory.waste import SETTLE_S, Waste

MIB = 2**20
USED = 1_000 * MIB


def trims_of(wasted: Callable[[float, float], int], seconds: float) -> list[float]:
    """Return when trims were asked for; ``wasted`` tells what is resident for nothing at a second, by that and the time
    since the last trim."""
    waste, trims = Waste(), [-1e9]
    for now_s in (step / 10 for step in range(int(seconds * 10))):
        wasted_bytes = wasted(now_s, now_s - trims[-1])
        if waste.calls_for_trim(wasted_bytes, USED, now_s):
            waste.trimmed(wasted_bytes, now_s)
            trims.append(now_s)
    return trims[1:]


def gaps(trims: list[float]) -> list[float]:
    return [round(after - before, 1) for before, after in itertools.pairwise(trims)]


def test_a_little_waste_is_tolerated_for_ever() -> None:
    assert trims_of(lambda now_s, since_s: 190 * MIB, 600) == []


def test_a_trim_that_gives_nothing_back_is_tried_less_and_less_often() -> None:
    assert gaps(trims_of(lambda now_s, since_s: 300 * MIB, 1_500)) == [10, 20, 40, 80, 160, 300, 300, 300]


def test_what_a_heap_takes_again_within_a_second_was_no_waste() -> None:
    assert gaps(trims_of(lambda now_s, since_s: int(300 * MIB * min(1.0, since_s)), 100)) == [10, 20, 40]


def test_more_waste_than_the_last_trim_left_calls_for_the_next_at_once() -> None:
    trims = trims_of(lambda now_s, since_s: 300 * MIB if now_s < 50 else 310 * MIB, 60)
    assert [trim for trim in trims if trim > 31] == [50.0]


def test_trims_that_help_come_as_often_as_there_is_waste_again() -> None:
    trims = trims_of(lambda now_s, since_s: int(50 * MIB * min(10.0, since_s)), 80)
    assert len(trims) > 15
    assert set(gaps(trims)) == {4.1}
    assert min(gaps(trims)) > SETTLE_S


def test_beyond_the_limit_a_trim_is_worth_its_pause_whatever_the_last_one_did() -> None:
    waste, trims = Waste(), []
    for step in range(60):
        if waste.calls_for_trim(0, USED, step / 10, is_pressing=True):
            waste.trimmed(0, step / 10)
            trims.append(step / 10)
    assert trims == [0, 1, 2, 3, 4, 5]
