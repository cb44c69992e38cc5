"""Writes that wait for one slow node: others pass them, and those that are refused as busy leave no trace."""

import pytest

from sim.directed.crowds import crowd_at_a_slow_node
from sim.runner.run import run_scenario
from sim.scenario.drawn_options import draw
from sim.world.admitting import PACED
from tests.sim.planted.bug import active
from tests.sim.planted.catalogue import BUGS


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "nodes"), [("pause", 3), ("slow", 3), ("delay", 4)])
def test_bystanders_wait_only_if_coordinators_share_their_credit(fault, nodes):
    scenario = crowd_at_a_slow_node(1, fault, nodes)
    result = run_scenario(scenario, keep=True)
    assert (result.verdict, result.violations) == ("held", ())
    assert result.coverage[PACED]
    names = {name for each in scenario.operations for name in each.arguments.get("names", ())}
    assert {write.key.decode() for write in result.evidence.crowd_writes} == names
    with active(BUGS["coordinators share one credit"]):
        assert {each.invariant for each in run_scenario(scenario).violations} == {"I33"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 4])
def test_bystanders_do_not_wait_when_the_crowd_moves_to_the_next_owner(seed):
    result = run_scenario(crowd_at_a_slow_node(seed, "pause"))
    assert (result.verdict, result.violations) == ("held", ())


@pytest.mark.slow
def test_a_refused_write_that_runs_is_found_at_its_start_and_in_the_stores():
    with active(BUGS["a busy refusal stays in the backlog"]):
        violations = run_scenario(crowd_at_a_slow_node()).violations
    assert {each.key is None for each in violations if each.invariant == "I32"} == {True, False}


def test_every_seed_has_admission_control_and_a_fifth_have_little_credit():
    credits = [draw(seed).pacing_credit for seed in range(300)]
    assert min(credits) == 4
    assert 40 <= sum(credit <= 12 for credit in credits) <= 80
