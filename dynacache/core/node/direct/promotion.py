"""Lets turns handle a flight. Anything but a plain acknowledgement *promotes* it to a ``WriteGroup`` with the same id.

Hints, fallback nodes, rewrites, corrections and timeouts therefore exist only once.
"""

from collections.abc import Callable

import attrs

from dynacache.common.wire.messages import DONE
from dynacache.core.coordinator.dispatch.many import ManyReplies
from dynacache.core.coordinator.request.key_order import LOOPBACK
from dynacache.core.coordinator.write.group import WRITE_BYTES, GroupOptions, Outbox, WriteGroup
from dynacache.core.coordinator.write.write import Answer, Write
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.direct.flights import Flight, Flights, is_plain_acknowledgement
from dynacache.core.node.direct.set_groups import Item, SetGroup
from dynacache.core.runtime.in_flight import Pending, Promotion
from dynacache.core.runtime.turn import NO_CLIENT
from dynacache.core.storage.whole_records import opened


@attrs.define(eq=False)
class PendingFlight(Pending):
    """A flight that is still under way when a turn may run."""

    flight: Flight
    flights: Flights
    outbox: Outbox
    _group: WriteGroup | None = None

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count a plain acknowledgement. Exceptions and conflicts need a group."""
        if not is_plain_acknowledgement(message):
            return self.promoted(Promotion.REPLY).replied(connection, message)
        self.flights.acknowledge(self.flight, connection, self.outbox.turn.now_s)
        return not self.flight.waiting

    def lost(self, connection: ConnectionId) -> bool:
        """Ask fallback nodes, or keep hints."""
        return connection in self.flight.waiting and self.promoted(Promotion.LOST_LINK).lost(connection)

    def slow(self) -> None:
        """Stop waiting for first owners, and ask fallback nodes."""
        self.promoted(Promotion.SLOW_PEER).slow()

    def distrust(self, is_suspect: Callable[[bytes, bytes], bool]) -> None:
        """Give up if a record is suspect."""
        self.promoted(Promotion.MISSED_INVALIDATION).distrust(is_suspect)

    def overdue(self) -> None:
        """Keep hints, and fail the sets that are still unanswered."""
        self._as_group(Promotion.TIMEOUT).overdue()

    def promoted(self, cause: Promotion) -> WriteGroup:
        """Put a group in this flight's place, and return it. It keeps the flight's timers."""
        if self._group is None:
            self._group = self.outbox.in_flight.pending[self.flight.request_id] = self._as_group(cause)
        return self._group

    def _as_group(self, cause: Promotion) -> WriteGroup:
        """Return the group that a turn would have made, after the acknowledgements so far."""
        flight = self.flight
        self.outbox.in_flight.on_promotion(self, cause)
        self.flights.hand_over(flight)
        options = GroupOptions(
            timeout_ms=flight.timeout_ms,
            began_s=flight.began_s,
            restarts=0,
            must_win=flight.check,
            is_bulk=False,
            is_batch=False,
            hint_for="",
        )
        group = WriteGroup(self.outbox, options)
        group.request_id = flight.request_id
        group.digest = flight.digest
        for sets in flight.groups:
            if sets.answers is None:
                self._add_sets(group, sets)
            else:
                self._add_additions(group, sets)
        group.prompt.update(group.writes_by_peer)
        return group

    def _add_sets(self, group: WriteGroup, sets: SetGroup) -> None:
        connection, first_id = self._reply_address(sets)
        for item in sets.items:
            answer = (connection, item.reply(first_id + item.rid))
            self._add_write(group, item, None if sets.is_answered else answer)

    def _add_additions(self, group: WriteGroup, sets: SetGroup) -> None:
        (item,) = sets.items
        transaction, answer = (None, None) if sets.make_transaction is None else sets.make_transaction()
        self._add_write(group, item, answer, transaction)

    def _reply_address(self, sets: SetGroup) -> tuple[ConnectionId, int]:
        """Return the connection that gets the reply to each set of a group, and what to add to its id."""
        if sets.many_rid is None or sets.is_answered:
            return sets.connection, 0
        replies = ManyReplies(self.outbox.in_flight, sets.connection, sets.many_rid, len(sets.items) + len(sets.failed))
        replies.add_failures(sets.failed)
        return LOOPBACK, replies.first_id

    def _add_write(self, group: WriteGroup, item: Item, answer: Answer | None, transaction: object = None) -> None:
        quorum = item.rule.quorum
        record = opened(item.record)
        write = Write(quorum, item.partition, [item.key, record], (NO_CLIENT, (DONE, 0, True)))
        write.answer = answer
        write.transaction = transaction
        write.requirements = quorum.requirements_with_awaited
        group.size_bytes += len(item.key) + len(record) + WRITE_BYTES
        for owner in quorum.route.others:
            if owner.connection in self.flight.waiting:
                group.waiting[owner.connection] = owner.node_id
                group.writes_by_peer.setdefault(owner.node_id, []).append(write)
            else:
                write.acknowledge(owner.node_id)
        write.conclude(self.outbox.turn)
