"""The options choose the paths of sets and gets, and both builds take the same steps on them."""

import pytest

from sim.directed.promotions import steady
from sim.runner.run import draw_scenario, run_scenario
from sim.world.paths import ADDITIONS, DIRECT_ADDITIONS, DIRECT_SETS, RELAYED_GETS, SETS, summary
from tests.sim.planted.pure import call_in_pure_build


@pytest.mark.parametrize(("direct_writes", "compiled_loop"), [(True, True), (True, False), (False, True)])
def test_the_options_choose_the_paths(direct_writes, compiled_loop):
    script = steady(1, direct_writes=direct_writes, compiled_loop=compiled_loop, http_clients=1)
    for step in range(9):
        script.set(2.1 + step / 10, client=1, plain=True)
        for delay_s in (0.0, 0.001):  # the second get arrives while the loop still runs for the first
            script.get(2.15 + step / 10 + delay_s, level=1, plain=True, gateway=step)
    result = run_scenario(script.scenario())
    coverage = result.coverage
    assert result.verdict == "held"
    assert (coverage[SETS], coverage.get(DIRECT_SETS, 0)) == (10, 10 * direct_writes)
    assert ("a direct write between turns" in coverage) == (direct_writes and compiled_loop)
    assert (RELAYED_GETS in coverage) == compiled_loop
    assert ("a call of the loop took a further arrival" in coverage) == compiled_loop


def test_the_summary_gives_the_shares_of_direct_writes():
    line = summary({SETS: 8, DIRECT_SETS: 6, ADDITIONS: 4, DIRECT_ADDITIONS: 2, RELAYED_GETS: 3})
    assert line == "75% of 8 sets were direct, as were 50% of 4 additions, and 3 gets were relayed"
    assert summary({}).startswith("0% of 0 sets")


@pytest.mark.slow
def test_both_builds_give_the_same_trace():
    scenario = draw_scenario(1, production=True, nodes=4, http_clients=2, fsync="everysec", duration_s=8.0)
    result = run_scenario(scenario)
    assert result.coverage[DIRECT_SETS]
    assert result.coverage[RELAYED_GETS]
    assert call_in_pure_build(run_scenario, scenario).trace_hash == result.trace_hash
