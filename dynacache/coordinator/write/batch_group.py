"""Replicates an atomic batch in one message, which each replica applies entirely or not at all.

A replica without room for one record refuses them all, so that its readers never see part of a batch. It receives
the records later from hints or repair.
"""

from dataclasses import dataclass

from dynacache.coordinator.quorum.routes import Target
from dynacache.coordinator.write.group import WriteGroup
from dynacache.errors import NeedsWhole
from dynacache.events import ConnectionId
from dynacache.types import NodeId
from dynacache.wire.messages import TAKEN_UNCOUNTED, WHOLE_GROUP, WRITE


@dataclass(eq=False, slots=True)
class BatchGroup(WriteGroup):
    """A write group with a single entry in ``replies``, whose keys never continue alone."""

    def _send(
        self, connections: tuple[ConnectionId, ...], hint_for: NodeId | None, payload: list[bytes] | None = None
    ) -> None:
        payload = payload or self.payload
        fields = (self.request_id, self.turn.clock.last, self.cluster.digest, self.timeout_ms, hint_for, payload, True)
        self.turn.effects.shared.append((connections, (WRITE, *fields)))

    def _except(self, target: Target, exceptions: list[list[int]]) -> None:
        """Treat an exception for one record as one for all, unless sending whole collections helps."""
        lacking = [place for place, code in exceptions if code == NeedsWhole.code]
        if lacking and self._send_whole(target, lacking):
            return
        codes = [code for _, code in exceptions if code != TAKEN_UNCOUNTED]
        WriteGroup._except(self, target, [[WHOLE_GROUP, codes[0] if codes else TAKEN_UNCOUNTED]])
