"""Fixed bugs that can be enabled again, to prove that each stored regression can still fail.

``RESTORED`` maps a file in `regressions/` to the old behavior of the product, or of a checker that was too strict.
An entry is removed when a later change makes its bug harmless.
"""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.versioning.kernel import BLIND, EXPIRED, TOMBSTONE
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.versioning.records import last_write_wins
from sim.checkers.case import Case
from sim.directed.script import Script
from tests.sim.planted.bug import Bug, Patch


def _bug(name: str, invariant: str, owner: Any, method: str, wrap: Callable[[Any], Any]) -> Bug:
    return Bug(name, invariant, name, (Patch(owner, method, wrap),), lambda: Script.of().scenario())


def _by_all_epochs(invalidated: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, key, dot, version=None, **_: invalidated(self, key, dot, version)


def _expiry_beats_deletes(newest_of):
    def reduced(state):
        state, lost = newest_of(state)
        expiries = [each.time for each in state.dots.values() if each.flags & EXPIRED and each.flags & BLIND]
        dots = {dot: each for dot, each in state.dots.items() if each.time >= max(expiries, default=0)}
        is_all_gone = all(each.kind == TOMBSTONE for each in state.dots.values())
        return attrs.evolve(state, dots=dots) if is_all_gone and dots != state.dots else state, lost

    return reduced


_NO_FILLING = _bug("fills nobody", "I2", ReadOperation, "_repair_without_quorum", lambda _: lambda self: None)

RESTORED: dict[str, Bug] = {
    "seed-16-i3.json": _bug("judges by epochs lost with all who knew them", "I3", Case, "invalidated", _by_all_epochs),
    "seed-21-i2.json": _NO_FILLING,
    "seed-22-i2.json": _NO_FILLING,
    "seed-3-i1.json": _bug("an expiry beats a delete", "I1", last_write_wins, "newest_of", _expiry_beats_deletes),
}
"""File to the bug that it once showed."""
