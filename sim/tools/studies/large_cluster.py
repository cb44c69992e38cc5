"""The `scale` command: a large cluster gains a machine and loses another, under a light load.

So many nodes are never all idle at once, so this has phases of its own, and runs the checkers that need no rest.
"""

import gc
import time
from collections.abc import Callable, Iterator
from typing import Annotated, Final, NamedTuple

from cyclopts import Parameter, validators
from rich.console import Console

from dynacache.common.placement.table import MemberState

from ...checkers import CHECKERS
from ...faults.schedule import Fault
from ...options import Options
from ...recording.history import Outcome
from ...scenario.machines import workers_beside
from ...workload.operations import draw as draw_workload
from ...world.world import World

_INVARIANTS: Final = ("I1", "I9", "I21")
_PHASE_LIMIT_S: Final = 300.0
_NEVER_S: Final = 1e6
_PARTITIONS_PER_NODE: Final = 16


class _Phase(NamedTuple):
    name: str
    is_done: Callable[[], bool]


def scale(
    *,
    machines: Annotated[int, Parameter(help="Machines after the join.", validator=validators.Number(gte=5))] = 64,
    workers: Annotated[int, Parameter(help="Nodes per machine.", validator=validators.Number(gte=1))] = 4,
    seed: Annotated[int, Parameter(help="The seed, which determines the whole run.")] = 1,
) -> int:
    """Join a machine to a large cluster, lose another, and check that no write is lost."""
    options = Options(
        seed=seed,
        nodes=(machines - 1) * workers,
        joiners=workers,
        workers=workers,
        zones=3,
        partition_count=1 << (_PARTITIONS_PER_NODE * machines * workers - 1).bit_length(),
        keys=500,
        duration_s=30.0,
        change_interval_s=0.5,
    )
    gc.disable()  # collecting among millions of live objects would take most of the time
    try:
        return _run(World(options), Console(markup=False, highlight=False))
    finally:
        gc.enable()


def _run(world: World, console: Console) -> int:
    for phase in _phases(world):
        virtual_s = world.heap.now_s
        cpu_s = time.process_time()
        if not world.advance_until(phase.is_done, _PHASE_LIMIT_S, step_s=1.0):
            console.print(f"{phase.name}: {world.failure or 'did not finish'}")
            return 1
        console.print(f"{phase.name}: {world.heap.now_s - virtual_s:.0f} s, {time.process_time() - cpu_s:.0f} s of CPU")
    evidence = world.evidence(converged=False)
    violations = [violation for name in _INVARIANTS for violation in CHECKERS[name](evidence)]
    for violation in violations:
        console.print(f"{violation.invariant}: {violation.text}")
    failed = sum(each.outcome is not Outcome.OK for each in evidence.history)
    console.print(f"{len(evidence.history)} operations, {failed} failed, {len(violations)} violations")
    return 1 if violations else 0


def _phases(world: World) -> Iterator[_Phase]:
    """Begin each phase once the caller has waited for the one before."""
    options = world.options

    def inject(kind: str, nodes: list[str], **arguments: float) -> None:
        for node in nodes:
            world.trouble.apply(Fault(world.heap.now_s - world.safety_began_s, kind, {"node": node, **arguments}))

    def all_know(names: list[str], state: MemberState) -> bool:
        tables = [each.node.members.table.entries for each in world.machines.values() if each.node is not None]
        return all(name in table and table[name].state is state for table in tables for name in names)

    world.begin(reads_gauges=False)
    yield _Phase(f"{options.nodes} nodes form a cluster", lambda: world.founders_serve() and world.is_linked())

    world.begin_safety(draw_workload(options, world.draws), ())
    joining = workers_beside(options, "j1")
    inject("join", joining)
    yield _Phase("a machine joins", lambda: all_know(joining, MemberState.NORMAL) and world.is_filled())

    lost = workers_beside(options, "n1")
    inject("remove", lost, after_s=1.0, down_s=_NEVER_S)
    yield _Phase("a machine dies and is removed", lambda: all_know(lost, MemberState.REMOVED) and world.is_filled())

    end_s = world.safety_began_s + options.duration_s
    yield _Phase("the load ends", lambda: world.heap.now_s > end_s and world.clients_rest())
