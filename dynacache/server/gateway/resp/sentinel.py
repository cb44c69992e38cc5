"""Announces the standalone port to the other nodes, and tells subscribers of ``+switch-master`` when a node is gone.

Every subscriber gets the events of every node, because a client may have its node from another sentinel.

Few clients listen, and the others ask again only for a new connection. So a node that is cut off closes the connections
of the hosts that it knows to use Sentinel. They would otherwise go on reading outdated values from it.
"""

import math
from typing import Final

import attrs
import trio

from dynacache.common.entropy import monotonic_now
from dynacache.common.wire.patterns import compile_pattern
from dynacache.core.events import Address
from dynacache.core.node.redis_host import NodeHost
from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import Push
from dynacache.core.redis.sentinel import SWITCH_CHANNEL, Candidate, switch_message
from dynacache.server.gateway.resp.connections import RespListener
from dynacache.server.gateway.resp.draining import close_gracefully
from dynacache.server.server import Server
from dynacache.types import NodeId

_POLL_S: Final = 0.1
_LEAVE_S: Final = 0.2
"""How long a stopping node still serves, so that no sentinel names it by the time its clients ask again."""
_SETTLE_S: Final = 1.0
"""How long a peer must be gone. A node that is being cut off loses its peers one by one, and must not name itself."""

_Candidates = dict[NodeId, Candidate]


@attrs.define(eq=False)
class SentinelRunner:
    """The part of a sentinel that runs by itself."""

    server: Server
    host: NodeHost
    listener: RespListener
    _last_seen: dict[NodeId, tuple[Candidate, float]] = attrs.field(factory=dict, init=False)
    _close_at_s: float = attrs.field(default=math.inf, init=False)

    async def run(self) -> None:
        """Follow the node until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                self._follow()
                if self._has_become_isolated():
                    nursery.start_soon(self._send_clients_away)
                await trio.sleep(_POLL_S)

    def _has_become_isolated(self) -> bool:
        """Return True once for each time that the node has been without a majority for `_SETTLE_S`."""
        node = self.server.node
        now_s = monotonic_now()
        if node is None or not node.cluster.links.is_isolated:
            self._close_at_s = now_s + _SETTLE_S
        elif now_s >= self._close_at_s:
            self._close_at_s = math.inf
            return True
        return False

    async def _send_clients_away(self) -> None:
        has_asked = self.listener.shared.assignments.has_asked
        clients = {each: each.session.client for each in self.listener.connections.values()}
        await close_gracefully(
            [each for each, client in clients.items() if not client.is_cluster and has_asked(client.address)]
        )

    async def leave(self) -> None:
        """Withdraw the address, and give the other nodes time to learn of it."""
        self.host.is_leaving = True
        if self._follow() and self.listener.shared.clients:
            await trio.sleep(_LEAVE_S)

    def _follow(self) -> _Candidates:
        node = self.server.node
        if node is None:
            return {}
        if node.redis_ports.announce(self.host.offered_address()):
            self.server.loop.wake()
        candidates = self.host.sentinel_candidates()
        now_s = monotonic_now()
        self._last_seen |= {name: (candidate, now_s) for name, candidate in candidates.items()}
        for name, (candidate, seen_s) in list(self._last_seen.items()):
            if name not in candidates and (candidate.is_own or now_s - seen_s >= _SETTLE_S):
                del self._last_seen[name]
                if candidates:
                    self._notify(candidate.address, candidates)
        return candidates

    def _notify(self, gone: Address, candidates: _Candidates) -> None:
        for client in self.listener.shared.clients.values():
            heads = self._message_heads(client)
            if heads and self.listener.shared.host.may_push(client):
                successor = candidates[self.listener.shared.assignments.choose(client.address, candidates)]
                for head in heads:
                    client.push(Push([*head, SWITCH_CHANNEL, switch_message(gone, successor.address)]))

    def _message_heads(self, client: Client) -> list[list[bytes]]:
        """Return how the message begins for each subscription that matches.

        Lettuce subscribes to ``*``. An application that does so without Sentinel must get only what is published.
        """
        if client.is_cluster:
            return []
        heads = [[b"message"]] if SWITCH_CHANNEL in client.channels else []
        if client.patterns and self.listener.shared.assignments.has_asked(client.address):
            heads += [[b"pmessage", each] for each in client.patterns if compile_pattern(each)(SWITCH_CHANNEL)]
        return heads
