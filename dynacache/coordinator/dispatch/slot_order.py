"""Applies the writes of a Redis Cluster connection to one hash slot in order, as applications expect of a hash tag.

``key_order`` orders the requests on one key. But a write that must read other replicas first, as one that creates a
hash does, would be overtaken by a write to another key. That later write waits here until the earlier one is stored on
this node. It does not wait for acknowledgements.

The slots of a partition share a queue, because a transaction may span them. Once a write has kept a queue waiting for
the replica timeout, all its requests start. Otherwise their timeouts would add up in an outage.
"""

import math
from collections import deque

import attrs

from dynacache.cluster.placement.partitions import HASH_BITS, SLOT_BITS, slot_of
from dynacache.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import user_key
from dynacache.wire.requests import keys_of, only_reads

_Keys = tuple[bytes, ...]


@attrs.define(eq=False)
class _Queue:
    messages: deque[Message]
    until_s: float = math.inf
    """When it stops waiting for the write before it."""


@attrs.define(eq=False)
class SlotOrder:
    """Stands between the dispatcher and the connections in ``latest_writes``."""

    dispatcher: Dispatcher
    latest_writes: dict[ConnectionId, dict[int, _Keys]] = attrs.field(factory=dict, init=False)
    """The keys of each connection's latest started write, by partition."""
    queues: dict[tuple[ConnectionId, int], _Queue] = attrs.field(factory=dict, init=False)

    def connected(self, connection: ConnectionId) -> None:
        """Order the writes of a connection."""
        self.latest_writes[connection] = {}

    def disconnected(self, connection: ConnectionId) -> None:
        """Drop a connection's waiting requests: its client may already have sent them elsewhere."""
        for partition in self.latest_writes.pop(connection, ()):
            self.queues.pop((connection, partition), None)

    def serve(self, connection: ConnectionId, messages: list[Message]) -> None:
        """Serve a batch, except the requests that must wait. Call `advance` at the end of each turn while any do."""
        latest = self.latest_writes[connection]
        order = self.dispatcher.key_order
        if connection not in order.lanes and not self.queues:
            latest.clear()
        passed = []
        for message in messages:
            keys = keys_of(message)
            partition = self._partition_of(keys[0]) if keys else -1
            if (connection, partition) in self.queues:
                self.queues[connection, partition].messages.append(message)
            elif not keys or only_reads(message) or latest.setdefault(partition, keys) == keys:
                passed.append(message)
            else:
                self.queues[connection, partition] = _Queue(deque([message]))
        self.dispatcher.serve(connection, passed)
        self.advance()

    def advance(self) -> bool:
        """Start the requests whose earlier writes have been stored, and return whether there were any."""
        turn = self.dispatcher.turn
        has_started = False
        for (connection, partition), queue in list(self.queues.items()):
            is_overdue = turn.now_s >= queue.until_s
            while queue.messages and (is_overdue or self._may_start(connection, partition, queue.messages[0])):
                message = queue.messages.popleft()
                if not only_reads(message):
                    self.latest_writes[connection][partition] = keys_of(message)
                self.dispatcher.serve(connection, [message])
                queue.until_s = math.inf
                has_started = True
            if not queue.messages:
                del self.queues[connection, partition]
            elif queue.until_s == math.inf:
                queue.until_s = turn.now_s + self.dispatcher.settings.replica_timeout_ms / 1000
        return has_started

    def _may_start(self, connection: ConnectionId, partition: int, message: Message) -> bool:
        earlier_keys = self.latest_writes[connection][partition]
        if only_reads(message) or keys_of(message) == earlier_keys:
            return True
        if not self.dispatcher.coalescer.gathered.keys().isdisjoint(earlier_keys):
            self.dispatcher.coalescer.flush()
        return self.dispatcher.key_order.lanes.get(connection, {}).keys().isdisjoint(earlier_keys)

    def _partition_of(self, key: bytes) -> int:
        return slot_of(user_key(key)) << HASH_BITS - SLOT_BITS >> self.dispatcher.cluster.partition_shift
