"""Redis scripts and transactions that were refused for their keys.

Many libraries hide that error and then misbehave, so the node tells the operator which database to colocate.
"""

from typing import Final

import attrs

from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.observability.conditions import colocation_command, database_of
from dynacache.runtime.turn import Turn

REMEMBERED_S: Final = 3600.0
"""How long a namespace is reported after its last refusal."""
NAMESPACES_LIMIT: Final = 64
"""Refusals in further namespaces are only counted."""


@attrs.define
class _Tally:
    count: int = 0
    last_s: float = 0.0
    next_logged: int = 1
    """The count at which the next warning is logged."""


@attrs.define(eq=False)
class Refusals:
    """The recent refusals of one node's Redis connections."""

    turn: Turn
    namespaces: Namespaces
    _tallies: dict[str, _Tally] = attrs.field(factory=dict)

    def add(self, namespace: str) -> None:
        """Count a refusal. If colocation would cure it, report it, and log the 1st, 10th, 100th and so on."""
        self.turn.counters.cross_partition_refusals += 1
        settings = self.namespaces.named(namespace)
        if settings.colocated or settings.slots or settings.is_strong:
            return
        self._expire()
        if namespace not in self._tallies and len(self._tallies) >= NAMESPACES_LIMIT:
            return
        tally = self._tallies.setdefault(namespace, _Tally())
        tally.count += 1
        tally.last_s = self.turn.now_s

    def log(self) -> None:
        """Log the warnings that are due. Call it in a turn, which `add` need not be."""
        for namespace, tally in self._tallies.items():
            if tally.count >= tally.next_logged:
                tally.next_logged = 10 ** len(str(tally.count))
                database = database_of(namespace)
                remedy = colocation_command(database)
                self.turn.note("resp.cross_partition", "warning", database=database, count=tally.count, remedy=remedy)

    def forget(self, namespace: str) -> None:
        """Stop reporting a namespace."""
        self._tallies.pop(namespace, None)

    def report(self) -> dict[str, int]:
        """Return the number of refusals by database."""
        self._expire()
        return {database_of(namespace): tally.count for namespace, tally in self._tallies.items()}

    def _expire(self) -> None:
        since_s = self.turn.now_s - REMEMBERED_S
        self._tallies = {name: tally for name, tally in self._tallies.items() if tally.last_s > since_s}
