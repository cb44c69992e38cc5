"""Puts off a graceful stop while other owners need this node's data.

A restarted node is empty until it has refilled from the others. If they restart meanwhile, the data is gone. So a node
that is asked to stop first keeps serving, for up to ``network.stop_wait_s``:

- while a co-owner refills from it, unless its data directory keeps all of its data;
- for a few seconds if a co-owner is down, because ``docker restart`` and ``systemctl restart`` return before that one
  has rejoined.

A node that is refilling itself does not wait, and none waits for a node that exits later than the request. Nodes that
are stopped together therefore never wait for each other. ``shutdown`` describes the stop that follows.
"""

import math
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.events import Note
from dynacache.node.health.handover import Handover
from dynacache.repair.transfer.core import PROBE_S, Transfer
from dynacache.runtime.cluster_view import ClusterView
from dynacache.types import NodeId

POLL_S: Final = 0.1
"""How often `StopWait.is_over` is to be called."""
_RETURN_S: Final = 5.0
_RETURN_STARTS: Final = 3
"""A peer that is down gets this many times as long as this node's own start took, and at least `_RETURN_S`."""
_QUIET_S: Final = 3 * PROBE_S
"""A node that has asked for nothing for this long has all that it wanted."""


@attrs.define(eq=False)
class StopWait:
    """The server and the simulator call it between turns."""

    cluster: ClusterView
    transfer: Transfer
    handover: Handover
    limit_s: float
    is_all_persistent: bool = False
    """A data directory stores every namespace."""
    own_start_s: float = 0.0
    """How long this process took to start and to load its data. Its peers probably need about as long."""
    asked_s: float | None = attrs.field(init=False, default=None)
    """When the stop was requested."""
    needed_by: list[NodeId] = attrs.field(init=False, factory=list)
    """The nodes for which the stop is waiting."""
    _down: set[NodeId] = attrs.field(init=False, factory=set)
    """The co-owners that were unreachable at the request."""
    _late_s: dict[NodeId, float] = attrs.field(init=False, factory=dict)
    """When each refilling node was last found not to answer. Its silence then does not mean that it is done."""

    def begin(self, now_s: float, log: Callable[[Note], None]) -> None:
        """Note the request to stop."""
        self.asked_s = now_s
        links = map(self.cluster.links.link, self._co_owners())
        self._down = {link.node_id for link in links if link.connected_at_s and link.is_lost()}
        if not self.is_over(now_s):
            text = "the node keeps serving in case these nodes need its data; a second signal stops it at once"
            log(Note("node.stop_delayed", {"needed_by": self.needed_by, "limit_s": self.limit_s, "text": text}))

    def is_over(self, now_s: float) -> bool:
        """Return whether the stop may go ahead."""
        assert self.asked_s is not None
        for peer in self.needed_by:
            if self.cluster.links.link(peer).health.is_late and self._is_pulling(peer, now_s):
                self._late_s[peer] = now_s
        may_wait = self.limit_s and not (self.cluster.state.is_ending or self.transfer.is_refilling())
        peers = self._co_owners() if may_wait else []
        self.needed_by = [peer for peer in peers if self._is_pulling(peer, now_s) or self._may_return(peer, now_s)]
        return not self.needed_by or now_s >= self.asked_s + self.limit_s

    def end(self, now_s: float, log: Callable[[Note], None]) -> None:
        """Log an error if the wait has ended during a refill, and a warning if an owner has not returned."""
        refilling = [peer for peer in self.needed_by if self._is_pulling(peer, now_s)]
        self.needed_by = []
        if refilling:
            text = (
                "the node is stopping while these nodes still need its data, so stopping another one now can lose keys;"
                " wait for `dynacache ready --complete` after each restart, or raise network.stop_wait_s"
            )
            log(Note("node.stopped_early", {"needed_by": refilling, "text": text}, "error"))
        down = [peer for peer in sorted(self._down) if self.cluster.links.link(peer).is_lost()]
        if down and self.limit_s and not self._keeps_data():
            text = (
                "the node is stopping while these owners are down, and keys are lost when all their owners are;"
                " in a rolling restart, wait for `dynacache ready --complete` after each node"
            )
            log(Note("node.owners_down", {"down": down, "text": text}, "warning"))

    def _keeps_data(self) -> bool:
        return self.is_all_persistent and not self.cluster.state.disk_failed

    def _co_owners(self) -> list[NodeId]:
        return sorted(peer for peer, source in self.transfer.sources.items() if source.owned)

    def _is_pulling(self, peer: NodeId, now_s: float) -> bool:
        if self._keeps_data() or not self.handover.is_followed_by(peer):
            return False
        pulled_s = self.transfer.server.pulled_s.get(peer, -math.inf)
        return now_s < max(pulled_s, self._late_s.get(peer, -math.inf)) + _QUIET_S

    def _may_return(self, peer: NodeId, now_s: float) -> bool:
        """Return whether a peer was down, and has not had the time to start and to ask for data."""
        assert self.asked_s is not None
        if peer not in self._down:
            return False
        link = self.cluster.links.link(peer)
        if link.connected_at_s > self.asked_s:
            return now_s < link.connected_at_s + _QUIET_S
        return now_s < self.asked_s + max(_RETURN_S, _RETURN_STARTS * self.own_start_s)
