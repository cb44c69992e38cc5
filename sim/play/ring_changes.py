"""Whether the joins, leaves and removals of a scenario finished, from what the nodes logged."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from .scenario import Scenario

Note = tuple[float, str, str, Mapping[str, Any]]
"""The time, the node, the event and its fields."""

_GOALS: Final = {"join": "normal", "leave": "left", "remove": "removed"}


class RingChange(NamedTuple):
    """One node's join, leave or removal. Times are seconds since the load began."""

    kind: str
    node: str
    begin_s: float
    finished_s: float | None


def ring_changes(scenario: Scenario, notes: Sequence[Note], start_s: float) -> list[RingChange]:
    """Return the changes that a scenario asked for. ``start_s`` is when its load began, on the clock of the notes."""
    changes = [
        RingChange(event.kind, fault.arguments["node"], event.begin_s, None)
        for event in scenario.events
        for fault in event.faults
        if event.kind in _GOALS
    ]
    for at_s, logged_by, event, fields in notes:
        reached = _reached(logged_by, event, fields)
        asked = [
            index
            for index, change in enumerate(changes)
            if (change.node, _GOALS[change.kind]) == reached and change.begin_s <= at_s - start_s
        ]
        if asked and changes[asked[-1]].finished_s is None:
            changes[asked[-1]] = changes[asked[-1]]._replace(finished_s=at_s - start_s)
    return changes


def _reached(logged_by: str, event: str, fields: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the node whose state in the ring a note announces, and that state."""
    if event == "ring.changed":
        return logged_by, fields["state"]
    return (fields["node"], "removed") if event == "ring.removed" else None
