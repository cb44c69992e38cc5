"""The rate limit of anti-entropy."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.repair.anti_entropy.pace import Pace
from dynacache.core.repair.load_meter import LoadMeter


def test_a_debt_delays_the_next_step() -> None:
    pace = Pace(1000, 0.5, 1.0)
    assert pace.ready_s(10.0) <= 10.0
    pace.moved(3000, 10.0)
    assert pace.room_bytes(10.0) == 0
    assert pace.ready_s(10.0) == 12.0
    assert pace.ready_s(11.5) == 12.0
    assert pace.pauses == 2
    assert pace.ready_s(12.1) <= 12.1


def test_the_burst_is_one_second() -> None:
    pace = Pace(1000, 0.5, 1.0)
    assert pace.room_bytes(1e6) == 1000


def test_idle_time_before_a_large_message_does_not_pay_for_it() -> None:
    pace = Pace(1000, 0.5, 1.0)
    pace.moved(5000, 100.0)
    assert pace.ready_s(100.0) == 104.0


@pytest.mark.parametrize(
    ("load", "step_s", "is_hurried", "steps_per_s"),
    [(0.1, 0.008, False, 100), (0.9, 0.008, False, 12.5), (0.9, 0.008, True, 100), (0.9, 0.5, False, 1)],
    ids=["its own work is no load", "a tenth of a core", "a lag does not wait", "it never stops"],
)
def test_repair_yields_to_other_work(load: float, step_s: float, is_hurried: bool, steps_per_s: float) -> None:
    steps = []
    now_s = 0.0
    pace = Pace(10**9, 0.5, 1.0, LoadMeter(lambda: load * now_s + step_s * len(steps)))
    for tick in range(1500):
        now_s = tick / 100
        pace.meter.measure(now_s)
        if is_hurried:
            pace.hurry(now_s)
        if pace.ready_s(now_s) <= now_s:
            with pace.working(now_s):
                steps.append(now_s)
    assert sum(at_s >= 5 for at_s in steps) / 10 == pytest.approx(steps_per_s, rel=0.11)


@given(st.lists(st.tuples(st.floats(0.0, 2.0), st.integers(1, 5000)), max_size=60))
def test_the_rate_holds_over_any_interval(steps: list[tuple[float, int]]) -> None:
    pace = Pace(1000, 0.5, 1.0)
    now_s, moved, largest = 0.0, 0, 0
    for wait_s, size_bytes in steps:
        now_s += wait_s
        if pace.ready_s(now_s) <= now_s:
            pace.moved(size_bytes, now_s)
            moved += size_bytes
            largest = max(largest, size_bytes)
    assert moved <= 1000 * now_s + 1000 + largest
    assert pace.moved_bytes == moved


def test_a_node_that_is_saturated_on_a_third_of_a_core_gives_repair_a_tenth_of_that() -> None:
    steps = []
    now_s = 0.0

    def cpu_s():
        return 0.3 * now_s + 0.001 * len(steps)

    pace = Pace(10**9, 0.5, 1.0, LoadMeter(cpu_s, lambda: 2 * cpu_s()))
    for tick in range(1500):
        now_s = tick / 100
        pace.meter.measure(now_s)
        if pace.ready_s(now_s) <= now_s:
            with pace.working(now_s):
                steps.append(now_s)
    assert 0.001 * sum(at_s >= 5 for at_s in steps) / 10 == pytest.approx(0.1 / 3, rel=0.11)
