"""Planted bugs in which a coordinator ignores part of a session's mark.

One client reaches an owner that is behind, another reaches the others, and one session uses both clients.
"""

from collections.abc import Callable

from dynacache.common.versioning.marks import parse_mark
from dynacache.core.coordinator.dispatch import dispatcher
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.runtime.turn import Turn
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.answers import WITHOUT_LAG, WITHOUT_READ
from tests.sim.planted.bug import Bug, Patch

_LevelFor = Callable[[LocalStore, bool, int, bytes, int, int], int]


def _always_alone(original: _LevelFor) -> _LevelFor:
    return lambda local, is_alone, partition, key, digest, level: Level.ONE


def _whatever_it_has(original: _LevelFor) -> _LevelFor:
    return lambda local, is_alone, partition, key, digest, level: Level.ONE if digest else level


def _forgotten_alone(original: _LevelFor) -> _LevelFor:
    def level_for(local: LocalStore, is_alone: bool, partition: int, key: bytes, digest: int, level: int) -> int:
        return original(local, is_alone, partition, key, digest, level) if digest else Level.ONE

    return level_for


def _no_clock(original: Callable[[Turn, bytes], int]) -> Callable[[Turn, bytes], int]:
    return lambda turn, mark: parse_mark(mark)[1]


def _one_behind(*, forgets: bool = False) -> Scenario:
    """The first owner misses a write and a delete of a session, which then reads there before anything is repaired.

    ``forgets``: the session has invalidated a tag in between, so that it remembers no key.
    """
    script = Script.of(hint_settle_s=40.0, healing=False)
    behind, second, last = owners = script.owners()
    written, deleted = script.keys_of(owners, 2)
    for key in (written, deleted):
        script.set(0.5, key=key, level=4)
    script.part(1.0, 6.0, [behind])
    script.hide(1.0, 6.0, 0, [behind])
    script.set(1.5, key=written, session=0)
    script.at(3.5, OperationKind.DELETE, key=deleted, session=0)
    for other in (second, last):
        script.fault(5.9, "reset", first=behind, second=other)  # messages in flight would still arrive
    if forgets:
        script.at(8.9, OperationKind.INVALIDATE_TAG, key=b"", tag=b"t0", session=0)
    script.get(10.0, key=written, client=1, session=0)
    script.get(11.0, key=deleted, client=1, session=0)
    return script.scenario(12.0)


def _slow_clock() -> Scenario:
    """A session writes at an owner whose clock is ahead, and at once again at one that has heard of neither."""
    script = Script.of(hint_settle_s=40.0, healing=False, replica_timeout_ms=50)
    behind, ahead, last = script.owners()
    script.fault(0.2, "clock_offset", node=ahead, offset_ms=400, duration_s=9.0)
    script.hide(1.0, 6.0, 0, [behind])
    script.cut(2.9, 3.4, [ahead, last], [behind])
    script.set(2.0, session=0)  # it waits a second for the owner that it cannot reach
    script.set(3.2, client=1, session=0)
    for step in range(3):
        script.get(7.0 + step, client=step % 2, session=0)
    return script.scenario(10.0)


def _has_sessions(scenario: Scenario) -> bool:
    return any("session" in operation.arguments for operation in scenario.operations)


BUGS = (
    Bug(
        "what a session saw is ignored", "I7",
        "a coordinator answers the reads of sessions from its own replica, whatever they have seen",
        (Patch(dispatcher, "level_for", _always_alone), WITHOUT_LAG), _one_behind, _has_sessions,
    ),
    Bug(
        "a copy that is behind answers a session", "I7",
        "a coordinator answers alone if the session remembers the key, whichever version of it this replica has",
        (Patch(dispatcher, "level_for", _whatever_it_has), WITHOUT_LAG), _one_behind, _has_sessions,
    ),
    Bug(
        "what a session has forgotten is read at one", "I7",
        "a coordinator answers alone if the session does not remember the key",
        (Patch(dispatcher, "level_for", _forgotten_alone), WITHOUT_LAG),
        lambda: _one_behind(forgets=True), _has_sessions,
    ),
    Bug(
        "clocks do not follow sessions", "I7",
        "a coordinator dates what a session writes by what its own clock knows",
        (Patch(dispatcher, "follow", _no_clock), WITHOUT_READ), _slow_clock, _has_sessions,
    ),
)  # fmt: skip
"""Bugs in sessions."""
