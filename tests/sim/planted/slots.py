"""Planted bugs in the order of writes to one hash slot."""

from collections.abc import Callable

from dynacache.core.coordinator.dispatch.slot_order import SlotOrder
from dynacache.core.coordinator.request.sequences import Sequences
from sim.directed.script import Script
from sim.runner.run import Scenario
from sim.workload import slot_pipelines
from tests.sim.planted.bug import Bug, Patch


def pipelines_in_one_slot(seed: int = 1) -> Scenario:
    """Return the scenario of ``workload.slot_pipelines``. One node is no owner, and all are some way apart."""
    script = Script.of(seed=seed, nodes=4, partition_count=16, namespaces=1, first_slotted=True, redis_per_s=1.0)
    script.operations += slot_pipelines.pipelines(script.options)
    for node in ("n1", "n2", "n3"):
        script.fault(0.5, "delay", node=node, duration_s=2.0, extra_s=0.01)
    return script.scenario(3.0)


def _dropping(original: Callable[[SlotOrder, int], None]) -> Callable[[SlotOrder, int], None]:
    def disconnected(self: SlotOrder, connection: int) -> None:
        self.latest_writes.pop(connection, None)
        original(self, connection)

    return disconnected


BUGS = (
    Bug(
        "a sequence is forwarded without its number", "I34",
        "the coordinator runs the forwarded writes to one slot concurrently",
        (Patch(Sequences, "begin", lambda original: lambda *_: None),), pipelines_in_one_slot,
    ),
    Bug(
        "a slot's queue ends with its connection", "I34",
        "the waiting writes of a sender that does not read its replies are dropped",
        (Patch(SlotOrder, "disconnected", _dropping),), pipelines_in_one_slot,
    ),
)  # fmt: skip
