"""Runs a workload scan with the client's own logic, ``client.scanning``."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.scanning import ScanWalk, Selection, qualified_prefix, selection
from dynacache.common.namespaces.names import qualify
from dynacache.errors import DynacacheError
from dynacache.types import Level

from ..checkers.invalidations import namespace_of
from ..workload.operations import Operation

PAGE_KEYS = 3
"""Keys of a page unless the operation names a ``count``; few, so that a scan takes several calls."""


def walk_of(router: Router, now_s: Callable[[], float], wanted: Selection, level: Level | str | None) -> ScanWalk:
    """Begin a walk among the nodes that a router knows. Raises InvalidRequest for a level that scans do not have."""

    def owners(partition: int) -> list[tuple[Endpoint, bool]]:
        return [(endpoint, endpoint.usable(now_s())) for endpoint in router.owners_of(partition)]

    return ScanWalk.of(wanted, level, None, owners, router.numbers_of)


@attrs.define(eq=False)
class SimScan:
    """One scan."""

    walk: ScanWalk
    _calls: list[Call[Any]] = attrs.field(factory=list)
    _waiting: int = 0
    _keys: list[bytes] = attrs.field(factory=list)
    _error: DynacacheError | None = None

    @classmethod
    def of(cls, operation: Operation, router: Router, now_s: Callable[[], float]) -> "SimScan":
        """Begin the scan that an operation asks for. A scan's quorum is always a strict one."""
        given = operation.arguments
        name, prefix = namespace_of(given["prefix"])
        wanted = selection(qualify(name.decode(), b""), prefix, given.get("pattern"), given.get("count", PAGE_KEYS))
        level = Level.QUORUM if given["level"] == Level.STRICT_QUORUM else Level(given["level"])
        return cls(walk_of(router, now_s, wanted, level))

    def step(self, wall_ms: int) -> list[Call[Any]]:
        """Process the last step's pages and return the next calls, or none if the scan has finished or failed."""
        try:
            if self._calls:
                self._keys += self.walk.take(self._calls, wall_ms)
            self._calls = self.walk.calls()
        except DynacacheError as error:
            self._calls, self._error = [], error
        self._waiting = len(self._calls)
        return self._calls

    def ended(self) -> bool:
        """Record that a call has ended, and return whether it was the last of its step."""
        self._waiting -= 1
        return not self._waiting

    def result(self, wall_ms: int) -> list[bytes]:
        """Return the qualified keys in arrival order, or raise the scan's error."""
        if self._error is not None:
            raise self._error
        return [qualified_prefix(self.walk.wanted.head, key) for key in self._keys]
