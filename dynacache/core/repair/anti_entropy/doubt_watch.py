"""Decides when writes are in doubt, and for which peers. See ``doubts``."""

from collections.abc import Callable, Iterable

import attrs

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.events import ConnectionId
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS
from dynacache.core.versioning.records import packed
from dynacache.types import NodeId


@attrs.define(eq=False)
class DoubtWatch:
    """Follows the peers' links, and the coordinator's reports of missed writes."""

    context: AntiEntropyContext
    connection_to: Callable[[NodeId], ConnectionId]
    """A new connection reveals a failure that began and ended between two ticks."""

    _reachable: dict[NodeId, ConnectionId] = attrs.field(factory=dict)
    _troubled: set[NodeId] = attrs.field(factory=set)
    """The peers that may have missed any of the recent writes."""

    def missed(self, peer: NodeId, records: Iterable[tuple[bytes, bytes]] | None) -> None:
        """Note that a peer has not acknowledged some (key, record) pairs, or with None, unknown recent writes."""
        view = self.context.peers.get(peer)
        if view is None:
            return
        if records is None:
            self._troubled.add(peer)
            return
        for key, record in records:
            id_ = self.context.forest.id_of(key)
            if id_ >> PREFIX_BITS in view.shared:
                view.doubts.add(id_, milliseconds(packed.time_of(record)))

    def tick(self) -> None:
        """Put the recent writes in doubt for the peers that may lack them. Call it before a round starts."""
        context = self.context
        port = context.port
        before = self._reachable
        self._reachable = {peer: self.connection_to(peer) for peer in context.peers if port.is_up(peer)}
        has_peer_failed = not before.items() <= self._reachable.items()
        self._troubled |= context.peers.keys() if has_peer_failed else self._reachable.keys() - before.keys()
        is_second_over = context.recent.is_due(port.now_ms)
        if is_second_over:
            self._troubled |= context.peers.keys() - self._reachable.keys()
        if self._troubled:
            self._doubt_recent()
        if is_second_over:
            context.collect()
            context.recent.advance(port.now_ms)

    def transferred(self, partition: int) -> None:
        """Forget the changes that a state transfer has made, which came from the other owners."""
        context = self.context
        context.absorb()
        context.recent.remove_range(*context.forest.ids_of_partition(partition))

    def _doubt_recent(self) -> None:
        context = self.context
        context.absorb()
        written = context.recent.ids() - context.forest.mask(context.engine.warming)
        since_ms = context.recent.since_ms - context.settings.young_ms  # a write is older than its arrival
        for peer in self._troubled & context.peers.keys():
            context.peers[peer].doubt(written, since_ms)
        self._troubled.clear()
