"""The cores that keep replicas whole, driven together.

What: ``Upkeep`` holds the repair cores of a node (exchange, transfer, ring change, ...), hands each the messages of its
kinds, lets it act when it is due, and tells it of new owners.

Invariant: a request of a sender whose member table differs is corrected before a core sees it; one whose clock is
beyond the allowed skew is not served, and while this node distrusts its own clock it serves fences alone, which carry
no time. The cores never run before the node's own messages of the turn were served.

Why one table of them beside the node's own names: a core is added in one line, and no place that drives, tells or
counts them can forget one.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.cluster.placement.placement import Placement
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.turn import Turn
from dynacache.events import ConnectionId, Message
from dynacache.node.questions import Questions
from dynacache.repair.ports import Core, Handler
from dynacache.types import NodeId
from dynacache.wire.messages import FENCE

__all__ = ["Upkeep"]


@attrs.define(eq=False)
class Upkeep:
    """The repair cores of one node. ``refuse_stale(connection, request_id)`` corrects a sender's member table."""

    turn: Turn
    cluster: ClusterView
    questions: Questions
    refuse_stale: Callable[[ConnectionId, int], None]
    cores: dict[str, Core]
    _handlers: dict[int, Handler] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._handlers = {kind: handler for core in self.cores.values() for kind, handler in core.handlers.items()}

    def serve(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Serve a request of a peer: (kind, request id, clock, digest, ...). Raises what a malformed one raises."""
        turn = self.turn
        if not turn.clock_safe and message[0] != FENCE:
            return
        if not turn.clock.observe(message[2], turn.wall_ms):
            turn.counters.skewed_messages += 1
            return
        turn.now_ms = turn.clock.last >> 16
        if message[3] != self.cluster.digest:
            self.refuse_stale(connection, message[1])
            return
        self._handlers[message[0]](connection, node_id, message)

    def tick(self) -> None:
        """Let every core act."""
        self.questions.fail_unasked()
        for core in self.cores.values():
            core.tick()

    def next_due_s(self) -> float:
        """Return the earliest moment that a core asks for."""
        return min((core.next_due_s() for core in self.cores.values()), default=float("inf"))

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Tell every core of other owners."""
        for core in self.cores.values():
            core.table_changed(before, after)

    def statistics(self) -> Mapping[str, object]:
        """Return the figures of every core, each name with the core's before it."""
        return {
            f"{name}_{figure}": value
            for name, core in self.cores.items()
            for figure, value in core.statistics().items()
        }
