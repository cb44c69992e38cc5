"""A scenario in which two owners coordinate the same keys, and callers race through both (I41)."""

from typing import Final

from ..recording.history import OperationKind
from ..runner.run import Scenario
from ..workload.decided_races import RACED
from ..workload.planned_restarts import POP
from .script import Script

_OWNERS: Final = ("n1", "n2", "n3")
_RACES: Final = 12


def races_of_two_coordinators(seed: int = 1) -> Scenario:
    """The first two owners lose their link. Until the third relays for them, each coordinates."""
    script = Script.of(seed=seed, decided_races=True)
    script.between(1.0, 6.0, ["n1"], ["n2"])
    script.fault(1.01, "reset", first="n1", second="n2")
    queue, *locks = script.keys_of(_OWNERS, _RACES + 1, RACED)
    script.call(0.5, "list.push_right", [b"u%d" % job for job in range(2 * _RACES)], key=queue)
    for index, lock in enumerate(locks):
        at_s = 1.05 + index / 20
        for owner in (0, 1):
            script.at(at_s, OperationKind.SET_IF_ABSENT, lock, client=owner, owner=owner, size=0)
            script.call(at_s, POP, 1, key=queue, client=owner, owner=owner)
    return script.scenario(7.0)
