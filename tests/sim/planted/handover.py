"""Planted bugs in the handover of coordination."""

from dynacache.core.node.health.handover import Handover
from sim.directed.script import Script
from sim.runner.run import Scenario
from sim.scenario.draws import Draws
from sim.workload import planned_restarts
from tests.sim.planted.bug import Bug, Patch


def _restart() -> Scenario:
    """A rolling restart on a slow network, where many writes are in flight at any time."""
    script = Script.of(
        planned_restarts=True, duration_s=44.0, clients=8, http_clients=2, delay_mean_s=0.02, fsync="everysec"
    )
    draws = Draws(script.options.seed)
    script.operations += planned_restarts.draw(script.options, draws)
    script.faults += planned_restarts.faults(script.options, draws)
    return script.scenario()


def _has_restarts(scenario: Scenario) -> bool:
    return scenario.options.planned_restarts


BUGS = (
    Bug(
        "a handover leaves writes unfinished", "I27",
        "the new coordinator starts while writes of the old one are in flight",
        (Patch(Handover, "_finish_writes", lambda original: lambda self: iter(())),), _restart, _has_restarts,
    ),
    Bug(
        "a returning node coordinates at once", "I27",
        "a node that has restarted does not wait for the nodes that coordinated its keys",
        (Patch(Handover, "start", lambda original: lambda self: None),), _restart, _has_restarts,
    ),
)  # fmt: skip
