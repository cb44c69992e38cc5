"""Serves GET_HITS: the values of many keys in one reply, as far as this node can give them alone and at once.

A key is answered only where a GET would be answered from the local replica in the same turn, and then with the same
value. For any other key the reply has nil, which says nothing about the key: the client reads it with a GET. So
forwarding, quorums and errors all stay on the general path. Misses that need no other replica can be marked.
"""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import compress

from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.cluster.placement.partitions import key_hash, layout_in, partition_of_key
from dynacache.config.coordination import CoordinationConfig
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.dispatch.key_order import KeyOrder
from dynacache.coordinator.read.reader import Reader
from dynacache.errors import DynacacheError, InvalidRequest
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.settings import DEFAULTS, NamespaceSettings
from dynacache.types import Level
from dynacache.versioning.attachments import ATTACHED, value_start
from dynacache.versioning.packed import HEADER_BYTES, SLIDING
from dynacache.wire.messages import HIT_LIMIT_BYTES, HIT_MISSED, HITS, HITS_LIMIT_KEYS, PAYLOAD_FLAGS
from dynacache.wire.requests import fields_of

__all__ = ["Hits"]


@dataclass(eq=False, slots=True)
class Hits:
    """``sample`` is given the keys that were answered, to find the hot ones."""

    cluster: ClusterView
    settings: CoordinationConfig
    namespaces: Namespaces
    key_order: KeyOrder
    reader: Reader
    sample: Callable[[list[bytes]], None]

    def serve(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Answer one request. Raises ``InvalidRequest`` or ``Overloaded``."""
        rid, (keys, level, _, tells_misses) = message[1], fields_of(message, allows_more=True)
        if type(keys) is not list or len(keys) > HITS_LIMIT_KEYS or set(map(type, keys)) != {bytes} or b"" in keys:
            raise InvalidRequest(f"keys: expected a list of 1 to {HITS_LIMIT_KEYS} keys")
        turn, store, routes = self.reader.turn, self.reader.local.store, self.cluster.routes
        if turn.reply_bytes > self.settings.turn_reply_limit_bytes:
            self.reader.refuse()
        flags: list[int] = [0] * len(keys)
        payloads: list[bytes | None] = [None] * len(keys)
        places: list[int] = []
        partitions: list[int] = []
        wanted: list[bytes] = []
        busy, shift, now_ms = self.key_order.lanes.get(connection, ()), self.cluster.partition_shift, turn.now_ms
        serves_default = self._serves(self.namespaces.default or DEFAULTS, level)
        for place, key in enumerate(keys):
            placed = key if key[0] and serves_default else self._placed(key, level)
            if placed is None or key in busy:
                continue
            partition = key_hash(key) >> shift if key[0] else partition_of_key(placed, shift)
            route = routes.table[partition] or routes.route(partition)
            if route.coordinates and route.complete:
                places.append(place)
                partitions.append(partition)
                wanted.append(placed)
        records = store.get_values(partitions, wanted, now_ms, HIT_LIMIT_BYTES * len(keys))
        for place, placed, record in zip(places, wanted, records, strict=True):
            if record is None:
                if tells_misses and self._is_miss(placed):
                    flags[place] = HIT_MISSED
                continue
            offset = HEADER_BYTES + 16 * record[3]
            if record[2] & ATTACHED:
                offset = value_start(record[2], record, offset)
                if record[2] & SLIDING:
                    turn.sliding[placed] = record
            flags[place], payloads[place] = record[2] & PAYLOAD_FLAGS, record[offset:]
        found = [keys[place] for place in compress(places, records)]
        turn.reply_bytes += sum(map(len, filter(None, records)))
        turn.counters.reads += len(found)
        turn.counters.hits += len(found)
        self.sample(found)
        turn.effects.send(connection, (HITS, rid, flags, payloads))

    def _is_miss(self, key: bytes) -> bool:
        """Return whether a GET would be a miss at once, and count it if so."""
        reader, partition = self.reader, partition_of_key(key, self.cluster.partition_shift)
        route = self.cluster.routes.route(partition)
        if reader.local.store.peek(partition, key) is not None or not reader.misses_alone(route, partition, key):
            return False
        reader.turn.counters.reads += 1
        reader.note_miss(key, partition, Level.ONE)
        return True

    def _serves(self, namespace: NamespaceSettings, level: object) -> bool:
        """Return whether one replica may answer for a namespace."""
        level = level or namespace.read_level or self.settings.default_read_level
        return level == Level.ONE and not namespace.is_strong and not self.cluster.is_lagging

    def _placed(self, key: bytes, level: object) -> bytes | None:
        """Return a key as nodes store it, or None if it needs a GET."""
        try:
            if not self._serves(self.namespaces.of(key), level) or layout_in(key):
                return None
            placed = self.namespaces.placed(key)
        except DynacacheError:
            return None
        is_known = self.cluster.routes.placement.has(partition_of_key(placed, self.cluster.partition_shift))
        return placed if is_known else None
