"""A listener's subscription to the change logs of all members, including its own node.

Every replica reports its own changes. So whichever replica answered a read, and however late a write reaches it, the
key is invalidated after that. This makes tracking independent of the read's consistency level.

Each answer to a poll is also a heartbeat. Everything is invalidated when a member falls silent, and then repeatedly for
as long as changes could go unreported: while a silent member answers reads, or silent owners form a write quorum.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.common.interests import EventsLost, Interest
from dynacache.common.rounds import SHORTEST_INTERVAL_S, Pace, pace_of_rounds
from dynacache.common.wire.messages import TRACK
from dynacache.common.wire.requests import build
from dynacache.core.coordinator.local.named_changes import UNKNOWN, Subject
from dynacache.core.redis.tracking.table import TrackingTable

HEARTBEAT_S: Final = 0.25
"""How often the members' heartbeats are checked."""
SILENCE_S: Final = 1.5
"""A member is silent when its last answered poll is this old."""


@attrs.frozen
class Report:
    """All that a node had changed, since its previous report, when it was polled at ``asked_s``."""

    node: str
    asked_s: float
    changes: Sequence[tuple[Subject, int]]


@attrs.frozen
class NamedChanges(Interest[Report]):
    """The subscription of a `Feed`."""

    def pace(self, node_count: int) -> Pace:
        """Poll in rounds, often enough that no reachable member counts as silent."""
        return pace_of_rounds(SILENCE_S, SHORTEST_INTERVAL_S, node_count)

    def request(self, number: int) -> list[Any]:
        """Return the TRACK message."""
        return build(TRACK, subscription=number, names=True)

    def items(self, node: str, fields: list[Any], asked_s: float) -> list[Report]:
        """Decode an answer. A limited token gets only hashes, which invalidate everything."""
        if len(fields) == 1:
            return [Report(node, asked_s, [(None, UNKNOWN)])]
        return [Report(node, asked_s, list(zip(*fields, strict=True)))]


@attrs.frozen
class Replicas:
    """The cluster as the listener's node sees it."""

    is_readable: Mapping[str, bool]
    """Whether this node can read from each member."""
    owners_by_partition: Sequence[Sequence[str]] = ()

    def has_quorum_among(self, nodes: frozenset[str]) -> bool:
        """Return whether some partition's other owners could miss a write that these nodes have acknowledged."""
        return any(len(nodes.intersection(owners)) > len(owners) // 2 > 0 for owners in self.owners_by_partition)


@attrs.define(eq=False)
class Feed:
    """Keeps a table current. Call `take` with each item, and `check` at least every ``HEARTBEAT_S``."""

    table: TrackingTable
    _heard_s: dict[str, float] = attrs.field(factory=dict)
    _silent: frozenset[str] = frozenset()
    _tick_due_s: float = -math.inf

    def take(self, item: Report | EventsLost) -> None:
        """Apply an item of the subscription."""
        if isinstance(item, EventsLost):
            self.table.invalidate_all()
        else:
            self._heard_s[item.node] = item.asked_s
            self.table.apply(item.changes)

    def check(self, now_s: float, replicas: Replicas) -> None:
        """Invalidate everything if changes may have been missed."""
        members = replicas.is_readable
        table = self.table
        silent = frozenset(name for name in members if now_s - self._heard_s.get(name, -math.inf) > SILENCE_S)
        is_ready = not any(members[name] for name in silent)
        has_changed = silent != self._silent or is_ready != table.is_ready
        self._silent = silent
        table.is_ready = is_ready
        if has_changed:
            table.invalidate_all()
        elif now_s >= self._tick_due_s:
            self._tick_due_s = now_s + HEARTBEAT_S
            table.tick()
            if not is_ready or (len(silent) > 1 and replicas.has_quorum_among(silent)):
                table.invalidate_all()
