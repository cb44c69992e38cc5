"""Background requests to one peer. They use its bulk connection, so that they never delay acknowledgements.

A waiter gets exactly one of ``answered`` and ``failed``, and never before ``ask`` has returned. A request that the peer
refuses because the member tables differ fails; the tables have been merged by then.
"""

import attrs

from dynacache.common.wire.peers import numbered
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.ports import Waiter
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.links import Links
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId


@attrs.define(eq=False)
class _BackgroundRequest(Pending):
    connection: ConnectionId
    waiter: Waiter

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        self.waiter.answered(message)
        return True

    def lost(self, connection: ConnectionId) -> bool:
        if connection != self.connection:
            return False
        self.waiter.failed()
        return True

    def overdue(self) -> None:
        self.waiter.failed()


@attrs.define(eq=False)
class PeerRequests:
    """Sends the requests of repair and of catalogue synchronisation."""

    turn: Turn
    links: Links
    in_flight: InFlight
    _unsent: list[Waiter] = attrs.field(init=False, factory=list)

    def ask(self, node_id: NodeId, request: Message, waiter: Waiter, timeout_ms: int) -> None:
        """Send an ``unnumbered`` request to a peer."""
        if not self.links.usable(node_id):
            self._unsent.append(waiter)
            return
        link = self.links.link(node_id)
        connection = link.bulk_connection or link.connection
        request_id = self.in_flight.add(_BackgroundRequest(connection, waiter), timeout_ms)
        self.turn.effects.send(connection, numbered(request, request_id, self.turn.clock.last))

    def fail_unsent(self) -> None:
        """Fail the requests to peers that were unreachable."""
        unsent = self._unsent
        self._unsent = []
        for waiter in unsent:
            waiter.failed()


def count_foreground(in_flight: InFlight) -> int:
    """Return how many requests in flight are not background requests."""
    return sum(type(request) is not _BackgroundRequest for request in in_flight.pending.values())
