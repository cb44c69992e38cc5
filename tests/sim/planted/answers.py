"""Planted bugs that the clients' history alone reveals (I21).

They cover the order of pipelines, older values at strict consistency levels, and refusals for lack of room.
"""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction import read_policy
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.storage.memory.admission import RoomMaker
from dynacache.errors import OutOfMemory
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_STRICT = Level.STRICT_QUORUM.value


def _never_queued(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda *_: False


def _reads_as_at_quorum(original: Callable[..., bool]) -> Callable[..., bool]:
    def must_read(request: Request, *given: Any) -> bool:
        return original(attrs.evolve(request, level=min(request.level, Level.QUORUM)), *given)

    return must_read


WITHOUT_READ = Patch(read_policy, "_must_read", _reads_as_at_quorum)
"""Also used by bugs in the write path that the read before a strict write would mask."""
WITHOUT_LAG = Patch(ClusterView, "answers_alone", lambda original: lambda self, route: route.complete)
"""For bugs that lower the level of a read, which a lagging node would raise again."""


def _refusing(original: Callable[..., None]) -> Callable[..., None]:
    def admit(self: RoomMaker, *given: Any) -> None:
        if self._store.tombstones.count >= 50:
            raise OutOfMemory("no room for another tombstone")
        original(self, *given)

    return admit


def _pipeline() -> Scenario:
    """The delete of an absent key waits for a quorum read; the set behind it need not."""
    script = Script.of(pipelines_per_s=1.0)
    script.at(1.0, OperationKind.PIPELINE, steps=[["delete", 2], ["set", 2], ["get_and_set", 2], ["get", 1]])
    return script.scenario()


def skewed_sets(level: int = _STRICT, **options: Any) -> Scenario:
    """An owner with a fast clock accepts a set. Just afterwards, an owner that has not seen it accepts the next."""
    script = Script.of(hint_settle_s=40.0, healing=False, replica_timeout_ms=50, **options)
    behind, ahead, last = script.owners()
    script.fault(0.2, "clock_offset", node=ahead, offset_ms=400, duration_s=9.0)
    script.hide(0.0, 6.0, 0, [behind])
    script.get(1.2)  # the client learns to avoid the owner that it cannot reach
    script.cut(2.9, 3.3, [ahead, last], [behind])
    script.set(3.0, level=level)
    script.set(3.2, client=1, level=level)
    script.get(7.0, client=1, level=level)
    return script.scenario()


def _many_deletes() -> Scenario:
    script = Script.of(storage_limit_bytes=160_000, partition_count=16)
    for number in range(250):
        script.at(1.0 + number / 50, OperationKind.DELETE, key=b"k%d" % number)
    return script.scenario()


BUGS = (
    Bug(
        "pipelined requests overtake each other", "I21",
        "a request does not wait for an earlier one on the same key and connection",
        (Patch(KeyOrder, "enqueue", _never_queued),), _pipeline, lambda each: each.options.pipelines_per_s > 0,
    ),
    Bug(
        "strict writes do not read first", "I21",
        "a write at strict_quorum supersedes only what its coordinator holds",
        (WITHOUT_READ,), skewed_sets,
    ),
    Bug(
        "deletes are refused for lack of room", "I21",
        "a store with 50 tombstones refuses the next one instead of evicting",
        (Patch(RoomMaker, "admit_tombstone", _refusing),), _many_deletes,
    ),
)  # fmt: skip
"""Bugs in order, strict writes and admission."""
