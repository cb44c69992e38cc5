"""A link's idle round trip follows the network, and not the load of its nodes."""

import math

import pytest

from dynacache.core.runtime.distance import LAG_MEMORY_S, RECENT_ANSWERS, Distance, LoopLags


def after(distance, *answers_s, lag_s=0.0):
    for elapsed_s in answers_s:
        distance.asked(0.0)
        distance.answered(elapsed_s, 0, lag_s)
    return distance.round_trip_s


def test_it_rises_after_several_slow_answers_and_falls_with_one_quick_one():
    distance = Distance()
    assert after(distance, 0.001, *[0.4] * (RECENT_ANSWERS - 1)) == 0.001
    assert after(distance, 0.15) == 0.15
    assert after(distance, 0.002) == 0.002


@pytest.mark.parametrize("lag_s", [0.5, math.inf])
def test_the_slow_answers_of_a_busy_or_older_peer_leave_it_as_it_is(lag_s):
    assert after(Distance(), 0.15, *[0.6] * 100, lag_s=lag_s) == 0.15


def test_pings_that_were_lost_are_not_timed():
    distance = Distance()
    distance.asked(0.0)
    distance.reconnected()
    distance.answered(4.0, 0, 0.0)
    distance.asked(4.0)
    distance.asked(5.0, 7)
    distance.answered(5.25, 7, 0.0)
    assert distance.round_trip_s == 0.25


def test_the_longest_recent_lag_counts():
    lags = LoopLags()
    for now_s, lag_s in [(0.0, 0.1), (0.5, 0.3), (1.0, 0.2)]:
        lags.add(lag_s, now_s)
    assert [lags.longest_s(LAG_MEMORY_S + later_s) for later_s in (-0.5, 0.5, 1.0)] == [0.3, 0.2, 0.0]
