"""Read repair: the merged version goes to those who answered with less.

What: ``repair_targets`` names who is older (found an older version, or absent) and who is unfilled (unknown, because
its memory is incomplete); ``RepairGroup`` sends the record and, for a blocking repair, counts until enough hold it.

Invariant: a replica that evicted the key is left alone, otherwise repair would pour back what memory pressure threw
out. A repair only ever merges.

Why some repairs come before the answer: without that a later quorum read could show an older value than an earlier one.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.in_flight import InFlight, Pending
from dynacache.coordinator.quorum.routes import Target
from dynacache.coordinator.quorum.tally import Tally
from dynacache.coordinator.turn import Turn
from dynacache.events import ConnectionId, Message
from dynacache.types import NodeId
from dynacache.versioning import packed
from dynacache.versioning.sketches import gain, is_large
from dynacache.wire.messages import WRITE

__all__ = ["RepairGroup"]


@attrs.define(eq=False)
class RepairGroup(Pending):
    """One record on its way to the replicas that lack it.

    ``then`` is told once whether ``tally`` was won by their acknowledgements. Of a large collection a target that is
    known to have ``held`` another version of it gets what it lacks.
    """

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    key: bytes
    record: bytes
    targets: list[Target]
    timeout_ms: int
    then: Callable[[bool], None] | None = None
    tally: Tally | None = None
    held: Mapping[NodeId, bytes] = attrs.field(factory=dict)
    waiting: dict[ConnectionId, Target] = attrs.field(factory=dict)
    _request_id: int = 0

    def start(self) -> None:
        """Send the record to every target."""
        self._request_id = self.in_flight.add(self, self.timeout_ms)
        for target in self.targets:
            connection = self.cluster.links.link(target.node_id).connection
            if connection:
                self.waiting[connection] = target
                self._send(connection, target)
        if not self.waiting:
            self.overdue()
            del self.in_flight.pending[self._request_id]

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

    def overdue(self) -> None:
        """The deadline has passed."""
        self._tell(False)

    def _send(self, connection: ConnectionId, target: Target) -> None:
        hint_for = None if target.stands_for == target.node_id else target.stands_for
        held = self.held.get(target.node_id)
        # What a stand-in answers it holds for several owners, but it takes this for one of them.
        tells_all = held is None or hint_for is not None or not (is_large(held) and is_large(self.record))
        payload = [self.key, packed.wire(self.record) if tells_all or held is None else gain(held, self.record)]
        clock, digest = self.turn.clock.last, self.cluster.digest
        self.turn.effects.send(connection, (WRITE, self._request_id, clock, digest, self.timeout_ms, hint_for, payload))

    def _tell(self, reached: bool) -> None:
        then, self.then = self.then, None
        if then is not None:
            then(reached)

    def _finished(self) -> bool:
        if self.waiting:
            return False
        self.overdue()
        return True
