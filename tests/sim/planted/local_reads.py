"""A planted bug in local reads (I40)."""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.write.quorum import Quorum
from sim.directed.local_reads import reads_behind_writes
from tests.sim.planted.bug import Bug, Patch


def _only_a_quorum(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Quorum, *given: Any) -> None:
        original(self, *given)
        self.awaits_all = False
        self.awaited_bits = 0
        self.requirements_with_awaited = self.requirements

    return init


BUGS = (
    Bug(
        "a write does not wait for every zone", "I40",
        "with local reads, a write is acknowledged by a quorum, and the third owner answers reads without it",
        (Patch(Quorum, "__init__", _only_a_quorum),), reads_behind_writes,
        lambda scenario: scenario.options.local_reads,
    ),
)  # fmt: skip
