"""Fault schedules as data that can be printed, stored, replayed and shrunk.

A lasting fault carries its own ``duration_s`` instead of a separate end event, so any subset of a schedule is a
valid schedule. A fault does nothing if its node is not in a suitable state, such as a crash of a node that is down.
"""

import json
from collections.abc import Sequence
from typing import Any, Final

import attrs

from .kinds import DRAWN, KINDS

FAULT_KINDS: Final = {name: kind.arguments for name, kind in DRAWN.items()}
"""The kinds that any seed may draw, and their arguments."""


@attrs.frozen
class Fault:
    """One fault. ``at_s`` counts from the start of the safety phase, and is negative during startup."""

    at_s: float
    kind: str
    arguments: dict[str, Any] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        """Check kind and arguments."""
        if self.kind not in KINDS:
            raise ValueError(f"fault: got kind {self.kind!r}, expected one of {', '.join(sorted(KINDS))}")
        wanted = KINDS[self.kind].arguments
        if set(self.arguments) != set(wanted):
            raise ValueError(f"fault {self.kind}: got {sorted(self.arguments)}, expected {sorted(wanted)}")


def to_json(faults: Sequence[Fault]) -> str:
    """Return a schedule as JSON text."""
    return json.dumps([[fault.at_s, fault.kind, fault.arguments] for fault in faults], sort_keys=True)
