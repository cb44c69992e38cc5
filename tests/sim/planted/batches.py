"""Planted bugs in batches.

Repair fixes a partly replicated batch within seconds, so the final state alone would not reveal it.
"""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.batches import Batch
from dynacache.core.coordinator.write.group import WriteGroup
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch


def _without_the_last(original: Callable[..., list[bytes]]) -> Callable[..., list[bytes]]:
    return lambda self, writes: original(self, writes)[: -2 if self.options.is_batch else None]


def _one_by_one(original: Callable[..., Any]) -> Callable[..., Any]:
    def step(self: Any, request: Request) -> Any:
        outcome, stored = original(self, request), self.copies[request.key].stored
        if stored is not None and isinstance(self, Batch) and request is not self.requests[-1]:
            self.context.local.put(self.route, self.partition, request.key, stored)
        return outcome

    return step


def _batch(script: Script, at_s: float, *kinds: OperationKind) -> None:
    """Add a batch of these writes, to the keys of one group in order."""
    script.at(
        at_s, OperationKind.BATCH, key=b"", writes=[[kind.value, 0, str(at), 20] for at, kind in enumerate(kinds)]
    )


def _bought() -> Scenario:
    script = Script.of()
    _batch(script, 0.5, OperationKind.SET, OperationKind.SET)
    _batch(script, 1.0, OperationKind.SET, OperationKind.DELETE, OperationKind.SET)
    return script.scenario()


def _taken_already() -> Scenario:
    """The last of three keys already has a value when the batch requires it to be absent."""
    script = Script.of()
    _batch(script, 0.5, OperationKind.DELETE, OperationKind.DELETE, OperationKind.SET)
    _batch(script, 1.5, OperationKind.SET, OperationKind.SET, OperationKind.SET_IF_ABSENT)
    return script.scenario()


BUGS = (
    Bug(
        "one key of a batch is lost", "I18",
        "the message that brings a batch to the other owners lacks its last record",
        (Patch(WriteGroup, "_payload", _without_the_last),), _bought,
    ),
    Bug(
        "conditions of a batch are checked while it is written", "I18",
        "each write of a batch is stored before the condition of the next one is checked",
        (Patch(Batch, "step", _one_by_one),), _taken_already,
    ),
)  # fmt: skip
"""Bugs in the atomicity of batches."""
