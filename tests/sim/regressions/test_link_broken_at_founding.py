"""Two founders lose each other just after bootstrap, and a set then races an increment.

Those two used to speak protocol 1 until they had met. There an increment brings back the subtotal that a set has
replaced. Seed 17 found it. This scenario measures the moment of the founding, so other changes cannot move it.
"""

import pytest

from dynacache.cluster.bootstrap.founding import Founding
from dynacache.types import Level
from sim.directed.script import Script
from sim.faults.draw import STARTUP_S
from sim.recording.history import OperationKind
from sim.runner.run import Scenario, run_scenario
from sim.world.heap import START_S
from sim.world.world import World
from tests.sim.planted.bug import Bug, Patch, active

RACES = 12


def first_founder_serves_s(script: Script) -> float:
    world = World(script.options)
    world.begin()
    assert world.advance_until(lambda: any(each.node for each in world.machines.values()), STARTUP_S, 0.0001)
    return world.heap.now_s - START_S


def scenario() -> Scenario:
    script = Script.of(partition_count=16)
    first, _, last = owners = script.owners()
    script.between(first_founder_serves_s(script) - STARTUP_S, 10.0, [first], [last])
    for step, key in enumerate(script.keys_of(owners, RACES)):
        script.at(0.5, OperationKind.INCREMENT, key, delta=1)
        script.at(2.0 + step / 10 + step / 1_000, OperationKind.INCREMENT, key, delta=2)
        script.set(2.0 + step / 10, key=key, client=1, owner=1, level=Level.STRICT_QUORUM.value)
    return script.scenario()


@pytest.mark.slow
def test_a_set_replaces_the_subtotal():
    result = run_scenario(scenario())
    assert (result.verdict, result.violations) == ("held", ())


@pytest.mark.slow
def test_the_scenario_shows_the_bug():
    patch = Patch(Founding, "common_version", lambda _: 1)
    with active(Bug("founders begin with protocol 1", "I3", "", (patch,), scenario)):
        result = run_scenario(scenario())
    assert any(each.invariant == "I3" and "is held at the end" in each.text for each in result.violations)
