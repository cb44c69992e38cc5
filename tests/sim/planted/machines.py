"""Planted bugs that mistake a worker for a machine."""

from dynacache.core.runtime.machines import Machines
from sim.directed.script import Script
from sim.faults.draw import node_names
from sim.runner.run import Scenario
from sim.scenario.machines import workers_beside
from tests.sim.planted.bug import Bug, Patch


def _cut_off_and_lost() -> Scenario:
    """A client writes to a machine that reaches no other, and the machine dies before it is reconnected."""
    script = Script.of(nodes=6, workers=2)
    workers = workers_beside(script.options, script.owners()[0])
    script.part(1.0, 8.0, workers)
    for worker in workers:
        script.disconnect(1.1, worker)
    script.hide(0.5, 8.0, 0, [node for node in node_names(script.options) if node not in workers])
    for at_s in (2.0, 3.0, 4.0):
        script.set(at_s)
    for worker in workers:
        script.fault(7.0, "crash", node=worker, down_s=2.0)
    return script.scenario(10.0)


BUGS = (
    Bug(
        "a machine is its own quorum", "I1",
        "a worker counts as the fallback node for an owner, beside another replica on its machine",
        (Patch(Machines, "may_replace", lambda original: lambda *_: True),), _cut_off_and_lost,
        lambda scenario: scenario.options.workers > 1,
    ),
)  # fmt: skip
