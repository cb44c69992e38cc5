"""Planted bugs in the deletes that make no read."""

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from dynacache.core.coordinator.write import conflicts, replica
from dynacache.core.node.direct.deletes import PlainDeletes
from sim.directed.tokens import token_races
from tests.sim.planted.bug import Bug, Patch


def _at_any_owner(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, route, *given: original(self, attrs.evolve(route, leads=True), *given)


def _never_reported(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, route, partition, key, held, _: original(self, route, partition, key, held, False)


BUGS = (
    Bug(
        "any owner takes a direct delete", "I36",
        "two nodes each tell a caller that it has deleted the value, and no replica reports the rival",
        (
            Patch(PlainDeletes, "result_of", _at_any_owner),
            Patch(replica, "is_already_deleted", lambda _: lambda stored, record: False),
        ),
        partial(token_races, 1),
    ),
    Bug(
        "a direct delete misses alone", "I36",
        "a first owner that lacks a key answers false without a read",
        (Patch(PlainDeletes, "result_of", _never_reported),), partial(token_races, 1),
    ),
    Bug(
        "an unread delete leaves a value", "I36",
        "a replica does not report the value that the delete of an absent key has missed",
        (Patch(conflicts, "_is_first_version", lambda _: lambda state: False),), partial(token_races, 2),
    ),
)  # fmt: skip
"""Bugs in direct deletes."""
