"""Read repair: the merged version goes to those who answered with less.

What: ``repair_targets`` names who is older (found an older version, or absent) and who is unfilled (unknown, because
its memory is incomplete); ``RepairGroup`` sends the record and, for a blocking repair, counts until enough hold it.

Invariant: a replica that evicted the key is left alone, otherwise repair would pour back what memory pressure threw
out. A repair only ever merges.

Why some repairs come before the answer: without that a later quorum read could show an older value than an earlier one.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING

import attrs

from dynacache.coordinator.ports import Repaired
from dynacache.coordinator.quorum.routes import Target
from dynacache.coordinator.quorum.tally import Tally
from dynacache.coordinator.quorum.timeline import timeout_class_ms
from dynacache.coordinator.shared import Shared
from dynacache.events import ConnectionId, Message
from dynacache.types import Level, NodeId
from dynacache.versioning import packed
from dynacache.versioning.sketches import gain, is_large
from dynacache.wire.messages import WRITE

if TYPE_CHECKING:
    from dynacache.coordinator.read.operation import ReadOperation

__all__ = ["RepairGroup", "holders", "repair_targets"]


def repair_targets(operation: "ReadOperation") -> tuple[list[Target], list[Target]]:
    """Return (machines that hold less than the merged version, owners whose memory is incomplete and hold less)."""
    own, merged = operation.shared.node_id, operation.merged
    older = [node for node, record in operation.records.items() if not packed.same(record, merged) and node != own]
    older += [node for node in operation.absent if node != own]
    incomplete = operation.incomplete
    unfilled = [node for node in operation.unknown if not packed.same(incomplete.get(node), merged) and node != own]
    asked = operation.asked
    owners = set(operation.route.owners)
    return (
        [asked[node] for node in older if node in asked],
        [asked[node] for node in unfilled if node in asked and node in owners],
    )


def holders(operation: "ReadOperation") -> Tally:
    """Return a tally of those that hold the merged version, or have held it, at a write quorum: in every set of owners
    where the level promises that reads never go back, else among the readers."""
    route, merged = operation.route, operation.merged
    assert merged is not None
    sets = route.owner_sets if operation.level in (Level.STRICT_QUORUM, Level.ALL) else (route.readers,)
    tally = Tally.at_level(Level.QUORUM, sets)
    time = packed.time_of(merged)
    holding = [node for node, record in operation.records.items() if packed.same(record, merged)]
    for node in (*holding, *(node for node, evicted in operation.evicted.items() if evicted >= time)):
        target = operation.asked.get(node)
        tally.add(node, route.self_stands_for if target is None else target.stands_for)
    return tally


@attrs.define(eq=False)
class RepairGroup:
    """One record on its way to the replicas that lack it.

    ``operation`` hears once whether ``tally`` was won by their acknowledgements. Of a large collection a target that is
    known to have ``held`` another version of it gets what it lacks.
    """

    shared: Shared
    partition: int
    key: bytes
    record: bytes
    targets: list[Target]
    timeout_ms: int
    operation: Repaired | None = None
    tally: Tally | None = None
    held: Mapping[NodeId, bytes] = attrs.field(factory=dict)
    waiting: dict[ConnectionId, Target] = attrs.field(factory=dict)
    _request_id: int = 0

    def start(self) -> None:
        """Send the record to every target."""
        shared = self.shared
        timeout_ms = timeout_class_ms(self.timeout_ms)
        self._request_id = shared.new_request(self, timeout_ms, timeout_ms)
        for target in self.targets:
            connection = shared.links.link(target.node_id).connection
            if connection:
                self.waiting[connection] = target
                self._send(connection, target)
        if not self.waiting:
            self.overdue()
            del shared.pending[self._request_id]

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count an acknowledgement without exceptions."""
        target = self.waiting.pop(connection, None)
        taken = target is not None and not (len(message) > 3 and message[3])
        if (
            target is not None
            and taken
            and self.tally is not None
            and self.tally.add(target.node_id, target.stands_for)
        ):
            self._tell(True)
        return self._finished()

    def lost(self, connection: ConnectionId) -> bool:
        """A link ended."""
        self.waiting.pop(connection, None)
        return self._finished()

    def slow(self) -> None:
        """Nothing to do: a repair has no second choice."""

    def overdue(self) -> None:
        """The deadline has passed."""
        self._tell(False)

    def refused(self, connection: ConnectionId) -> bool:
        """A repair refused for a stale table is left to the next read."""
        return False

    def _send(self, connection: ConnectionId, target: Target) -> None:
        shared = self.shared
        hint_for = None if target.stands_for == target.node_id else target.stands_for
        held = self.held.get(target.node_id)
        # What a stand-in answers it holds for several owners, but it takes this for one of them.
        tells_all = held is None or hint_for is not None or not (is_large(held) and is_large(self.record))
        payload = [self.key, packed.wire(self.record) if tells_all or held is None else gain(held, self.record)]
        clock, digest = shared.clock.last, shared.digest
        shared.effects.send(connection, (WRITE, self._request_id, clock, digest, self.timeout_ms, hint_for, payload))

    def _tell(self, reached: bool) -> None:
        operation, self.operation = self.operation, None
        if operation is not None:
            operation.repaired(reached)

    def _finished(self) -> bool:
        if self.waiting:
            return False
        self.overdue()
        return True
