"""What the soak makes of its samples."""

import os

import attrs
import pytest

from dynacache.bench.load.phases import Found
from dynacache.bench.memory.soak import Memory, SoakFigures, Watch, merged


def test_samples_are_summed_up_as_parts_of_the_limit() -> None:
    watch = Watch(os.getpid())
    watch.samples += [(1.0, 50), (2.0, 90), (3.0, 100), (4.0, 104), (9.0, 500)]
    assert watch.between(2.0, 4.0, 100) == Memory(0.9, 1.0, 1.04, 3)
    assert watch.between(5.0, 6.0, 100) == Memory(0.0, 0.0, 0.0, 0)


def test_a_look_is_a_sample_and_none_of_a_process_that_is_not_there() -> None:
    watch, nobody = Watch(os.getpid()), Watch(2**22 + 1)
    watch.sample()
    nobody.sample()
    assert [counted > 10 * 2**20 for _, counted in watch.samples] == [True]
    assert nobody.samples == []


def test_the_mixture_above_is_priced_at_what_its_parts_cost_below() -> None:
    inserting = Found(1_000, 0, 0, 1, 1.0, 1.0, 1.0, 1.0, 1.0, 0, 0.03)
    below = Found(1_000, 0, 0, 1, 1.0, 1.0, 1.0, 1.0, 1.0, 0, 0.02, 100)
    churn = Found(1_000, 0, 50, 1, 1.0, 1.0, 1.0, 1.0, 1.0, 0, 0.048, 100)
    memory = Memory(0.9, 1.0, 1.0, 10)
    figures = SoakFigures(100, 1.0, inserting, below, inserting, churn, memory, memory, (memory,), {})
    assert churn.missing_share == 0.5
    assert figures.kept_of_inserts == (1.0, 1.0)
    assert figures.kept_of_mixture == pytest.approx((0.4 * 30 + 0.6 * 20) / 48)
    assert figures.kept_cpu_rate == pytest.approx(20 / 48)
    nothing = attrs.evolve(inserting, requests=0)
    idle = attrs.evolve(figures, inserting=nothing)
    assert (idle.kept_of_inserts, idle.kept_of_mixture) == ((0.0, 0.0), 0.0)


def test_phases_are_summed_up_and_what_was_worst_in_one_is_told() -> None:
    first = Found(1_000, 1, 10, 500, 2.0, 1.0, 3.0, 7.0, 5.0, 0, 1.5, 100)
    second = Found(3_000, 0, 20, 700, 4.0, 3.0, 2.0, 9.0, 4.0, 2, 3.5, 300)
    assert merged([first, second]) == Found(4_000, 1, 30, 1_200, 6.0, 2.0, 3.0, 9.0, 5.0, 2, 5.0, 400)
