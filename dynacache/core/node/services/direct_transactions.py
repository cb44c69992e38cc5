"""Continues, between turns, the transactions that ``coordinator.direct.updates`` has begun there.

They are ordinary transactions, with ordinary reads, ballots and groups of writes. So a turn can take over at any point,
and does for every timer, lost link and refusal, and for a request that waits behind one of them.
"""

from collections.abc import Sequence, Sized
from typing import Any

from dynacache.common.wire.peer_shapes import has_shape
from dynacache.common.wire.positions import REQUEST_ID_AT
from dynacache.core.coordinator.request.key_order import LOOPBACK
from dynacache.core.coordinator.transaction.acknowledgements import ITSELF
from dynacache.core.coordinator.transaction.context import TransactionContext
from dynacache.core.events import ConnectionId, Message


class DirectTransactions:
    """A part of ``DirectWrites``. ``work_for_turns`` are the node's containers that only the end of a turn empties."""

    def __init__(self, context: TransactionContext, work_for_turns: Sequence[Sized]) -> None:
        self._turn = context.turn
        self._in_flight = context.in_flight
        self._key_order = context.key_order
        self._writer = context.writer
        self._ballots = context.ballots
        self._read_batcher = context.reader.read_batcher
        self._work_for_turns = work_for_turns
        self._sent_ids: set[int] = set()
        self.unsent = (self._writer.groups, self._ballots.unsent, self._read_batcher.batches)
        """What `send` sends."""

    def send(self) -> None:
        """Send the writes, proposals and reads that have been gathered."""
        last_id = self._in_flight.last_id
        if self._writer.groups:
            self._turn.attempt(self._writer.flush)
        if self._ballots.unsent:
            self._turn.attempt(self._ballots.flush)
        if self._read_batcher.batches:
            self._turn.attempt(self._read_batcher.flush)
        self._sent_ids.update(range(last_id + 1, self._in_flight.last_id + 1))

    def awaits(self, reply: Any) -> bool:
        """Return whether a peer's unchecked reply is to something that `send` has sent."""
        return has_shape(reply) and reply[REQUEST_ID_AT] in self._sent_ids

    def take_reply(self, connection: ConnectionId, reply: Message) -> None:
        """Pass on a reply that it `awaits`."""
        request_id = reply[REQUEST_ID_AT]
        request = self._in_flight.pending.get(request_id)
        if request is not None and self._turn.attempt(request.replied, connection, reply):
            self._in_flight.pending.pop(request_id, None)
            self._sent_ids.discard(request_id)

    def waiting_count(self) -> int:
        """Return at least the number of these transactions that wait for a read or for votes."""
        return self._key_order.running_count() if self._sent_ids else 0

    def forget_finished(self) -> None:
        """Forget what turns and timers have ended."""
        if self._sent_ids:
            self._sent_ids &= self._in_flight.pending.keys()

    def leaves_work(self, replies: dict[ConnectionId, list[Message]]) -> bool:
        """Release the lanes of the requests that are answered, and return whether a turn must go on from there."""
        if any(self._work_for_turns) or ITSELF in replies or LOOPBACK in replies:
            return True
        self._key_order.release(replies)
        return self._key_order.has_unblocked()
