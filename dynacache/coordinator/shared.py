"""What every part of the coordinator works on during one turn.

What: the node's clocks, store, routes, links, tables of requests in flight, and the effects being filled. The node
sets the turn's time once; replies are appended to the connection's list as plain tuples.

Invariant: all parts see one instant per turn; a request in ``pending`` is answered exactly once. A negative connection
is a forwarded request's way back: its replies travel to that peer inside ``FORWARD_REPLY``.

Why one object: the parts (write, read, replica, forward) are separate modules with one shared state of the node, and
handing them eleven arguments each would hide that.
"""

from collections.abc import Callable
from random import Random
from typing import Protocol

import attrs

from dynacache.cluster.metadata.catalogue import Catalogue
from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.config.coordination import CoordinationConfig
from dynacache.coordinator.counters import Counters
from dynacache.coordinator.dispatch.key_order import KeyOrder
from dynacache.coordinator.ports import CatalogueAlone, CataloguePort, HintPort, StorePort
from dynacache.coordinator.quorum.links import Links
from dynacache.coordinator.quorum.routes import Routes
from dynacache.coordinator.quorum.timeline import Timeline
from dynacache.coordinator.read.misses import MissMemory
from dynacache.datatypes.orders import Orders
from dynacache.datatypes.reading import read
from dynacache.errors import DynacacheError, NeedsWhole, TimedOut, UnavailableError
from dynacache.events import ConnectionId, Effects, Message, Note
from dynacache.types import NodeId
from dynacache.versioning import packed
from dynacache.versioning.actors import ActorIssuer
from dynacache.versioning.hybrid_clock import HybridClock
from dynacache.versioning.layout import decode
from dynacache.versioning.pruning import PRUNE_ABOVE_ACTORS
from dynacache.wire.messages import ANSWERS_LIMIT_BYTES, ERROR, LAG_REPLY

__all__ = ["Pending", "Shared"]


class Pending(Protocol):
    """A request to other nodes that waits for their replies."""

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Take one node's reply; True when nothing more is waited for."""
        ...

    def lost(self, connection: ConnectionId) -> bool:
        """Take note that a connection's reply will not come; True when nothing more is waited for."""
        ...

    def slow(self) -> None:
        """Act on a replica that stayed silent for its timeout (hedge, or ask a fallback)."""
        ...

    def overdue(self) -> None:
        """End: the deadline has passed."""
        ...

    def refused(self, connection: ConnectionId) -> bool:
        """Send again to a node that refused a stale table; False when that has been tried often enough."""
        ...


@attrs.define(eq=False)
class Shared:
    """State shared by the parts of one node's coordinator."""

    node_id: NodeId
    settings: CoordinationConfig
    store: StorePort
    hints: HintPort
    clock: HybridClock
    issuer: ActorIssuer
    links: Links
    routes: Routes
    random: Random
    counters: Counters
    partition_shift: int
    stale_after_ms: int
    """A copy that has not met a complete owner for so long may lack deletions that are reaped elsewhere."""
    digest: int = 0
    """Of what the owners depend on in our member table (``node.members``); it travels with every request to a peer, and
    one with another digest is refused unread. A restart or a node without a place does not change it."""
    cluster_version: int = 1
    """The highest protocol version that every member supports."""
    is_lagging: bool = False
    """This node may have missed recent writes, so its own replica does not answer alone (``node.lag``)."""
    effects: Effects = attrs.field(factory=Effects)
    now_s: float = 0.0
    now_ms: int = 0
    """The hybrid clock in milliseconds: what expiries are compared with."""
    wall_ms: int = 0
    """This machine's own clock: what other nodes' clocks are held against."""
    turn_reply_bytes: int = 0
    """Bytes of values this turn has promised to clients; past the limit it promises no more."""
    sliding: dict[bytes, bytes] = attrs.field(factory=dict)
    """What this turn has read of values whose life a read renews: key and record."""
    long_clocks: dict[bytes, int] = attrs.field(factory=dict)
    """Keys whose vector clocks need pruning, with their partitions."""
    clock_safe: bool = True
    """This machine's clock agrees with its peers'; otherwise the node serves nothing."""
    fill_lifetime_ms: int = 600_000
    """A fill whose miss is longer ago is refused; less than deletes are remembered."""
    founded_ms: int = attrs.field(init=False)
    """When this node founded its cluster, 0 if it came later. What happened in one before, nobody knows."""
    misses: MissMemory = attrs.field(factory=MissMemory)
    happened: Callable[[int, bytes], None] | None = None
    """Told of each ``KeyChange`` that this node coordinates, with its key; None while nobody subscribes."""
    orders: Orders = attrs.field(factory=Orders)
    """Sorted views of collections that were asked for lately."""
    catalogue: Catalogue = attrs.field(factory=Catalogue)
    catalogue_port: CataloguePort = attrs.field(factory=CatalogueAlone)
    namespaces: Namespaces = attrs.field(init=False)
    key_order: KeyOrder = attrs.field(init=False)
    pending: dict[int, Pending] = attrs.field(factory=dict)
    deadlines: Timeline = attrs.field(factory=Timeline)
    attention: Timeline = attrs.field(factory=Timeline)
    _next_request_id: int = 0

    def __attrs_post_init__(self) -> None:
        """Let the settings of namespaces follow the catalogue, and take the cluster for a new one."""
        self.founded_ms = self.now_ms
        self.key_order = KeyOrder(ANSWERS_LIMIT_BYTES)
        self.namespaces = Namespaces(self.catalogue, self.routes.placement.replication_factor)

    def new_request(self, request: Pending, timeout_ms: int, attention_ms: int) -> int:
        """Register a request in flight; returns its id."""
        self._next_request_id = request_id = self._next_request_id + 1
        self.pending[request_id] = request
        self.deadlines.add(self.now_s, timeout_ms, request_id)
        if attention_ms < timeout_ms:
            self.attention.add(self.now_s, attention_ms, request_id)
        return request_id

    def not_superseded(self, partition: int, key: bytes, record: bytes) -> bytes | None:
        """Return what of a record is no older than what this copy remembers to have overwritten, deleted or let expire.

        Everything that comes from elsewhere passes here before it is merged: a late hint, forward, repair or transfer
        must not bring back what was overwritten before memory pressure threw the successor out, or deleted before the
        tombstone was reaped. What is left out counts as taken, since something newer has been witnessed.
        """
        store = self.store
        if store.peek(partition, key) is not None:
            return record
        before = store.superseded_before(partition, key)
        if not before:
            return record
        if record[1] == packed.VALUE and record[2] & packed.FILL:
            before += self.clock.max_skew_ms << 16  # it may be of before, by another clock
        fresh = packed.since(record, before, with_context=True)
        self.counters.late_versions_discarded += fresh is not record
        return fresh

    def merge(self, partition: int, key: bytes, record: bytes) -> bytes | None:
        """Merge a record from elsewhere into this node's own copy, as far as it is not superseded; return what is held
        then, None for nothing. Raises as ``StorePort.merge``, and ``NeedsWhole`` for a delta without what it builds
        on."""
        held = self.store.peek(partition, key)
        if packed.is_partial(record):
            standing = self._standing(key, held)
            if standing is None or not packed.is_collected(standing):
                if self.lacks_base(partition, key, record):
                    raise NeedsWhole("this copy holds nothing that the change applies to")
                return standing
        fresh = record if held is not None else self.not_superseded(partition, key, record)
        if fresh is None:
            return None
        merged = self.store.merge(partition, key, fresh, self.now_ms)
        if merged is not None and merged[1] == packed.MANY and merged is not held:
            self.counters.siblings_created += self.sibling_count(merged) > self.sibling_count(held)
        if merged is not None and merged[3] > PRUNE_ABOVE_ACTORS and merged is not held:
            self.long_clocks[key] = partition
        return merged

    def lacks_base(self, partition: int, key: bytes, record: bytes) -> bool:
        """Tell whether a record is a delta that has nothing here to apply to; one that has expired or was invalidated
        needs nothing."""
        if not packed.is_partial(record):
            return False
        held = self._standing(key, self.store.peek(partition, key))
        if held is not None and packed.is_collected(held):
            return False
        left = self._standing(key, record)
        if left is None or all(version.flags & packed.EXPIRED for version in decode(left).dots.values()):
            return False
        if held is None:
            return self.not_superseded(partition, key, left) is not None
        return packed.merge(held, left) is not held

    def _standing(self, key: bytes, record: bytes | None) -> bytes | None:
        """Return what is left of a record: a collection that has expired or was invalidated may be stored for a while,
        and a change that was merged with it would be all that there is."""
        cleaned = record and packed.clean(record, self.now_ms)
        return cleaned and self.store.left(key, cleaned)

    def sibling_count(self, record: bytes | None) -> int:
        """Return how many concurrent values live beside the winner."""
        if record is None or (packed.is_collected(record) and packed.is_single(record)):
            return 0
        return read(record, self.now_ms).sibling_count

    def incomplete_answer(self, partition: int, record: bytes) -> list[bytes | int]:
        """Return what a copy that is warming or stale answers a read: data that does not count (``wire.messages``)."""
        record = packed.wire(record)
        if partition in self.store.stale:
            return [record, max(0, self.now_ms - self.stale_after_ms) << 16]
        return [record]

    def missed_by(self, owner: NodeId) -> None:
        """Record that a write did not reach an owner, and notify it of the first one."""
        link = self.links.link(owner)
        if link.asked_on and not link.missed_ms:
            self.effects.send(link.asked_on, (LAG_REPLY, 0, True))
        link.missed_ms = self.now_ms

    def fail(self, connection: ConnectionId, rid: int, error: DynacacheError) -> None:
        """Answer a client with an error."""
        self.counters.errors += 1
        self.counters.unavailable += isinstance(error, UnavailableError)
        self.effects.send(connection, (ERROR, rid, error.code, str(error)))

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        """Emit a note for logs and traces."""
        self.effects.others.append(Note(event, dict(fields), level))

    def timed_out(self, connection: ConnectionId, rid: int, what: str, answered: int, needed: int) -> None:
        """Answer that the deadline passed; a write may have been applied."""
        self.counters.timeouts += 1
        text = f"{what} timed out: {answered} of {needed} replicas answered"
        self.fail(connection, rid, TimedOut(text))
