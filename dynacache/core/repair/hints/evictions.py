"""Makes the owners evict what a lost hint would have replaced, so that a read misses instead of finding the old value.

Only the key and the write's timestamp are kept, which is safe to send at any age. They go to all reachable owners at
once, because anti-entropy would copy the old value back to an owner that evicted it alone.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

import attrs

from dynacache.common.wire.peers import Write, exceptions_of
from dynacache.common.wire.rows import build, with_field
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.hints.store import HintStore, LostWrite
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.routes import Route, Target
from dynacache.core.runtime.tally import Tally
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import Turn
from dynacache.types import Level

_KEYS_PER_TICK: Final = 200


@attrs.define(eq=False)
class _Order(Pending):
    """Lost writes in flight to the owners of one route. They are forgotten when a write quorum has answered."""

    hints: HintStore
    writes: list[LostWrite]
    tally: Tally
    waiting: dict[ConnectionId, Target]

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        target = self.waiting.get(connection)
        if target is not None and not exceptions_of(message):
            self.tally.add(target.node_id, target.stands_for)
        return self.lost(connection)

    def lost(self, connection: ConnectionId) -> bool:
        if self.waiting.pop(connection, None) is None or self.waiting:
            return False
        self.overdue()
        return True

    def overdue(self) -> None:
        self.waiting.clear()
        if self.tally.won():
            for write in self.writes:
                self.hints.lost_writes.remove(write)


@attrs.define(eq=False)
class Evictions:
    """Sends the ``lost_writes`` of a hint store to their owners."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    hints: HintStore
    _to_send: Iterator[LostWrite] | None = None
    _next_pass_s: float = 0.0

    @property
    def is_busy(self) -> bool:
        """Whether a pass over the lost writes is under way."""
        return self._to_send is not None

    def tick(self) -> None:
        """Send a slice of the lost writes whose owners can be reached."""
        if self._to_send is None:
            if not self.hints.lost_writes.size_bytes or self.turn.now_s < self._next_pass_s:
                return
            self._to_send = self.hints.lost_writes.walk()
        writes = list(islice(self._to_send, _KEYS_PER_TICK))
        if len(writes) < _KEYS_PER_TICK:
            self._to_send = None
            self._next_pass_s = self.turn.now_s + self.hints.settings.settle_s
        by_route: dict[Route, list[LostWrite]] = {}
        for write in writes:
            by_route.setdefault(self.cluster.routes.route(write.partition), []).append(write)
        for route, some in by_route.items():
            if self._is_ready(route):
                self._send(route, some)

    def _is_ready(self, route: Route) -> bool:
        """Return whether a quorum has been reachable for so long that the other owners have had time to reconnect."""
        settled_s = self.turn.now_s - self.hints.settings.settle_s
        links = [self.cluster.links.link(target.node_id) for target in route.others]
        settled_count = route.is_owner + sum(link.connected_at_s <= settled_s for link in links)
        return 2 * settled_count > len(route.owners)

    def _send(self, route: Route, writes: list[LostWrite]) -> None:
        cluster = self.cluster
        tally = Tally.at_level(Level.QUORUM, route.owner_sets)
        if route.is_owner:
            for write in writes:
                self.local.store.absence.evict_older(write.partition, write.key, write.time)
            tally.add(cluster.node_id, cluster.node_id)
        connections = [(cluster.links.link(target.node_id).connection, target) for target in route.others]
        order = _Order(self.hints, writes, tally, {each: target for each, target in connections if each})
        if not order.waiting:
            order.overdue()
            return
        timeout_ms = timeout_class_ms(self.in_flight.settings.write_timeout_ms)
        message = build(
            Write,
            request_id=self.in_flight.add(order, timeout_ms),
            clock=self.turn.clock.last,
            digest=cluster.digest,
            remaining_ms=timeout_ms,
            hint_for=None,
            payload=[],
        )
        message = with_field(Write, message, "outdated", [part for each in writes for part in (each.key, each.time)])
        for connection in order.waiting:
            self.turn.effects.send(connection, message)
