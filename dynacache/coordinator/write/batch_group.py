"""The writes of one batch on their way: one message to each replica, which takes all of them or none.

What: a ``BatchGroup`` is a group of writes of one partition with one answer for all. Its ``WRITE`` says that they
belong together.

Invariant: the client is answered once, when the level is reached for every record; no record goes on alone. If the
owners change under it, the whole batch starts again.

Why a replica that has no room for one record refuses the others too: its readers would see a part of the batch for as
long as that lasts. A hint, or repair, brings it to such a replica later, record by record.
"""

import attrs

from dynacache.coordinator.quorum.routes import Route, Target
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.write.group import BULK_BYTES, WriteGroup
from dynacache.errors import NeedsWhole
from dynacache.events import ConnectionId, Message
from dynacache.types import NodeId
from dynacache.wire.messages import TAKEN_UNCOUNTED, WHOLE_GROUP, WRITE

__all__ = ["BatchGroup", "replicate"]


@attrs.define(eq=False)
class BatchGroup(WriteGroup):
    """Writes that are one. ``replies`` has one entry."""

    def _send(
        self, connections: tuple[ConnectionId, ...], hint_for: NodeId | None, payload: list[bytes] | None = None
    ) -> None:
        shared, payload = self.shared, payload or self.payload
        fields = (self.request_id, shared.clock.last, shared.digest, self.timeout_ms, hint_for, payload, True)
        shared.effects.shared.append((connections, (WRITE, *fields)))

    def _except(self, target: Target, exceptions: list[list[int]]) -> None:
        """Take an exception to one record for one to all, unless whole collections in place of changes help."""
        lacking = [place for place, code in exceptions if code == NeedsWhole.code]
        if lacking and self._send_whole(target, lacking):
            return
        codes = [code for _, code in exceptions if code != TAKEN_UNCOUNTED]
        WriteGroup._except(self, target, [[WHOLE_GROUP, codes[0] if codes else TAKEN_UNCOUNTED]])


def replicate(
    shared: Shared,
    route: Route,
    partition: int,
    records: list[bytes],
    level: int,
    timeout_ms: int,
    reply: tuple[ConnectionId, Message],
    restarts: int = 0,
) -> None:
    """Send records of one partition (key, record, key, record, ...) to its owners; ``reply`` leaves when the level is
    reached."""
    size = sum(map(len, records))
    group = BatchGroup(shared, route, level, timeout_ms, size > BULK_BYTES)
    group.payload, group.partitions, group.size_bytes = records, [partition] * (len(records) >> 1), size
    group.replies, group.restarts, group.again = [reply], restarts, _again
    if shared.hints.total_bytes and route.is_owner:
        for place in range(0, len(records), 2):
            shared.hints.refresh(records[place], records[place + 1], shared.now_ms)
    group.start()


def _again(group: WriteGroup) -> None:
    """Start a batch once more, because the owners have changed under it."""
    group.answered = True
    group.waiting.clear()
    shared, partition = group.shared, group.partitions[0]
    fields = (group.level, group.left_ms(), group.replies[0], group.restarts + 1)
    replicate(shared, shared.routes.route(partition), partition, group.payload, *fields)
