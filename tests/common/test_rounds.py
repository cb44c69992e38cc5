"""The times at which near caches and Redis listeners poll."""

import math
from itertools import pairwise
from random import Random

import pytest

from dynacache.client.channels import listening
from dynacache.client.near import Tracking
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.serializers import BUILT_IN
from dynacache.client.watching import Conversations
from dynacache.common.rounds import Pace, Schedule
from dynacache.common.wire.messages import EVENTS, HAPPENED, SUBSCRIBED
from dynacache.common.wire.requests import field_of
from dynacache.core.redis.tracking.feed import SILENCE_S, NamedChanges

ROUND_TRIP_S = 0.001
SECONDS = 20


def poll_times(interest, node_count, *, changes_per_s, begin_s=0.0):
    """Return when one of so many nodes is polled."""
    nodes = [Endpoint((f"n{number}", 1), f"n{number}") for number in range(node_count)]
    [one, *_], _ = Conversations(interest, Random(1)).follow(nodes)
    now_s, times = begin_s, []
    while now_s < SECONDS:
        call = one.next_call()
        if call.message[0] == EVENTS:
            times.append(now_s)
            now_s += 0 if changes_per_s else field_of(call.message, "wait_ms") / 1000
            call.reply = [HAPPENED, 1, math.ceil(now_s * changes_per_s), 0, []]
        else:
            call.reply = [SUBSCRIBED, 1, one.number]
        now_s += ROUND_TRIP_S
        one.answered(call, 0)
        now_s += one.delay_s(now_s)
    return times


@pytest.mark.parametrize(
    ("node_count", "bound_s", "polls_per_s"),
    [(3, 1, 60), (12, 1, 60), (12, 30, 7.3), (80, 1, 160), (80, 3, 56), (192, 7, 55), (3, 30, 2)],
)
def test_the_polls_of_a_near_cache_under_writes(node_count, bound_s, polls_per_s):
    times = poll_times(Tracking(bound_s), node_count, changes_per_s=200)
    assert node_count * (len(times) - 2) / (times[-1] - times[1]) == pytest.approx(polls_per_s, rel=0.02)


@pytest.mark.parametrize("changes_per_s", [0, 200])
@pytest.mark.parametrize("node_count", [1, 3, 7, 8, 13, 14, 80, 192])
@pytest.mark.parametrize(
    ("interest", "bound_s"), [(Tracking(0.1), 0.1), (Tracking(1), 1), (Tracking(7), 7), (NamedChanges(), SILENCE_S)]
)
def test_a_heartbeat_arrives_well_before_the_previous_one_is_too_old(interest, bound_s, node_count, changes_per_s):
    times = poll_times(interest, node_count, changes_per_s=changes_per_s)
    wait_s = interest.pace(node_count).wait_s
    assert max(later + wait_s - asked for asked, later in pairwise(times)) < 0.7 * bound_s


def test_all_nodes_are_polled_together():
    first, second = (poll_times(Tracking(1), 12, changes_per_s=200, begin_s=begin_s) for begin_s in (0.01, 0.13))
    assert first[1:] == pytest.approx(second[1:])


def test_a_timer_that_fires_early_causes_no_second_poll_in_its_round():
    schedule, pace = Schedule(), Pace(0.0, 0.5)
    assert schedule.delay_s(pace, 10.25, 1) == pytest.approx(0.25)
    assert schedule.delay_s(pace, 10.499, 1) == pytest.approx(0.501)


def test_a_busy_node_is_polled_before_its_log_overflows():
    times = poll_times(Tracking(100), 3, changes_per_s=20_000)
    assert max(later - asked for asked, later in pairwise(times[1:])) == pytest.approx(0.1, abs=0.01)


def test_messages_are_polled_without_a_pause():
    assert listening(b"", BUILT_IN, ["news"], ()).pace(80).interval_s == 0
