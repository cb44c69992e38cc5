"""Finds the peers whose last writes this node may lack, although nobody can report that.

A write is acknowledged before its third replica has it. If its coordinator then crashes or is cut off, the message and
the hint are gone. The owners that it shared a partition with therefore answer no read alone (``Route.is_current``),
until they have compared their data with each other, or the same process is back and reports what they have missed.
"""

from collections.abc import Collection
from typing import NamedTuple

import attrs

from dynacache.core.node.peers.members import Members
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.types import NodeId


class _Loss(NamedTuple):
    at_ms: int
    generation: int


@attrs.define(eq=False)
class LostCoordinators:
    """Maintains ``Routes.lost``."""

    members: Members
    anti_entropy: AntiEntropy
    _present: set[NodeId] = attrs.field(factory=set)
    _losses: dict[NodeId, _Loss] = attrs.field(factory=dict)

    def refresh(self, confirmed: Collection[NodeId]) -> None:
        """Follow the links and the repair. The ``confirmed`` peers have said that this node has all their writes."""
        cluster = self.members.cluster
        links = cluster.links.by_node
        before = self._present
        self._present = {peer for peer, link in links.items() if not link.is_lost()}
        for peer in sorted(before - self._present):
            if peer in links and not links[peer].is_on_standby:  # a planned stop has finished its writes
                self._losses[peer] = _Loss(self.members.turn.now_ms, self._generation_of(peer))
        for peer, loss in list(self._losses.items()):
            is_back = peer in self._present and peer in confirmed and self._generation_of(peer) == loss.generation
            if is_back or self._is_repaired(loss):
                del self._losses[peer]
        cluster.routes.set_lost(self._losses.keys())

    def _is_repaired(self, loss: _Loss) -> bool:
        behind = [peer for peer in sorted(self._present) if not self.anti_entropy.is_compared(peer, loss.at_ms)]
        return bool(self._present) and not behind

    def _generation_of(self, peer: NodeId) -> int:
        entry = self.members.table.entries.get(peer)
        return 0 if entry is None else entry.generation
