"""Planted bugs in the refusal of late writes."""

import math
from collections.abc import Callable

from dynacache.common.wire.messages import WRITE_MANY
from dynacache.core.coordinator.request import parse
from dynacache.core.coordinator.request.lateness import Lateness
from dynacache.core.coordinator.transaction.transaction import Transaction
from sim.directed.script import Script
from sim.runner.run import Scenario
from sim.workload.late_writes import Stall, races
from tests.sim.planted.bug import Bug, Patch


def _races_in(stall: Stall, *writes: str, timeout_s: float = 2.0) -> Scenario:
    script = Script.of(nodes=4, late_writes=True, redis_per_s=1.0, client_timeout_s=timeout_s)
    script.operations += races(script.options, stall, writes)
    script.faults += stall.faults()
    return script.scenario(7.0)


def _bulk_writes_in_a_pause() -> Scenario:
    return _races_in(Stall("n1", 1.0, 3.0), "set_many", "delete_many")


def _deletes_in_a_double_stall() -> Scenario:
    """The first owner takes the deletes for new, and its reads end just after their forwarders have repeated them."""
    return _races_in(Stall("n1", 1.0, 2.4, first_s=0.72), "DEL", "DEL", "DEL")


def _updates_in_a_double_stall() -> Scenario:
    """Each stall is shorter than the timeout, and the first too short for a handover. A restore always reads."""
    return _races_in(Stall("n1", 1.0, 1.03, first_s=0.45), "restore", "restore", timeout_s=0.8)


def _without_deadline(original: Callable[..., None]) -> Callable[..., None]:
    def run(self: Transaction, just_read: bytes = b"") -> None:
        self.deadline_s = math.inf
        original(self, just_read)

    return run


def _without_bulk_writes(original: dict[int, int]) -> dict[int, int]:
    return {kind: at for kind, at in original.items() if kind != WRITE_MANY}


def _has_races(scenario: Scenario) -> bool:
    return scenario.options.late_writes


BUGS = (
    Bug(
        "a bulk write is never late", "I30",
        "a node runs a WRITE_MANY after its timeout, when its caller has retried it elsewhere",
        (Patch(parse, "WRITE_TIMEOUT_AT", _without_bulk_writes), Patch(Transaction, "run", _without_deadline)),
        _bulk_writes_in_a_pause, _has_races,
    ),
    Bug(
        "a forwarded delete outlasts its repeat", "I30",
        "a node finishes a forwarded delete after the forwarder has repeated it at another owner",
        (Patch(Lateness, "_patience_of_forwarder_ms", lambda original: lambda *_: math.inf),),
        _deletes_in_a_double_stall, _has_races,
    ),
    Bug(
        "an update forgets its deadline", "I30",
        "a delayed update gets its whole timeout again for its quorum read",
        (Patch(Transaction, "run", _without_deadline),),
        _updates_in_a_double_stall, _has_races,
    ),
)  # fmt: skip
