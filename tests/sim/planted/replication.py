"""Planted bugs in quorums, hints, read repair and incomplete replicas.

The client's answer stays the same, so most scenarios end with one node losing its memory, which an acknowledged
write must survive.
"""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.read.repair import ReadRepair
from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.node import Node
from dynacache.core.repair.hints.replay import HintReplay
from dynacache.core.repair.hints.store import HintStore
from dynacache.core.runtime import routes
from dynacache.core.runtime.tally import Tally
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.answers import WITHOUT_READ
from tests.sim.planted.bug import Bug, Patch

__all__ = ["BUGS"]


def _drop_hint(original: Callable[..., bool]) -> Callable[..., bool]:
    def add(
        self: HintStore, target: str, partition: int, key: bytes, record: bytes, now_ms: int, *, counted: bool,
        **how: Any,
    ) -> bool:  # fmt: skip
        if counted:
            return True
        return original(self, target, partition, key, record, now_ms, counted=counted, **how)

    return add


def _with_fallback() -> Scenario:
    """A write is acknowledged by its first owner and fallbacks; then the owner's memory is lost."""
    script = Script.of(nodes=5, hint_settle_s=1.0)
    first, *others = script.owners()
    script.set(0.5)
    script.part(1.0, 10.0, list(others))
    script.set(3.0)
    script.fault(4.0, "crash", node=first, down_s=1.0)
    return script.scenario(12.0)


def _acknowledge_unmerged(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *_: None


def _then_lost() -> Scenario:
    script = Script.of(direct_writes=False)
    script.set(0.5)
    script.fault(2.0, "crash", node=script.owners()[0], down_s=1.0)
    return script.scenario(6.0)


def _one_is_enough(original: Any) -> Any:
    def at_level(cls: type[Tally], level: int, owner_sets: Any) -> Tally:
        tally: Tally = original.__func__(cls, level, owner_sets)
        tally.required = tuple(1 for _ in tally.required)
        return tally

    return classmethod(at_level)


def _before_it_left() -> Scenario:
    """The coordinator's messages are delayed, and then it loses its memory."""
    script = Script.of()
    first, *others = script.owners()
    script.set(0.5)
    script.fault(1.0, "cut", sources=[first], targets=others, duration_s=8.0)
    script.set(1.05)
    script.fault(1.3, "crash", node=first, down_s=10.0)
    return script.scenario(14.0)


def _no_delivery(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, target: None


def _missed_by_one() -> Scenario:
    script = Script.of(hint_settle_s=1.0, drain_limit_s=15.0)
    script.part(1.0, 9.0, [script.owners()[2]])
    script.set(2.0)
    return script.scenario(11.0)


def _never_delivered(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, target, key, record: False


def _no_targets(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda operation: ([], [])


def _no_room_for_hints() -> Scenario:
    """One owner misses more writes than there is room for hints; only reading can repair the rest."""
    script = Script.of(hint_target_limit_count=1, hint_settle_s=1.0, healing=False)
    owners = script.owners()
    script.part(1.0, 9.0, [owners[2]])
    for step, key in enumerate(script.keys_of(owners, 6)):
        script.set(2.0 + step / 10, key=key)
    return script.scenario(11.0)


def _complete(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Node, *arguments: Any) -> None:
        given = list(arguments)
        given[5] = True
        original(self, *given)

    return init


def _reads_after_loss() -> Scenario:
    """One owner missed a write, another lost its memory; only the third still knows."""
    script = Script.of(hint_settle_s=40.0, healing=False)
    first, last, third = owners = script.owners()
    script.part(1.0, 9.0, [last])
    script.fault(4.5, "crash", node=first, down_s=0.5)
    script.between(14.5, 19.0, [first], [third])  # so that the reads ask the owner that missed the writes
    for step, key in enumerate(script.keys_of(owners, 12)):
        script.set(2.0 + step / 10, level=3, key=key)
        script.get(15.0 + step / 5, level=3, key=key)
    return script.scenario()


def _sloppy_needed(original: Callable[..., tuple[int, ...]]) -> Callable[..., tuple[int, ...]]:
    def needed(*arguments: Any) -> tuple[int, ...]:
        by_level = list(original(*arguments))
        by_level[Level.STRICT_QUORUM] = by_level[Level.QUORUM]
        return tuple(by_level)

    return needed


def _sloppy_start(original: Callable[..., Any]) -> Callable[..., Any]:
    def start(self: Writer, route: Any, partition: int, payload: Any, level: int, *others: Any) -> Any:
        sloppy_level = Level.QUORUM if level == Level.STRICT_QUORUM else level
        return original(self, route, partition, payload, sloppy_level, *others)

    return start


def _two_sides() -> Scenario:
    """A strict write reaches one owner and fallbacks; a strict read then asks the other two."""
    script = Script.of(nodes=5, hint_settle_s=40.0)
    _, *others = script.owners()
    script.set(0.5, level=3)
    script.part(1.0, 12.0, [*others, "client0"])
    script.set(3.0, level=3, client=1)
    for step in range(6):
        script.get(6.0 + step / 2, level=3, owner=1)
    return script.scenario(14.0)


def _loses_memory(scenario: Scenario) -> bool:
    return any(fault.kind in ("crash", "stop") for fault in scenario.faults)


def _is_strict(scenario: Scenario) -> bool:
    """Return whether the run has strict writes and reads, the only ones for which a fallback node must not count."""
    strict = [each for each in scenario.operations if each.arguments.get("level") in (Level.STRICT_QUORUM, Level.ALL)]
    return len({each.kind is OperationKind.GET for each in strict}) == 2


def _has_fallbacks(scenario: Scenario) -> bool:
    options = scenario.options
    return options.nodes + options.joiners > options.replication_factor and _is_strict(scenario)


def _is_strict_and_loses_memory(scenario: Scenario) -> bool:
    return _loses_memory(scenario) and _is_strict(scenario)


BUGS = (
    Bug(
        "hint dropped silently", "I1",
        "a fallback acknowledges for an absent owner and keeps nothing",
        (Patch(HintStore, "add", _drop_hint),), _with_fallback,
    ),
    Bug(
        "acknowledged before it is stored", "I1",
        "a replica acknowledges a group of writes and merges none of them",
        (Patch(Replica, "_merge", _acknowledge_unmerged),), _then_lost,
    ),
    Bug(
        "quorum of one", "I1",
        "the tally of a write is won by the first answer, whatever the level",
        (Patch(Tally, "at_level", _one_is_enough),), _before_it_left, _loses_memory,
    ),
    Bug(
        "quorum counts a fallback as home", "I21",
        "at strict_quorum the answer of a fallback counts like that of the owner that it replaces",
        (Patch(routes._Reachable, "needed", _sloppy_needed), Patch(Writer, "_start", _sloppy_start), WITHOUT_READ),
        _two_sides, _has_fallbacks,
    ),
    Bug(
        "hints are never replayed", "I2",
        "an owner that is back is not brought what it missed",
        (Patch(HintReplay, "_deliver", _no_delivery),), _missed_by_one,
    ),
    Bug(
        "delivered hints are kept", "I11",
        "a hint that was taken by its target stays, and is sent again and again",
        (Patch(HintStore, "delivered", _never_delivered),), _missed_by_one,
    ),
    Bug(
        "a read repairs nobody", "I2",
        "a read that meets different versions answers with the merged one and leaves the replicas as they are",
        (Patch(ReadRepair, "targets", _no_targets),), _no_room_for_hints,
    ),
    Bug(
        "a miss by a node that does not know", "I21",
        "a node that lost its memory takes itself for complete, and answers absent instead of unknown",
        (Patch(Node, "__init__", _complete),), _reads_after_loss,
        _is_strict_and_loses_memory,
    ),
)  # fmt: skip
"""Bugs in replication."""
