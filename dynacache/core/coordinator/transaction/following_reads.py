"""A pipelined read between two writes of its key, of which the first waits for votes.

It joins that proposal and reads its working copy, so that the write behind it can join too. Otherwise such a pipeline
would take a round trip for each write. A read that is large or has unusual options waits, and then runs as usual.
"""

from collections.abc import Callable
from typing import Final

from dynacache.common.datatypes.operations import OPERATIONS, Reply
from dynacache.common.wire.messages import (
    CALL,
    FLAG_LENGTH,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_PRECAUTION,
    FLAG_UNCOUNTED,
    GET,
)
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.coordinator.transaction.attempt import Interrupted
from dynacache.core.coordinator.transaction.batches import Sequential
from dynacache.core.coordinator.transaction.context import TransactionContext
from dynacache.core.coordinator.voting.proposals import Proposal
from dynacache.core.coordinator.write.group import SMALL_BYTES
from dynacache.core.events import Message
from dynacache.errors import DynacacheError

_USUAL_FLAGS: Final = FLAG_LENGTH | FLAG_METADATA | FLAG_NO_PAYLOAD | FLAG_PRECAUTION | FLAG_UNCOUNTED


class FollowingRead(Sequential):
    """One read. ``read_alone`` serves it outside a transaction."""

    def __init__(
        self,
        context: TransactionContext,
        ticket: Ticket,
        request: Request,
        partition: int,
        read_alone: Callable[[], None],
    ) -> None:
        level = max(request.level, *(each.level for each in ticket.predecessors))
        super().__init__(context, ticket.connection, request.rid, request.key, partition, level, request.timeout_ms)
        self._request = request
        self._read_alone = read_alone

    def may_depend_on_earlier(self) -> bool:
        return False

    def find_route(self) -> None:
        if self.proposal is None:
            self.level = self._request.level
        super().find_route()

    def operate(self) -> None:
        if self.proposal is None and self.followers is None:  # no request is before it, or has started behind it
            self._read_alone()
            return
        if self.proposal is not None and self.followers is None and not self._is_usual(self.proposal):
            self.waiting_list = self.proposal.waiters
            raise Interrupted
        self.begin()
        reply, _ = self.step(self._request)
        self.commit(reply)

    def _is_usual(self, proposal: Proposal) -> bool:
        request = self._request
        if request.flags & ~_USUAL_FLAGS or (request.lease, request.seen, request.context) != (None, None, None):
            return False
        if request.operation == CALL and OPERATIONS[request.call].reply is Reply.SMALL:
            return True
        record = proposal.changed_copy(self.key) or self.context.local.store.peek(self.partition, self.key)
        return record is None or len(record) <= SMALL_BYTES

    def conclude(self, payload: list[bytes], reply: Message, callback: Callable[[], None] | None) -> None:
        if self._request.operation == GET:  # the dispatcher has counted it
            self.context.turn.counters.reads -= len(self.outcomes)
        super().conclude(payload, reply, callback)

    def abandoned(self, error: DynacacheError) -> None:
        """The writes behind it have failed too, so it can read what the key holds."""
        self.release_followers()
        self.context.turn.at_end(self.run)
