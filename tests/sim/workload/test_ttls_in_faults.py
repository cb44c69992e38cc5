"""Through each kind of fault, touches lose no increment, member or TTL change."""

import pytest

from sim.directed.script import Script
from sim.faults.draw import node_names
from sim.runner.run import run_scenario
from sim.scenario.draws import Draws
from sim.workload import ttls_in_faults

FAULTS = {
    "pause": lambda node, other: {"node": node, "duration_s": 1.0},
    "cut": lambda node, other: {"sources": [other], "targets": [node], "duration_s": 3.0},
    "split": lambda node, other: {"side": [node], "duration_s": 3.0},
    "delay": lambda node, other: {"node": node, "extra_s": 0.6, "duration_s": 3.0},
    "reset": lambda node, other: {"first": node, "second": other},
    "crash": lambda node, other: {"node": node, "down_s": 1.0},
    "drain": lambda node, other: {"node": node, "duration_s": 1.0},
    "leave": lambda node, other: {"node": node, "down_s": 3.0},
}


def scenario_of(kind, seed):
    script = Script.of(seed=seed, nodes=4, partition_count=16, duration_s=8.0, ttls_in_faults=True)
    script.fault(3.0, kind, **FAULTS[kind](*node_names(script.options)[:2]))
    script.operations += ttls_in_faults.draw(script.options, Draws(seed), script.faults)
    return script.scenario(8.0)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "kind"), list(enumerate(FAULTS, 1)))
def test_one_fault_loses_nothing(seed, kind):
    result = run_scenario(scenario_of(kind, seed))
    assert (result.verdict, result.violations) == ("held", ())
