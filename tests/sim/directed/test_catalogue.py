"""The directed scenarios, which `sim run --require-coverage` runs."""

from sim.directed.catalogue import DIRECTED, Directed
from sim.directed.script import Script
from sim.runner.coverage import EXPECTED


def test_each_rare_branch_has_a_scenario():
    assert sorted(name for each in DIRECTED for name in each.branches) == sorted(EXPECTED)


def _reset_from_the_second_seed(seed):
    script = Script.of(seed=seed, partition_count=16)
    if seed > 1:
        script.fault(0.2, "reset", first="n1", second="n2")
    return script.scenario()


def test_a_scenario_is_repeated_until_it_reaches_its_branches():
    directed = Directed(_reset_from_the_second_seed, ("fault reset",))
    assert [each.seed for each in directed.runs()] == [1, 2]
