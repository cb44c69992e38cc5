"""Drives the background protocols: state transfer, anti-entropy, ring changes and touch digests.

They only see requests from peers with the same member table and an acceptable clock. While this node distrusts its
own clock it serves only fences, which carry no time.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.messages import FENCE
from dynacache.common.wire.positions import CLOCK_AT, DIGEST_AT, REQUEST_ID_AT
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.repair.ports import Core, Handler
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId


@attrs.define(eq=False)
class Background:
    """The background cores of one node. ``refuse_stale`` answers a peer whose member table differs."""

    turn: Turn
    cluster: ClusterView
    peer_requests: PeerRequests
    refuse_stale: Callable[[ConnectionId, int], None]
    cores: dict[str, Core]
    _handlers: dict[int, Handler] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._handlers = {kind: handler for core in self.cores.values() for kind, handler in core.handlers.items()}

    def serve(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Serve a peer's request. Raises if it is malformed."""
        kind = message[0]
        turn = self.turn
        if not turn.state.clock_safe and kind != FENCE:
            return
        if not turn.clock.observe(message[CLOCK_AT], turn.wall_ms):
            turn.counters.skewed_messages += 1
            return
        turn.now_ms = milliseconds(turn.clock.last)
        if message[DIGEST_AT] != self.cluster.digest:
            self.refuse_stale(connection, message[REQUEST_ID_AT])
            return
        self._handlers[kind](connection, node_id, message)

    def tick(self) -> None:
        """Let every core act."""
        self.peer_requests.fail_unsent()
        for core in self.cores.values():
            core.tick()

    def next_due_s(self) -> float:
        """Return when ``tick`` next has work."""
        return min((core.next_due_s() for core in self.cores.values()), default=float("inf"))

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Report a change of owners to every core."""
        for core in self.cores.values():
            core.table_changed(before, after)

    def statistics(self) -> Mapping[str, object]:
        """Return the statistics of every core, prefixed with its name."""
        return {
            f"{name}_{statistic}": value
            for name, core in self.cores.items()
            for statistic, value in core.statistics().items()
        }
