"""Serves GET_HITS for a client that cannot route, with one request for each peer that coordinates some of its keys.

A key goes to the node that its GET would be forwarded to, which answers it only if it could answer that GET alone and
at once. Every other key has nil in the reply, and the client then reads it with a GET. So the client must send no later
request on these keys until it has read them all.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import GET_HITS, HIT_LIMIT_BYTES, HITS, HITS_LIMIT_KEYS
from dynacache.common.wire.requests import RID_AT, field_of
from dynacache.core.coordinator.read.local import LocalReader
from dynacache.core.coordinator.request.ask_once import ask_once, is_responsive
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.turn import Turn


@attrs.define(eq=False)
class _Hits:
    """The reply to one client, while its parts arrive."""

    turn: Turn
    connection: ConnectionId
    rid: int
    flags: list[int]
    payloads: list[bytes | None]
    missing_parts: int

    def add_part(self, positions: Sequence[int], reply: Message | None) -> None:
        """Take one node's answers for the keys at some positions."""
        if reply is not None:
            _, _, flags, payloads = reply
            for position, its_flags, payload in zip(positions, flags, payloads, strict=True):
                self.flags[position] = its_flags
                self.payloads[position] = payload
        self.missing_parts -= 1
        if not self.missing_parts:
            self.turn.effects.send(self.connection, (HITS, self.rid, self.flags, self.payloads))


@attrs.define(eq=False)
class ForwardedHits:
    """The handler of GET_HITS."""

    local: LocalReader
    in_flight: InFlight

    def serve(self, ticket: Ticket) -> None:
        """Answer from the local replica, or ask the peers. Raises ``InvalidRequest`` or ``Overloaded``."""
        connection = ticket.connection
        message = ticket.message
        local = self.local
        may_forward = local.router.routes_for(connection)
        keys = field_of(message, "keys")
        level = field_of(message, "level")
        positions_by_peer = self._by_peer(connection, keys, level) if may_forward and _are_keys(keys) else {}
        if not positions_by_peer:
            local.serve_many(ticket)
            return
        self.in_flight.require_room()
        count = len(keys)
        hits = _Hits(local.turn, connection, message[RID_AT], [0] * count, [None] * count, len(positions_by_peer))
        tells_misses = field_of(message, "tells_misses")

        def request_for(positions: list[int]) -> list[Any]:
            return [GET_HITS, 0, [keys[position] for position in positions], level, 0, tells_misses]

        if others := sorted(set(range(count)).difference(*positions_by_peer.values())):
            hits.missing_parts += 1
            hits.add_part(others, local.get_many(connection, request_for(others), HITS_LIMIT_KEYS * HIT_LIMIT_BYTES))
        for peer, positions in positions_by_peer.items():
            ask_once(local.cluster, self.in_flight, peer, request_for(positions), partial(hits.add_part, positions))

    def _by_peer(self, connection: ConnectionId, keys: list[bytes], level: int) -> dict[ConnectionId, list[int]]:
        """Return the positions of the keys that each responsive peer coordinates."""
        cluster = self.local.cluster
        order = self.local.reader.key_order
        if connection in order.lanes or order.key_locks.is_active:  # a GET may have to wait
            return {}
        if cluster.links.has_relays:  # a GET may reach its first owner through another node
            return {}
        by_peer: dict[ConnectionId, list[int]] = {}
        for position, sent in enumerate(keys):
            if key := self.local.stored_key(connection, sent, level):
                route = cluster.routes.route(partition_of_key(key, cluster.partition_shift))
                if not route.coordinates and route.forward_to:
                    is_near = self.local.router.reads_nearby(connection, sent)
                    peers = cluster.routes.readers_to_ask(route) if is_near else route.forward_to
                    by_peer.setdefault(peers[0], []).append(position)
        return {peer: positions for peer, positions in by_peer.items() if is_responsive(cluster, peer)}


def _are_keys(keys: object) -> bool:
    return type(keys) is list and len(keys) <= HITS_LIMIT_KEYS and set(map(type, keys)) == {bytes} and all(keys)
