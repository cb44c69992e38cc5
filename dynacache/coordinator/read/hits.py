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

_Local = tuple[list[int], list[int], list[bytes]]
"""The positions of some keys in a request, their partitions, and the keys as nodes store them."""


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
        turn, store = self.reader.turn, self.reader.local.store
        if turn.reply_bytes > self.settings.turn_reply_limit_bytes:
            self.reader.refuse()
        places, partitions, wanted = self._local(connection, keys, level)
        records = store.get_values(partitions, wanted, turn.now_ms, HIT_LIMIT_BYTES * len(keys))
        flags: list[int] = [0] * len(keys)
        payloads: list[bytes | None] = [None] * len(keys)
        for place, placed, record in zip(places, wanted, records, strict=True):
            if record is None:
                if tells_misses and self._is_miss(placed):
                    flags[place] = HIT_MISSED
                continue
            given = record[2]
            if given & ATTACHED:
                payloads[place] = record[value_start(given, record, HEADER_BYTES + 16 * record[3]) :]
                if given & SLIDING:
                    turn.sliding[placed] = record
            else:
                payloads[place] = record[HEADER_BYTES + 16 * record[3] :]
            flags[place] = given & PAYLOAD_FLAGS
        found = list(map(keys.__getitem__, compress(places, records)))
        turn.reply_bytes += sum(map(len, filter(None, records)))
        turn.counters.reads += len(found)
        turn.counters.hits += len(found)
        self.sample(found)
        turn.effects.send(connection, (HITS, rid, flags, payloads))

    def _local(self, connection: ConnectionId, keys: list[bytes], level: object) -> _Local:
        """Return the keys that this replica may answer for."""
        routes, shift = self.cluster.routes, self.cluster.partition_shift
        busy = self.key_order.lanes.get(connection, ())
        if not busy and min(keys)[0] and self._serves(self.namespaces.default or DEFAULTS, level):
            places, wanted = list(range(len(keys))), keys
            partitions = [hashed >> shift for hashed in map(key_hash, keys)]
        else:
            placed = [None if key in busy else self._placed(key, level) for key in keys]
            places, wanted = list(compress(range(len(keys)), placed)), list(filter(None, placed))
            partitions = [partition_of_key(key, shift) for key in wanted]
        if all(route is not None and route.complete for route in set(map(routes.table.__getitem__, partitions))):
            return places, partitions, wanted
        here = [routes.route(partition).complete for partition in partitions]
        return list(compress(places, here)), list(compress(partitions, here)), list(compress(wanted, here))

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
