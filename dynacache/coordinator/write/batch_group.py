"""The writes of one batch on their way: one message to each replica, which takes all of them or none.

What: a ``BatchGroup`` is a group of writes of one partition with one answer for all. Its ``WRITE`` says that they
belong together.

Invariant: the client is answered once, when the level is reached for every record; no record goes on alone. If the
owners change under it, the whole batch starts again.

Why a replica that has no room for one record refuses the others too: its readers would see a part of the batch for as
long as that lasts. A hint, or repair, brings it to such a replica later, record by record.
"""

import attrs

from dynacache.coordinator.quorum.routes import Target
from dynacache.coordinator.write.group import WriteGroup
from dynacache.errors import NeedsWhole
from dynacache.events import ConnectionId
from dynacache.types import NodeId
from dynacache.wire.messages import TAKEN_UNCOUNTED, WHOLE_GROUP, WRITE

__all__ = ["BatchGroup"]


@attrs.define(eq=False)
class BatchGroup(WriteGroup):
    """Writes that are one. ``replies`` has one entry."""

    def _send(
        self, connections: tuple[ConnectionId, ...], hint_for: NodeId | None, payload: list[bytes] | None = None
    ) -> None:
        payload = payload or self.payload
        fields = (self.request_id, self.turn.clock.last, self.cluster.digest, self.timeout_ms, hint_for, payload, True)
        self.turn.effects.shared.append((connections, (WRITE, *fields)))

    def _except(self, target: Target, exceptions: list[list[int]]) -> None:
        """Take an exception to one record for one to all, unless whole collections in place of changes help."""
        lacking = [place for place, code in exceptions if code == NeedsWhole.code]
        if lacking and self._send_whole(target, lacking):
            return
        codes = [code for _, code in exceptions if code != TAKEN_UNCOUNTED]
        WriteGroup._except(self, target, [[WHOLE_GROUP, codes[0] if codes else TAKEN_UNCOUNTED]])
