"""Planted bugs in the log and in the restart from it."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.events import Effects
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.persistence.records import RecordChanges
from dynacache.core.persistence.state import StateLoader
from dynacache.core.persistence.writer import Batch, LogWriter
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.records import is_tombstone
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_STRICT = Level.STRICT_QUORUM.value


def _never_holds(_: Callable[..., Any]) -> Callable[..., Any]:
    def gate(self: PersistentNode, effects: Effects, now_s: float) -> Effects:
        return effects

    return gate


def _skips_syncs(original: Callable[..., Any]) -> Callable[..., Any]:
    def perform(self: LogWriter, batch: Batch) -> None:
        original(self, attrs.evolve(batch, sync=batch.ends_snapshot or batch.is_last))

    return perform


def _omits_deletes(original: Callable[..., Any]) -> Callable[..., Any]:
    def changed(self: RecordChanges, partition: int, key: bytes, before: Any, after: Any, cause: Cause) -> None:
        if after is None or not is_tombstone(after):
            original(self, partition, key, before, after, cause)

    return changed


def _power_cut(fsync: str, slow_s: float = 0.0) -> Scenario:
    """Writes and deletes, and then all machines lose power."""
    script = Script.of(fsync=fsync)
    for node in script.owners() if slow_s else ():
        script.fault(0.2, "disk_slow", node=node, extra_s=slow_s, duration_s=6.0)
    for number in range(8):
        script.set(0.5 + number / 10, key=b"k%d" % number)
    script.at(2.0, OperationKind.DELETE)
    script.set(2.15, key=b"k1")
    script.fault(5.0 if fsync == "everysec" else 2.2, "power", down_s=1.0)
    return script.scenario(7.0)


def _acknowledges_at_once(_: Callable[..., Any]) -> Callable[..., Any]:
    def reply_after_sync(self: Replica, connection: int, reply: Any) -> None:
        self.turn.effects.send(connection, reply)

    return reply_after_sync


def _slow_replica() -> Scenario:
    """A replica's disk stalls while writes go on, and then all machines lose power."""
    script = Script.of(fsync="everysec")
    script.fault(0.2, "disk_slow", node=script.owners()[1], extra_s=20.0, duration_s=7.0)
    for number in range(13):
        script.set(0.5 + number / 2)
    script.fault(6.8, "power", down_s=1.0)
    return script.scenario(10.0)


def _lost_tail() -> Scenario:
    """One of the two owners that have a write crashes before it is on disk. The other is away during a read."""
    script = Script.of(fsync="everysec", hint_settle_s=15.0)
    first, second, third = script.owners()
    script.set(0.3, level=Level.ALL.value)
    script.fault(1.5, "isolate", node=third, duration_s=4.0)
    script.fault(2.5, "disk_slow", node=second, extra_s=20.0, duration_s=1.0)
    script.fault(2.6, "disk_full", node=second, duration_s=1.0)
    script.set(3.0, level=_STRICT)
    script.fault(3.3, "crash", node=second, down_s=2.0)
    script.fault(3.4, "isolate", node=first, duration_s=12.0)
    script.get(11.0, level=_STRICT, client=1)
    return script.scenario(16.0)


def _has_disks(scenario: Scenario) -> bool:
    return bool(scenario.options.fsync)


BUGS = (
    Bug(
        "acknowledged before the sync", "I22", "replies under the policy always do not wait for the disk",
        (Patch(PersistentNode, "_gate", _never_holds),), lambda: _power_cut("always", slow_s=0.4), _has_disks,
    ),
    Bug(
        "a slow replica acknowledges at once", "I22", "a replica counts toward writes although its sync is overdue",
        (Patch(Replica, "_reply_after_sync", _acknowledges_at_once),), _slow_replica, _has_disks,
    ),
    Bug(
        "the log is not synced", "I22", "the writer reports a sync that it has not made",
        (Patch(LogWriter, "perform", _skips_syncs),), lambda: _power_cut("everysec"), _has_disks,
    ),
    Bug(
        "deletes are not logged", "I22", "a tombstone does not reach the log, so the value returns after a restart",
        (Patch(RecordChanges, "changed", _omits_deletes),), lambda: _power_cut("always"), _has_disks,
    ),
    Bug(
        "a lost tail counts as complete", "I21", "a node that crashed under everysec counts toward reads at once",
        (Patch(StateLoader, "is_exact", lambda _: True),), _lost_tail, _has_disks,
    ),
)  # fmt: skip
"""Bugs in persistence."""
