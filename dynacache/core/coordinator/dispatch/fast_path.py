"""The fast path of the dispatcher: a get or set that has no options but a level, a timeout, a TTL, tags and metadata.

Clients repeat the same few combinations of options. Each goes through the general parser once, and its ``Plan`` is
kept. Only the fields that differ from request to request are checked here, and any doubt leaves the request to the
general path, which names the error. A loader's fill is a plain set too, if ``plain_fills`` admits it.
"""

import math
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import NAME_AT, NAME_LENGTH_AT
from dynacache.common.namespaces.settings import DEFAULTS, NEVER_MS, NamespaceSettings
from dynacache.common.placement.partitions import key_hash, partition_of_key
from dynacache.common.versioning.attachments import attach_sliding_ttl, pack_tags
from dynacache.common.wire.dates import as_duration, is_date
from dynacache.common.wire.messages import FLAG_METADATA, FLAG_RETRY, GET, SET, USER_KEY_LIMIT_BYTES
from dynacache.common.wire.requests import KEY_AT, REQUESTS, position
from dynacache.core.coordinator.dispatch.plain_fills import FILL_LENGTH, PlainFills
from dynacache.core.coordinator.read.local import LocalReader
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.request.key_order import READING, WRITING, KeyOrder
from dynacache.core.coordinator.request.locality import is_elsewhere
from dynacache.core.coordinator.request.namespaces import RequestParser
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.request.parse import OPERATION_ID_LIMIT_BYTES, TTL_LIMIT_MS, Request
from dynacache.core.coordinator.request.routing import Router
from dynacache.core.coordinator.request.ticket import SharedRead, Ticket
from dynacache.core.coordinator.write.group import BULK_BYTES
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.versioning.records.packed import FILL, SLIDING, TAGGED
from dynacache.errors import DynacacheError
from dynacache.types import Level

PLANS_LIMIT: Final = 1_024
SMALL_RECORD_BYTES: Final = 4 * 1024
"""Up to this size the reply to a forwarded read is within what its sender has allowed for."""

_QUORUM: Final = int(Level.QUORUM)
_LARGE_BYTES: Final = BULK_BYTES // 2
_TAGS: Final = position(SET, "tags")
_LAST: Final = {GET: position(GET, "flags"), SET: _TAGS}
"""The last field that a plain request may have."""
SET_DEFAULTS: Final = (SET, 0, *[None if each is ... else each for each in REQUESTS[SET].fields.values()])[: _TAGS + 1]


@attrs.frozen
class Plan:
    """What one combination of options means, as long as the namespace has these settings."""

    namespace: NamespaceSettings
    is_plain: bool = False
    level: int = 0
    timeout_ms: int = 0
    wants_metadata: bool = False


_Plans = dict[tuple[object, ...], Plan]


@attrs.define(eq=False)
class FastPath:
    """Serves plain gets and sets."""

    cluster: ClusterView
    namespaces: Namespaces
    key_order: KeyOrder
    local_reader: LocalReader
    reader: Reader
    writer: Writer
    parser: RequestParser
    router: Router
    fills: PlainFills
    forward: Callable[[Ticket, bytes, int], None]
    """Forwards a request, given the key with its layout and the timeout."""
    _gets: _Plans = attrs.field(factory=dict)
    _sets: _Plans = attrs.field(factory=dict)

    def get(self, connection: ConnectionId, message: Message, hops: int, shared: SharedRead | None = None) -> bool:
        """Serve a GET on a node that takes requests. Return False, with nothing done, unless it is plain."""
        policies = self.router.policies
        if connection in policies and is_elsewhere(self.cluster, self.namespaces, message, policies[connection]):
            return self._get_from_peers(connection, message, hops, shared)
        turn = self.reader.turn
        if turn.reply_bytes <= self.reader.settings.turn_reply_limit_bytes:
            reply = self.local_reader.get(connection, message, math.inf)
            if reply is not None:
                turn.effects.send(connection, reply)
                return True
        return self._get_from_peers(connection, message, hops, shared)

    def _get_from_peers(self, connection: ConnectionId, message: Message, hops: int, shared: SharedRead | None) -> bool:
        """Forward a plain GET, or start its read."""
        if len(message) < 3:
            return False
        rid = message[1]
        key = message[KEY_AT]
        cluster = self.cluster
        if type(key) is not bytes or type(rid) is not int or not key or len(key) > USER_KEY_LIMIT_BYTES:
            return False
        if key[0]:
            head = b""
            namespace = self.namespaces.default or DEFAULTS
            partition = key_hash(key) >> cluster.partition_shift
        else:
            head, namespace, partition, key = self.locate(key, hops)
        options = (head, *message[3:])
        try:
            plan = self._gets.get(options)
        except TypeError:  # an option is a list or a map
            return False
        if plan is None or plan.namespace is not namespace:
            plan = self._plan(options, message, namespace, hops)
        if not plan.is_plain:
            return False
        route = cluster.routes.table[partition] or cluster.routes.route(partition)
        policy = self.router.policies.get(connection)
        if not route.coordinates or (policy and self.router.diverts_read(policy, message[KEY_AT], partition, hops)):
            self.forward(Ticket(connection, message, hops), key, plan.timeout_ms)
            return True
        if plan.wants_metadata:
            self.reader.start(
                connection, rid, key, partition, route, plan.level, plan.timeout_ms, flags=FLAG_METADATA, shared=shared
            )
            is_pending = True
        else:
            is_pending = self.reader.get(connection, rid, key, partition, route, plan.level, plan.timeout_ms, shared)
        if is_pending:
            self.key_order.begin(connection, rid, (message[KEY_AT],), READING)
        return True

    def set(self, connection: ConnectionId, message: Message, hops: int, origin: Origin | None) -> bool:
        """Serve a SET on a node that takes requests. Return False, with nothing done, unless it is plain."""
        fields: Any = message
        tags = fill = None
        cluster = self.cluster
        order = self.key_order
        if len(message) != _TAGS:
            if len(message) > _TAGS + 1 and len(message) != FILL_LENGTH:
                return False
            *fields, tags = tuple(message[: _TAGS + 1]) + SET_DEFAULTS[len(message) :]
        _, rid, key, flags, payload, its_level, its_ms, ttl_ms, request_flags, condition, context, write_id = fields
        if (
            not (type(key) is type(payload) is bytes and type(rid) is type(flags) is type(ttl_ms) is int)
            or not key
            or len(key) > USER_KEY_LIMIT_BYTES
            or len(payload) > self.writer.turn.value_limit_bytes
            or not (write_id is None or (type(write_id) is bytes and len(write_id) <= OPERATION_ID_LIMIT_BYTES))
        ):
            return False
        if ttl_ms and not NEVER_MS <= ttl_ms <= TTL_LIMIT_MS:
            if not is_date(ttl_ms):
                return False
            ttl_ms = as_duration(ttl_ms, self.writer.turn.now_ms)
        if key[0]:
            head = b""
            namespace = self.namespaces.default or DEFAULTS
            partition = key_hash(key) >> cluster.partition_shift
        else:
            head, namespace, partition, key = self.locate(key, hops)
            if namespace.colocated and self.router.has_earlier_owner(partition, hops):
                return False
        options = (head, flags, its_level, its_ms, request_flags, condition, context)
        try:
            plan = self._sets.get(options)
        except TypeError:
            return False
        if plan is None or plan.namespace is not namespace:
            plan = self._plan(options, message[:_TAGS], namespace, hops)
        if ttl_ms < 0 or namespace is not DEFAULTS:
            ttl_ms = namespace.lifetime_ms(ttl_ms)
        if not plan.is_plain or (flags & SLIDING and not ttl_ms) or key in self.writer.local.proposed:
            return False
        level = plan.level
        route = cluster.routes.table[partition] or cluster.routes.route(partition)
        policy = self.router.policies.get(connection)
        if not route.coordinates and len(message) != FILL_LENGTH:
            self.forward(Ticket(connection, message, hops, origin), key, plan.timeout_ms)
            return True
        if policy and self.router.diverts_set(policy, message[KEY_AT], partition, hops, level):
            return False  # it must wait for the sets that this node has begun, because they may be repeated
        if tags is not None and tags not in ([], ()):
            flags = flags | TAGGED
            payload = pack_tags(tags) + payload
        if flags & SLIDING or namespace.sliding:
            flags, payload = attach_sliding_ttl(flags | SLIDING, payload, ttl_ms)
        if len(message) == FILL_LENGTH:
            fill = None if connection in order.sets else self.fills.admit(message, key, partition, route, level)
            if fill is None:
                return False
            flags |= FILL
        if policy and not policy.retries_writes:
            write_id = None
        plain = (rid, key, partition, route, flags, payload, ttl_ms, write_id)
        self.writer.set(connection, plain, level, plan.timeout_ms, plan.wants_metadata, fill)
        if len(payload) > _LARGE_BYTES:  # later requests could overtake it on the other connection
            order.begin(connection, rid, (message[KEY_AT],), WRITING)
        elif level == _QUORUM and route.first != cluster.node_id:
            order.sets.setdefault(connection, {})[rid] = message[KEY_AT]
        return True

    def plan_of_set(self, message: Message) -> tuple[Plan, bytes]:
        """Return the plan for a client's SET without tags, and its key as it is stored. Raises ``DynacacheError``."""
        _, _, key, flags, _, level, timeout_ms, _, request_flags, condition, context, _ = message
        head = b""
        namespace = self.namespaces.default or DEFAULTS
        if not key[0]:
            head, namespace, _, key = self.locate(key, 0)
        options = (head, flags, level, timeout_ms, request_flags, condition, context)
        plan = self._sets.get(options)
        if plan is None or plan.namespace is not namespace:
            plan = self._plan(options, message, namespace, 0)
        return plan, key

    def locate(self, key: bytes, hops: int) -> tuple[bytes, NamespaceSettings, int, bytes]:
        """Return a qualified key's namespace prefix, settings and partition, and the key with its layout."""
        namespace = self.namespaces.of(key)
        head = key[: NAME_AT + key[NAME_LENGTH_AT]]
        if namespace.layout and not namespace.is_strong:
            key = self.parser.with_layout(key, namespace, hops)
        return head, namespace, partition_of_key(key, self.cluster.partition_shift), key

    def _plan(self, options: tuple[object, ...], message: Message, namespace: NamespaceSettings, hops: int) -> Plan:
        """Decide whether requests with these options are plain. A request with an error decides nothing."""
        kind = message[0]
        if namespace.is_strong or len(message) > _LAST[kind] + 1:
            return Plan(namespace)
        try:
            request = self.parser.parse_in(namespace, message, hops, is_read=kind == GET)
        except DynacacheError:
            return Plan(namespace)
        plans = self._gets if kind == GET else self._sets
        if len(plans) >= PLANS_LIMIT:
            plans.clear()
        plans[options] = Plan(
            namespace,
            is_plain=_is_plain(request),
            level=int(request.level),
            timeout_ms=request.timeout_ms,
            wants_metadata=request.flags == FLAG_METADATA,
        )
        return plans[options]


def _is_plain(request: Request) -> bool:
    if request.operation == GET:
        return request.flags in (0, FLAG_METADATA)
    reads_first = request.condition or request.context is not None or request.level > _QUORUM
    return request.flags in (0, FLAG_METADATA, FLAG_RETRY) and not reads_first
