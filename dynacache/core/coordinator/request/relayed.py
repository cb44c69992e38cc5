"""Lets turns handle a get that was forwarded between turns (``node.services.relayed_reads``).

Whenever a turn has anything to do with it, it is *promoted* to an ordinary ``Forwarded`` with the same id. Order,
retries and timeouts therefore exist only once. It has no timer of its own: the forwarder's regular check promotes it.
"""

from typing import Any

from dynacache.common.events import ConnectionId
from dynacache.common.wire.requests import field_of
from dynacache.core.coordinator.request.forward import Forwarded, Forwarder
from dynacache.core.runtime.in_flight import Pending, Promotion


class Relayed(Pending):
    """The only unanswered request of its client. It is in ``InFlight.pending`` and in ``Forwarder.relayed``."""

    __slots__ = ("began_s", "client", "forwarder", "message", "peer", "request_id", "stored_key")

    forwarder: Forwarder
    request_id: int
    client: ConnectionId
    peer: ConnectionId
    message: list[Any]
    """As the client's dialect would have made it."""
    stored_key: bytes
    began_s: float

    def lost(self, connection: ConnectionId) -> bool:
        """Ask the next node."""
        return connection == self.peer and self.promoted(Promotion.LOST_LINK).lost(connection)

    def promoted(self, cause: Promotion) -> Pending:
        """Put the request that a turn would have made in its place, unless that has been done, and return that."""
        forwarder = self.forwarder
        if forwarder.relayed.pop(self.client, None) is not None:
            forwarder.in_flight.on_promotion(self, cause)
            kind, rid, sent_key, *options = self.message
            forwarded = Forwarded(
                forwarder,
                self.client,
                rid,
                [kind, rid, self.stored_key, *options],
                hops=0,
                timeout_ms=field_of(self.message, "timeout_ms") or forwarder.settings.read_timeout_ms,
                began_s=self.began_s,
                connection=self.peer,
                tried=[self.peer],
                is_read=True,
                request_id=self.request_id,
            )
            forwarder.adopt(forwarded, sent_key)
        return forwarder.in_flight.pending[self.request_id]
