"""Planted bugs in admission control."""

from collections.abc import Callable

from dynacache.core.admission import core
from dynacache.core.admission.coordinators import ANY_NODE, Coordinators
from dynacache.core.admission.paces import CREDIT_LIMIT
from dynacache.core.admission.shedding import Waited
from dynacache.core.events import Message
from sim.directed.crowds import crowd_at_a_slow_node
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_Shed = Callable[[list[Message], Waited], list[Message]]


def _from_a_copy(original: _Shed) -> _Shed:
    return lambda backlog, waited: original(list(backlog), waited)


def _has_small_credit(scenario: Scenario) -> bool:
    return 0 < scenario.options.pacing_credit < CREDIT_LIMIT


BUGS = (
    Bug(
        "a busy refusal stays in the backlog", "I32",
        "a write that was refused as busy still starts when its turn comes",
        (Patch(core, "shed", _from_a_copy),), crowd_at_a_slow_node, _has_small_credit,
    ),
    Bug(
        "coordinators share one credit", "I33",
        "writes that wait for one slow node use up the credit of the others",
        (Patch(Coordinators, "of", lambda original: lambda *_: ANY_NODE),), crowd_at_a_slow_node,
    ),
)  # fmt: skip
