"""Implements ``repair.ports.RepairPort``, so that the repair cores need not know the coordinator."""

from collections.abc import Callable
from math import inf
from random import Random
from typing import Final

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.wire.messages import PAGE
from dynacache.common.wire.peers import Page
from dynacache.common.wire.positions import PAGE_CATALOGUE_AT
from dynacache.common.wire.rows import with_field
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.repair.ports import Waiter
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.ports import CataloguePort
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

BUSY_PENDING_COUNT: Final = 2_000
"""Requests in flight at which a node counts as fully busy with clients."""

_SOON_S: Final = 0.0005
_RATE_WINDOW_S: Final = 0.1


@attrs.define(eq=False)
class _AfterCatalogue:
    """Holds back a page of a state transfer until this node knows every invalidation that its sender knew."""

    catalogue: CataloguePort
    node_id: NodeId
    waiter: Waiter
    page: Message = ()

    def answered(self, message: Message) -> None:
        if message[0] == PAGE and len(message) > PAGE_CATALOGUE_AT:
            sequence = message[PAGE_CATALOGUE_AT]
            if self.catalogue.is_behind(self.node_id, sequence):
                self.page = message
                self.catalogue.wait(self.node_id, sequence, self)
                return
        self.waiter.answered(message)

    def failed(self) -> None:
        self.waiter.failed()

    def caught_up(self, reached: bool) -> None:
        if reached:
            self.waiter.answered(self.page)
        else:
            self.waiter.failed()


@attrs.define(eq=False)
class NodeRepairPort:
    """The state and services of a node that the repair cores use."""

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    catalogue: Catalogue
    catalogue_port: CataloguePort
    peer_requests: PeerRequests
    random: Random
    _operations: int = attrs.field(init=False, default=0)
    _counted_s: float = attrs.field(init=False, default=-inf)
    _operations_per_s: float = attrs.field(init=False, default=0.0)
    _soon: dict[Callable[[], None], None] = attrs.field(init=False, factory=dict)

    @property
    def node_id(self) -> NodeId:
        """The name of this node."""
        return self.cluster.node_id

    @property
    def now_s(self) -> float:
        """Monotonic seconds of this turn."""
        return self.turn.now_s

    @property
    def now_ms(self) -> int:
        """The hybrid clock in milliseconds."""
        return self.turn.now_ms

    @property
    def hybrid(self) -> int:
        """The hybrid clock's timestamp."""
        return self.turn.clock.last

    @property
    def digest(self) -> int:
        """The placement digest of our table."""
        return self.cluster.digest

    @property
    def placement(self) -> Placement:
        """The owners under our table."""
        return self.cluster.routes.placement

    @property
    def load(self) -> float:
        """The requests in flight as a share of ``BUSY_PENDING_COUNT``, at most 1."""
        return min(1.0, len(self.in_flight.pending) / BUSY_PENDING_COUNT)

    @property
    def operations_per_s(self) -> float:
        """The rate of reads and writes since it was last computed, over at least ``_RATE_WINDOW_S``."""
        elapsed_s = self.turn.now_s - self._counted_s
        if elapsed_s >= _RATE_WINDOW_S:
            counters = self.turn.counters
            operations = counters.reads + counters.writes + counters.replica_reads + counters.replica_writes
            self._operations_per_s = (operations - self._operations) / elapsed_s
            self._operations = operations
            self._counted_s = self.turn.now_s
        return self._operations_per_s

    def is_up(self, node_id: NodeId) -> bool:
        """Return whether a peer can be asked now."""
        return self.cluster.links.usable(node_id)

    def ask(self, node_id: NodeId, request: Message, waiter: Waiter, timeout_ms: int) -> None:
        """Ask a peer over its bulk link; see ``RepairPort.ask``."""
        self.peer_requests.ask(node_id, request, _AfterCatalogue(self.catalogue_port, node_id, waiter), timeout_ms)

    def call_soon(self, work: Callable[[], None]) -> None:
        """Call ``work`` in the next turn, unless the node distrusts its clock by then."""
        self._soon[work] = None
        self.turn.call_at(self.turn.now_s + _SOON_S, self._run_soon)

    def _run_soon(self) -> None:
        soon = self._soon
        self._soon = {}
        if self.turn.state.clock_safe:
            for work in soon:
                work()

    def reply(self, connection: ConnectionId, message: Message) -> None:
        """Answer on the connection that a request came on."""
        if message[0] == PAGE and self.catalogue.sequence:
            message = with_field(Page, message, "catalogue_sequence", self.catalogue.sequence)
        self.turn.effects.send(connection, message)

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        """Log an event."""
        self.turn.note(event, level, **fields)
