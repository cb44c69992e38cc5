"""Fixed bugs that can be enabled again, to prove that each stored regression can still fail.

``RESTORED`` maps a file in `regressions/` to the old behavior of the product, or of a checker that was too strict.
An entry is removed when a later change makes its bug harmless.
"""

from collections.abc import Callable
from typing import Any

from dynacache.coordinator.read.operation import ReadOperation
from sim.checkers.case import Case
from sim.planted.bug import Bug, Patch, Script


def _bug(name: str, invariant: str, owner: Any, method: str, wrap: Callable[[Any], Any]) -> Bug:
    return Bug(name, invariant, name, (Patch(owner, method, wrap),), lambda: Script.of().scenario())


def _by_all_epochs(invalidated: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, key, dot, version=None, **_: invalidated(self, key, dot, version)


_NO_FILLING = _bug("fills nobody", "I2", ReadOperation, "_repair_in_passing", lambda _: lambda self: None)

RESTORED: dict[str, Bug] = {
    "seed-16-i3.json": _bug("judges by epochs lost with all who knew them", "I3", Case, "invalidated", _by_all_epochs),
    "seed-21-i2.json": _NO_FILLING,
    "seed-22-i2.json": _NO_FILLING,
}
"""File to the bug that it once showed."""
