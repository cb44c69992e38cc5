"""Checks whether the requests of one input are all plain sets that a flight can carry, and makes *set groups* of them.

A plain delete counts as a set without a value, if it needs no read (``deletes``).

Nothing is stored here, so a turn can still serve whatever is declined, and names its error. What a combination of
options means is decided by the dispatcher's ``FastPath``, and whose acknowledgements count by ``Quorum``. Both are
remembered until the next turn.

An input is declined for a value above `VALUE_LIMIT_BYTES`, a sliding TTL, a retry or a late request, and for a key that
must be forwarded, that has a hint on this node, or whose owners are changing, slow or unreachable.
"""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common.namespaces.names import namespace_prefix, without_factor
from dynacache.common.namespaces.settings import DEFAULTS, NEVER_MS, NamespaceSettings
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.attachments import pack_tags
from dynacache.common.wire.deadlines import AGE_SLACK_MS
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    FLAG_METADATA,
    MANY_LIMIT_KEYS,
    SET,
    STAMP,
    USER_KEY_LIMIT_BYTES,
    WRITE_MANY,
)
from dynacache.common.wire.positions import STAMP_SENT_AT, STAMP_WANTS_TIME_AT
from dynacache.common.wire.requests import KEY_AT, position, single_writes
from dynacache.core.coordinator.dispatch.fast_path import PLANS_LIMIT, SET_DEFAULTS, FastPath
from dynacache.core.coordinator.dispatch.plain_fills import FILL_LENGTH
from dynacache.core.coordinator.local.fills import PlainFill
from dynacache.core.coordinator.request.key_order import LOOPBACK
from dynacache.core.coordinator.request.parse import OPERATION_ID_LIMIT_BYTES, TTL_LIMIT_MS
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.events import ConnectionId, Message, RoutingPolicy
from dynacache.core.node.direct.deletes import PlainDeletes
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.storage import primitives
from dynacache.core.versioning.records.packed import FILL, SLIDING, TAGGED
from dynacache.errors import DynacacheError
from dynacache.types import Level

VALUE_LIMIT_BYTES: Final = 32 * 1024
COST_UNIT_BYTES: Final = 2 * 1024
"""A set costs one, and one more for each time that its key and value have this size. A delete costs two."""

_ONE: Final = int(Level.ONE)
_QUORUM: Final = int(Level.QUORUM)
_TAGS_AT: Final = position(SET, "tags")
_DELETE_LENGTH: Final = position(DELETE, "operation_id") + 1
_MANY_LENGTH: Final = position(WRITE_MANY, "tags") + 1
_STAMP_LENGTH: Final = STAMP_WANTS_TIME_AT + 1


class Rule:
    """The acknowledgements that the sets of one route need."""

    quorum: Quorum
    route: Route
    peers: tuple[ConnectionId, ...]
    """The connections to the other owners."""
    first: ConnectionId
    """The connection to the first owner if sets wait for it, or 0."""
    awaits_all: bool
    spare_count: int
    """How many of the peers need not answer."""

    def __init__(self, quorum: Quorum) -> None:
        self.quorum = quorum
        self.route = quorum.route
        self.peers = tuple([each.connection for each in self.route.others])
        self.first = 0 if quorum.first is None else quorum.first.connection
        self.awaits_all = quorum.awaits_all
        self.spare_count = 0 if self.awaits_all else len(self.peers) - self.route.write_needed[quorum.level]

    def is_met(self, waiting: dict[ConnectionId, Any]) -> bool:
        """Return whether a set may be answered although these peers have not acknowledged it."""
        missing_count = 0
        for peer in self.peers:
            if peer in waiting:
                missing_count += 1
        return missing_count <= self.spare_count and self.first not in waiting


def is_patient(timeout_ms: int, slow_ms: int) -> bool:
    """Return whether a timeout is so long that waiting for particular owners needs no timer besides ``slow_ms``."""
    return timeout_class_ms(timeout_ms // 3) >= slow_ms


def rule_for(cluster: ClusterView, route: Route, level: int) -> Rule | None:
    """Return None unless the local replica is complete, the owners are not changing, and all are healthy."""
    if route.absent or len(route.owner_sets) != 1 or not (route.complete and route.coordinates):
        return None
    if level == _ONE and route.first != cluster.node_id:
        return None
    for target in route.others:
        health = cluster.links.by_node[target.node_id].health
        if health.is_late or not health.rules.is_awaited:
            return None
    if level not in route.quorums:
        route.quorums[level] = Quorum(cluster, route, level)
    return Rule(route.quorums[level])


class Item:
    """One set or delete, or the record of some additions, which has only a key, a partition and a rule."""

    rid: int
    """Its request id, or its position in a ``WRITE_MANY``."""
    sent_key: bytes
    key: bytes
    """The key as it is stored."""
    partition: int
    rule: Rule
    flags: int
    payload: bytes
    ttl_ms: int
    operation_id: bytes | None
    is_delete: bool
    held: bytes | None
    """The record from which a delete has its ``result``."""
    result: Any
    record: bytes
    """The new record, once the item is stored."""
    is_described: bool
    """Its reply has ``metadata``, which HTTP needs."""
    metadata: dict[str, Any]

    def reply(self, rid: int) -> Message:
        """Return its reply, once it is stored."""
        return (DONE, rid, True, self.metadata) if self.is_described else (DONE, rid, self.result)


class SetGroup:
    """Sets that are answered together: one request, or one input of a Redis client, whose replies are in order."""

    connection: ConnectionId
    items: list[Item]
    rules: list[Rule]
    """The distinct quorum rules of this group's items."""
    check: int
    """What the replicas report: the ``must_win`` of its ``WRITE``."""
    timeout_ms: int
    cost: int
    answers: list[Answer] | None
    """The replies, if its only item stands for the additions to a key."""
    make_transaction: Callable[[], tuple[object, Answer]] | None
    """Set while those are unanswered, because a replica's report may have to correct them."""
    fill: PlainFill | None
    """The fill, if the group's only item is one."""
    many_rid: int | None
    """The request id, if it is a ``WRITE_MANY``."""
    failed: list[list[int | str]]
    """The position, code and text of each key of that request that could not be stored."""
    is_answered: bool

    def __init__(self, connection: ConnectionId) -> None:
        self.connection = connection
        self.items = []
        self.rules = []
        self.check = self.timeout_ms = self.cost = 0
        self.fill = self.many_rid = self.answers = self.make_transaction = None
        self.failed = []
        self.is_answered = False


class _SetOptions:
    """The parsed options of a set, shared by all sets with the same namespace and options."""

    namespace: NamespaceSettings
    stored_head: bytes
    """The namespace's prefix in stored keys."""
    level: int
    timeout_ms: int
    is_patient: bool
    may_await_first: bool
    """It `is_patient`, and any owner may coordinate."""
    rules: dict[Route, Rule | None]


class SetGroups:
    """Makes the groups of one node."""

    wants_time: bool
    """The latest input has asked for this node's time."""

    def __init__(self, fast_path: FastPath) -> None:
        self._fast_path = fast_path
        self._cluster = fast_path.cluster
        self._policies = fast_path.router.policies
        self._key_order = fast_path.key_order
        self._operations = fast_path.writer.operations
        self._hints = fast_path.writer.local.hints
        self._store = fast_path.writer.local.store
        self._deletes = PlainDeletes(fast_path.writer.local, fast_path.writer.key_events)
        self._proposed = fast_path.writer.local.proposed
        self._age_limit_ms = fast_path.writer.in_flight.settings.max_message_age_ms
        self._options: dict[tuple[object, ...], _SetOptions | None] = {}
        self._rules: dict[int, dict[Route, Rule | None]] = {_ONE: {}, _QUORUM: {}}
        self._head = b""
        # The connection whose input is being checked:
        self._covers: Callable[[bytes], bool] | None = None
        self._policy: RoutingPolicy | None = None
        self._is_ordered = False
        self._may_retry = True
        self._has_deletes = False
        self._age_ms = 0.0  # by its latest STAMP
        self.renew()

    def renew(self) -> None:
        """Read again what a turn may have changed."""
        self._routes = self._cluster.routes.table
        self._shift = self._cluster.partition_shift
        self._value_limit_bytes = min(VALUE_LIMIT_BYTES, self._fast_path.writer.turn.value_limit_bytes)
        self._options.clear()
        for rules in self._rules.values():
            rules.clear()

    def groups_of(
        self, connection: ConnectionId, messages: list[Any], covers: Callable[[bytes], bool] | None, now_s: float
    ) -> list[SetGroup] | None:
        """Return the groups of unchecked messages, or None if any needs a turn. ``covers`` is a limited token's."""
        if connection in self._key_order.lanes:  # which it also has while its writes wait in ``slot_order``
            return None
        self.wants_time = self._has_deletes = False
        self._age_ms = 0.0
        self._covers = covers
        self._policy = self._policies.get(connection)
        self._is_ordered = self._policy is not None and self._policy.pins is not None
        self._may_retry = self._policy is None or self._policy.retries_writes
        if self._policy is not None and not self._fast_path.router.may_divert(self._policy):
            self._policy = None
        groups = [SetGroup(connection)]
        try:
            for message in messages:
                if not self._add(groups, message, now_s):
                    return None
        except DynacacheError:
            return None
        if self._has_deletes and _deletes_a_written_key(groups):
            return None
        return None if _repeats_an_operation(groups) else groups

    def _add(self, groups: list[SetGroup], message: Any, now_s: float) -> bool:
        """A fill is checked against the store, so it must be the only set."""
        kind = message[0]
        if kind == STAMP:
            return self._read_stamp(message, now_s)
        group = groups[-1]
        if group.items and (group.fill is not None or len(message) == FILL_LENGTH):
            return False
        if group.items and (group.many_rid is not None or kind == WRITE_MANY or not self._is_ordered):
            group = SetGroup(group.connection)
            groups.append(group)
        if kind == WRITE_MANY:
            return self._add_many(group, message)
        return self._add_single(group, message)

    def _read_stamp(self, stamp: Any, now_s: float) -> bool:
        """Note the age of the requests behind a ``STAMP``. Return False if it is malformed."""
        if not STAMP_SENT_AT < len(stamp) <= _STAMP_LENGTH:
            return False
        sent_ms = stamp[STAMP_SENT_AT]
        if len(stamp) == _STAMP_LENGTH and stamp[STAMP_WANTS_TIME_AT]:
            self.wants_time = True
        if type(sent_ms) is not int:
            return False
        self._age_ms = now_s * 1000 - sent_ms
        return True

    def _add_many(self, group: SetGroup, message: Any) -> bool:
        """A turn orders the keys of all such requests as one connection's, so none of those may be waiting."""
        if len(message) != _MANY_LENGTH or self._policy is not None:
            return False
        if LOOPBACK in self._key_order.lanes or LOOPBACK in self._key_order.sets:
            return False
        _, rid, keys, values, _, _, _, operation_id, _ = message
        if type(rid) is not int or type(keys) is not list or type(operation_id) is not bytes:
            return False
        if not 0 < len(keys) <= MANY_LIMIT_KEYS:
            return False
        if values is not None and (type(values) is not list or len(values) != 2 * len(keys)):
            return False
        group.many_rid = rid
        for single in single_writes(message):  # noqa: SIM110 - a C method cannot have a closure
            if not self._add_single(group, single):
                return False
        return True

    def _add_single(self, group: SetGroup, message: Any) -> bool:
        if message[0] == SET:
            return self._add_set(group, message)
        return message[0] == DELETE and self._add_delete(group, message)

    def _add_delete(self, group: SetGroup, message: Any) -> bool:
        """Like any request but a set, it must wait for the sets that their first owner may repeat."""
        if len(message) != _DELETE_LENGTH or group.connection in self._key_order.sets:
            return False
        _, rid, key, level, timeout_ms, flags, condition, context, operation_id = message
        as_set = (SET, rid, key, 0, b"", level, timeout_ms, 0, flags, condition, context, operation_id)
        if flags or not self._add_set(group, as_set):
            return False
        item = group.items[-1]
        item.held = self._store.peek(item.partition, item.key)
        result = self._deletes.result_of(item.rule.route, item.partition, item.key, item.held, group.many_rid is None)
        if result is None:
            return False
        item.result = result
        item.is_delete = self._has_deletes = True
        group.cost += 1
        return True

    def _add_set(self, group: SetGroup, message: Any) -> bool:
        length = len(message)
        is_fill = length == FILL_LENGTH
        if length > _TAGS_AT + 1 and not is_fill:
            return False
        fields = message if length == _TAGS_AT else (*message[:_TAGS_AT], *SET_DEFAULTS[length:_TAGS_AT])
        _, rid, key, flags, payload, level, timeout_ms, ttl_ms, request_flags, condition, context, operation_id = fields
        has_numbers = type(rid) is type(flags) is type(level) is type(timeout_ms) is type(ttl_ms) is int
        if not has_numbers or type(request_flags) is not int or type(condition) is not int:
            return False
        if self._age_ms > AGE_SLACK_MS and self._age_ms > min(timeout_ms, self._age_limit_ms):  # it may be late
            return False
        if request_flags not in (0, FLAG_METADATA) or condition or context is not None:
            return False
        if type(payload) is not bytes or len(payload) > self._value_limit_bytes or flags & SLIDING:
            return False
        if not NEVER_MS <= ttl_ms <= TTL_LIMIT_MS or not self._enter_namespace(key):
            return False
        options = self._options_of((self._head, flags, level, timeout_ms), fields)
        if options is None or options.level != (_ONE if is_fill else _QUORUM):
            return False
        if group.items and options.timeout_ms != group.timeout_ms:
            return False
        group.check = not is_fill
        group.timeout_ms = options.timeout_ms

        item = Item.__new__(Item)
        item.rid = rid
        item.is_delete = False
        item.result = True
        item.is_described = request_flags == FLAG_METADATA
        item.sent_key = key
        item.flags = flags
        item.payload = payload
        item.ttl_ms = (
            ttl_ms if options.namespace is DEFAULTS and ttl_ms != NEVER_MS else options.namespace.lifetime_ms(ttl_ms)
        )
        item.operation_id = operation_id
        if not self._place(group, item, options) or not self._is_first_attempt(item):
            return False
        if self._proposed and item.key in self._proposed:
            return False
        if self._hints.total_bytes and self._hints.has(item.key):  # a turn must merge the set into that hint
            return False
        if length > _TAGS_AT and message[_TAGS_AT] not in (None, []):
            item.flags |= TAGGED
            item.payload = pack_tags(message[_TAGS_AT]) + payload
        group.items.append(item)
        group.cost += 1 + (len(key) + len(item.payload)) // COST_UNIT_BYTES
        return not is_fill or self._admit_fill(group, item, message)

    def _enter_namespace(self, key: Any) -> bool:
        """Set ``_head`` to the namespace prefix of a key. Return False unless the connection may write that key."""
        if type(key) is not bytes or not 0 < len(key) <= USER_KEY_LIMIT_BYTES:
            return False
        if key[0]:
            self._head = b""
        elif not self._head or not key.startswith(self._head):
            head = namespace_prefix(key)
            if len(head) == len(key):  # it may be cut short, and would then match the keys of other namespaces
                return False
            self._head = head
        return len(key) > len(self._head) and (self._covers is None or self._covers(key))

    def _options_of(self, given: tuple[object, ...], message: Any) -> _SetOptions | None:
        options = self._options.get(given)
        if options is None and given not in self._options and len(self._options) < PLANS_LIMIT:
            options = self._options[given] = self._read_options(message)
        return options

    def _read_options(self, message: Any) -> _SetOptions | None:
        plan, key = self._fast_path.plan_of_set(message)
        if not plan.is_plain or plan.namespace.sliding or message[KEY_AT] != without_factor(key):
            return None
        slow_ms = self._fast_path.writer.in_flight.settings.replica_timeout_ms
        options = _SetOptions()
        options.namespace = plan.namespace
        options.stored_head = namespace_prefix(key)
        options.level = plan.level
        options.timeout_ms = plan.timeout_ms
        options.is_patient = is_patient(plan.timeout_ms, slow_ms)
        options.may_await_first = options.is_patient and not plan.namespace.colocated
        options.rules = self._rules[plan.level]
        return options

    def _place(self, group: SetGroup, item: Item, options: _SetOptions) -> bool:
        """Set an item's stored key, partition and rule. Return False unless this node coordinates it, as usual."""
        if self._head:
            item.key = options.stored_head + item.sent_key[len(self._head) :]
            item.partition = partition_of_key(item.key, self._shift)
        else:
            item.key = item.sent_key
            item.partition = primitives.key_hash(item.key) >> self._shift
        route = self._routes[item.partition]
        if route is None:
            route = self._cluster.routes.route(item.partition)
        if route not in options.rules:
            options.rules[route] = rule_for(self._cluster, route, options.level)
        rule = options.rules[route]
        if rule is None:
            return False
        if rule.first and (group.many_rid is not None or not options.may_await_first or self._is_diverted(item)):
            return False
        if rule.awaits_all and not options.is_patient:
            return False
        item.rule = rule
        if rule not in group.rules:
            group.rules.append(rule)
        return True

    def _is_diverted(self, item: Item) -> bool:
        if self._policy is None:
            return False
        return self._fast_path.router.diverts_set(self._policy, item.sent_key, item.partition, 0, _QUORUM)

    def _is_first_attempt(self, item: Item) -> bool:
        operation_id = item.operation_id
        if operation_id is None:
            return True
        if type(operation_id) is not bytes or len(operation_id) > OPERATION_ID_LIMIT_BYTES:
            return False
        if not self._may_retry:
            item.operation_id = None  # so that it is not remembered
            return True
        return not self._operations.recall(operation_id, item.key)

    def _admit_fill(self, group: SetGroup, item: Item, message: Any) -> bool:
        if group.connection not in self._key_order.sets:
            group.fill = self._fast_path.fills.admit(message, item.key, item.partition, item.rule.route, _ONE)
        item.flags |= FILL
        return group.fill is not None


def _deletes_a_written_key(groups: list[SetGroup]) -> bool:
    """Return whether an earlier write of the same input outdates the result of a delete."""
    written = set()
    for group in groups:
        for item in group.items:
            if item.is_delete and item.key in written:
                return True
            written.add(item.key)
    return False


def _repeats_an_operation(groups: list[SetGroup]) -> bool:
    seen = set()
    for group in groups:
        for item in group.items:
            if item.operation_id is not None:
                if item.operation_id in seen:
                    return True
                seen.add(item.operation_id)
    return False
