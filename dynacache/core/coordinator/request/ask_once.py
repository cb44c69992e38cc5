"""Sends one peer a read of many keys or partitions, once.

Such a read is a shortcut. It is never repeated or sent elsewhere: if the peer refuses it, is slow or disconnects, the
caller gets None, and goes on with ordinary requests, to which all the rules of `forward` apply.
"""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.wire.messages import ERROR, FORWARD
from dynacache.common.wire.requests import RID_AT
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.peer_health import ROUND_S

Answered = Callable[[Message | None], None]
"""Is called once, in a later turn, with the peer's reply or None."""

_SUSPECT_MS = int(ROUND_S * 1000)


@attrs.define(eq=False)
class _PeerRead(Pending):
    cluster: ClusterView
    connection: ConnectionId
    answered: Answered

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        self.answered(None if message[0] == ERROR else message)
        return True

    def lost(self, connection: ConnectionId) -> bool:
        if connection != self.connection:
            return False
        self.answered(None)
        return True

    def slow(self) -> None:
        links = self.cluster.links
        if link := links.by_connection.get(self.connection):
            links.suspect(link)

    def overdue(self) -> None:
        self.answered(None)


def is_responsive(cluster: ClusterView, connection: ConnectionId) -> bool:
    """Return whether a peer can be expected to answer at once."""
    link = cluster.links.by_connection.get(connection)
    return link is not None and link.health.answers and not link.health.is_doubtful


def ask_once(
    cluster: ClusterView, in_flight: InFlight, connection: ConnectionId, request: list[Any], answered: Answered
) -> None:
    """Forward a read to a peer, and wait for it as long as for a replica."""
    turn = in_flight.turn
    pending = _PeerRead(cluster, connection, answered)
    request[RID_AT] = in_flight.add(pending, in_flight.settings.replica_timeout_ms, _SUSPECT_MS)
    turn.counters.forwarded += 1
    hops = 1
    turn.effects.shared.append(((connection,), (FORWARD, turn.clock.last, cluster.digest, hops, [request])))
