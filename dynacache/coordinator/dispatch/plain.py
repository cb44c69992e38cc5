"""The fast path of the gate: a get or set that has no options but a level, a timeout, a TTL, tags and metadata.

Clients repeat the same few combinations of options. Each goes through the general parser once, and its ``Plan`` is
kept. Only the fields that differ from request to request are checked here, and any doubt leaves the request to the
general path, which names the error.
"""

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.cluster.placement.partitions import key_hash, partition_of_key
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.dispatch.key_order import READING, WRITING, KeyOrder
from dynacache.coordinator.dispatch.requests import OPERATION_ID_LIMIT_BYTES, TTL_LIMIT_MS, Request
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.write.group import BULK_BYTES
from dynacache.coordinator.write.writer import Writer
from dynacache.errors import DynacacheError
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.settings import DEFAULTS, NEVER_MS, NamespaceSettings
from dynacache.types import Level
from dynacache.versioning.attachments import attach_life, pack_tags
from dynacache.versioning.packed import SLIDING, TAGGED
from dynacache.wire.messages import FLAG_METADATA, FLAG_RETRY, GET, PAYLOAD_FLAGS, SET, USER_KEY_LIMIT_BYTES
from dynacache.wire.requests import REQUESTS, position

PLANS_LIMIT: Final = 1_024

_ONE: Final = int(Level.ONE)
_QUORUM: Final = int(Level.QUORUM)
_LARGE_BYTES: Final = BULK_BYTES // 2
_PAYLOAD: Final = position(SET, "payload")
_TTL: Final = position(SET, "ttl_ms")
_ID: Final = position(SET, "operation_id")
_TAGS: Final = position(SET, "tags")
_LAST: Final = {GET: position(GET, "flags"), SET: _TAGS}
"""The last field that a plain request may have."""
_SET_DEFAULTS: Final = (SET, 0, *[None if each is ... else each for each in REQUESTS[SET].fields.values()])[: _ID + 1]
_SET_OPTIONS: Final = itemgetter(*[at for at in range(3, _ID) if at not in (_PAYLOAD, _TTL)])

Plan = tuple[int, int, bool, NamespaceSettings]
"""The level (0 if the request is not plain), the timeout in ms, whether the reply has metadata, and the namespace
settings that these follow from."""


@dataclass(eq=False, slots=True)
class PlainPath:
    """The callables are steps of the gate's general path."""

    cluster: ClusterView
    namespaces: Namespaces
    key_order: KeyOrder
    reader: Reader
    writer: Writer
    parse: Callable[[Message, bool, NamespaceSettings], Request]
    place: Callable[[Message, NamespaceSettings, int], Message]
    forward: Callable[[ConnectionId, Message, bytes, int, int], None]
    earlier_owners: Callable[[int, int], list[ConnectionId]]
    unrouted: Container[ConnectionId] = frozenset()
    """Connections whose requests go to the key's first owner, so that they see writes made through any node."""
    _plans: dict[tuple[object, ...], Plan] = field(default_factory=dict)

    def serve(self, connection: ConnectionId, message: Message, hops: int) -> bool:
        """Serve a GET or SET on a node that takes requests. Return False, with nothing done, unless it is plain."""
        if len(message) < 3:
            return False
        rid, key = message[1], message[2]
        if type(key) is not bytes or type(rid) is not int or not 0 < len(key) <= USER_KEY_LIMIT_BYTES:
            return False
        cluster = self.cluster
        if key[0]:
            head, namespace = b"", self.namespaces.default or DEFAULTS
        else:
            namespace = self.namespaces.of(key)
            head = key[: 2 + key[1]]
        options: tuple[object, ...]
        if message[0] == GET:
            options = (head, *message[3:])
        else:
            if len(message) <= _ID:
                message = (*message, *_SET_DEFAULTS[len(message) :])
            options = (SET, head, _SET_OPTIONS(message))
        try:
            plan = self._plans.get(options)
        except TypeError:  # an option is a list or a map
            return False
        if plan is None or plan[3] is not namespace:
            plan = self._plan(options, message, namespace)
        if not plan[0]:
            return False
        if key[0]:
            partition = key_hash(key) >> cluster.partition_shift
        else:
            if namespace.layout:
                key = self.place(message, namespace, hops)[2]
            partition = partition_of_key(key, cluster.partition_shift)
        route = cluster.routes.table[partition] or cluster.routes.route(partition)
        if message[0] == SET:
            return self._set(connection, message, hops, key, partition, route, plan)
        level, timeout_ms, is_described, _ = plan
        if cluster.is_lagging and level == _ONE:
            level = _QUORUM
        if not route.coordinates or (connection in self.unrouted and self.earlier_owners(partition, hops)):
            self.forward(connection, message, key, timeout_ms, hops)
        elif (
            self.reader.fetch(connection, rid, key, partition, route, level, timeout_ms)
            if is_described
            else self.reader.get(connection, rid, key, partition, route, level, timeout_ms)
        ):
            self.key_order.begin(connection, rid, (message[2],), READING)
        return True

    def _set(
        self,
        connection: ConnectionId,
        message: Message,
        hops: int,
        key: bytes,
        partition: int,
        route: Route,
        plan: Plan,
    ) -> bool:
        level, timeout_ms, is_described, namespace = plan
        count, writer = len(message), self.writer
        flags, payload, ttl_ms, operation_id = message[3], message[_PAYLOAD], message[_TTL], message[_ID]
        if (
            type(payload) is not bytes
            or len(payload) > writer.turn.value_limit_bytes
            or type(flags) is not int
            or type(ttl_ms) is not int
            or not NEVER_MS <= ttl_ms <= TTL_LIMIT_MS
            or count > _TAGS + 1
            or not (
                operation_id is None or (type(operation_id) is bytes and len(operation_id) <= OPERATION_ID_LIMIT_BYTES)
            )
        ):
            return False
        if ttl_ms < 0 or namespace is not DEFAULTS:
            ttl_ms = namespace.lifetime_ms(ttl_ms)
        if flags & SLIDING and not ttl_ms:
            return False
        if not route.coordinates or (
            connection in self.unrouted
            and (level == _ONE or self.cluster.version < 3)  # otherwise it waits for the first owner
            and self.earlier_owners(partition, hops)
        ):
            self.forward(connection, message, key, timeout_ms, hops)
            return True
        if count > _TAGS and message[_TAGS]:
            flags, payload = flags | TAGGED, pack_tags(message[_TAGS]) + payload
        if flags & SLIDING or namespace.sliding:
            flags, payload = attach_life(flags | SLIDING, payload, ttl_ms)
        writer.set(
            connection, message[1], key, partition, route, flags, payload, level, timeout_ms, ttl_ms, operation_id,
            is_described,
        )  # fmt: skip
        if len(payload) > _LARGE_BYTES:  # later requests could overtake it on the other connection
            self.key_order.begin(connection, message[1], (message[2],), WRITING)
        return True

    def set_alike(self, connection: ConnectionId, messages: list[Message]) -> int:
        """Serve the leading sets of a WRITE_MANY that need nothing but the writer, and return how many they are."""
        first, cluster, writer = messages[0], self.cluster, self.writer
        if first[0] != SET or len(first) > _TAGS or connection in self.key_order.lanes or not first[2]:
            return 0
        try:
            namespace = self.namespaces.of(first[2])
        except DynacacheError:
            return 0
        head, ttl_ms = b"" if first[2][0] else first[2][: 2 + first[2][1]], first[_TTL]
        level, timeout_ms, _, _ = self._plan((), first, namespace)  # this checks all that they share
        if not level or namespace.layout or namespace.sliding or type(ttl_ms) is not int:
            return 0
        ttl_ms, shift, routes = namespace.lifetime_ms(ttl_ms), cluster.partition_shift, cluster.routes
        limit_bytes, count = min(_LARGE_BYTES, writer.turn.value_limit_bytes), 0
        for _, rid, key, flags, payload, _, _, _, _, _, _, own_id in messages:
            if (
                type(payload) is not bytes
                or len(payload) > limit_bytes
                or type(flags) is not int
                or flags & ~PAYLOAD_FLAGS
            ):
                break
            if not len(head) < len(key) <= USER_KEY_LIMIT_BYTES or not (key.startswith(head) if head else key[0]):
                break
            partition = partition_of_key(key, shift) if head else key_hash(key) >> shift
            route = routes.table[partition] or routes.route(partition)
            if not route.coordinates:
                break
            try:
                writer.set(connection, rid, key, partition, route, flags, payload, level, timeout_ms, ttl_ms, own_id)
            except DynacacheError as error:
                writer.turn.fail(connection, rid, error)
            count += 1
        writer.turn.counters.writes += count
        return count

    def _plan(self, options: tuple[object, ...], message: Message, namespace: NamespaceSettings) -> Plan:
        """Decide whether requests with these options are plain. A request with an error decides nothing."""
        kind = message[0]
        if namespace.is_strong or len(message) > _LAST[kind] + 1:
            return 0, 0, False, namespace
        try:
            request = self.parse(message, kind == GET, namespace)
        except DynacacheError:
            return 0, 0, False, namespace
        is_described = request.flags == FLAG_METADATA
        is_plain = is_described or not request.flags
        if kind == SET:  # above quorum, a write reads first
            reads_first = request.condition or request.context is not None or request.level > _QUORUM
            is_plain = (is_plain or request.flags == FLAG_RETRY) and not reads_first
        if len(self._plans) >= PLANS_LIMIT:
            self._plans.clear()
        level = int(request.level) if is_plain else 0
        plan = self._plans[options] = (level, request.timeout_ms, is_described, namespace)
        return plan
