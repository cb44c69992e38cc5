"""The fast path for the writes to counters and collections and for ``add`` and ``replace``, in a turn or between two.

Each combination of an operation and its options goes through the general parser once, as in ``dispatch.fast_path``.
At a healthy first owner, an update then becomes a plain addition (``additions``), the first write of an absent key
(``first_writes``) or, only in a turn, a transaction. Another node relays or forwards it there. Any doubt leaves it to
the general path, which names the error.

A correction can repeat only the latest transaction on a key. So if an input has writes to a key that cannot all be
plain additions, they are left to ``transaction.coalescing``, which makes one transaction of them.
"""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common.datatypes.operations import OPERATIONS, is_read
from dynacache.common.namespaces.settings import DEFAULTS, NamespaceSettings
from dynacache.common.wire.messages import CALL, GET, INCREMENT, SET, USER_KEY_LIMIT_BYTES
from dynacache.common.wire.requests import ACCUMULATING, KEY_AT, KEYED, RID_AT, position
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.dispatch.fast_path import PLANS_LIMIT
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.datatypes.additions import ADDING
from dynacache.core.events import ConnectionId
from dynacache.core.node.direct.additions import (
    ARGUMENTS_AT,
    DELTA_AT,
    TOGETHER_LIMIT,
    Additions,
    RoutedUpdate,
    UpdatePlan,
)
from dynacache.core.node.direct.first_writes import FirstWrites
from dynacache.core.node.direct.set_groups import VALUE_LIMIT_BYTES
from dynacache.core.runtime.routes import Route
from dynacache.core.storage import primitives
from dynacache.errors import DynacacheError

_CALL_AT: Final = position(CALL, "call")
_PAYLOAD_FLAGS_AT: Final = position(SET, "payload_flags")
_PAYLOAD_AT: Final = position(SET, "payload")
_CONDITION_AT: Final = position(SET, "condition")
_WRITING_CALLS: Final = frozenset([number for number in OPERATIONS if not is_read(number)])

Relay = Callable[[ConnectionId, Route, Any, bytes], bool]
"""Forwards a client's update under its stored key and returns True, or does nothing."""


class Updates:
    """Serves the updates of one node that wait for no earlier request. ``send`` lets all that was gathered depart."""

    def __init__(
        self, dispatcher: Dispatcher, additions: Additions, first_writes: FirstWrites, send: Callable[[], None]
    ) -> None:
        self.send = send
        fast_path = self._fast_path = dispatcher.fast_path
        self._coalescer = dispatcher.coalescer
        self._forwarded = dispatcher.forwarded_updates.first
        self._additions = additions
        self._first_writes = first_writes
        self._turn = fast_path.writer.turn
        self._cluster = fast_path.cluster
        self._key_order = fast_path.key_order
        self._forwarder = fast_path.router.forwarder
        self._plans: dict[tuple[object, ...], UpdatePlan] = {}

    def take(
        self,
        connection: ConnectionId,
        messages: list[Any],
        hops: int,
        origin: Origin | None,
        covers: Callable[[bytes], bool] | None,
        relay: Relay | None,
    ) -> list[Any]:
        """Begin or relay what can be of the leading updates of an input. Return the other messages."""
        left: list[Any] = []
        left_keys = self.crowded_keys(messages)
        for at, message in enumerate(messages):
            if not is_update(message):
                return left + messages[at:]
            key = message[KEY_AT]
            is_open = key not in left_keys and (covers is None or covers(key))
            update = self.locate(connection, message, hops) if is_open else None
            if update is None or not update.plan.is_direct:
                is_taken = False
            elif update.route.leads:
                is_taken = self._store(update, origin)
                if is_taken and update.plan.is_add:  # in a turn, the dispatcher counts sets
                    self._turn.counters.writes += 1
            elif relay is None or update.is_behind:
                is_taken = False
            else:
                is_taken = relay(connection, update.route, message, update.key)
            if not is_taken:
                left.append(message)
                left_keys.add(key)
        return left

    def _store(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        """Begin an update at its first owner without a transaction and return True, or do nothing."""
        is_waiting = update.is_behind or update.key in self._first_writes.creations
        return (not is_waiting and self._additions.take(update, origin)) or self._first_writes.take(update, origin)

    def serve(
        self, connection: ConnectionId, message: Any, hops: int, origin: Origin | None, crowded: set[bytes]
    ) -> bool:
        """Serve an update in a turn and return True, or do nothing. Raises ``InvalidRequest``."""
        update = self.locate(connection, message, hops) if is_update(message) else None
        if update is None:
            return False
        may_add = update.route.leads and self._turn.received and message[KEY_AT] not in crowded
        if may_add and self._store(update, origin):  # after the turn's messages, nothing would send it
            return True
        if update.is_behind or message[0] == SET:
            return False
        if not update.route.leads:
            goes_to_first_owner = not hops and update.plan.is_direct and self._forwarder.first_owner(update.route)
            if goes_to_first_owner:
                self._fast_path.forward(
                    Ticket(connection, message, hops, origin), update.key, update.plan.request.timeout_ms
                )
            return bool(goes_to_first_owner)
        request = update.request()
        self._turn.counters.writes += 1
        self._coalescer.start(Ticket(connection, message, hops, origin), request, update.partition)
        return True

    def locate(self, connection: ConnectionId, message: Any, hops: int) -> RoutedUpdate | None:
        """Return an unchecked update with its plan and route, or None if it needs the general path."""
        if len(message) <= DELTA_AT or type(message[RID_AT]) is not int:
            return None
        key = message[KEY_AT]
        if type(key) is not bytes or not 0 < len(key) <= USER_KEY_LIMIT_BYTES:
            return None
        if key in self._coalescer.gathered or key in self._forwarded:
            return None
        options = _options_of(message, min(VALUE_LIMIT_BYTES, self._turn.value_limit_bytes))
        if options is None:
            return None
        update = RoutedUpdate.__new__(RoutedUpdate)
        update.is_behind = key in self._key_order.lanes.get(connection, ())
        update.parsed = None
        try:
            if key[0]:
                head = b""
                namespace = self._fast_path.namespaces.default or DEFAULTS
                update.partition = primitives.key_hash(key) >> self._cluster.partition_shift
            else:
                head, namespace, update.partition, key = self._fast_path.locate(key, hops)
            if namespace.is_strong:
                return None
            update.plan = self._plan_of((head, hops, options), namespace, message, hops)
        except DynacacheError:
            return None
        routes = self._cluster.routes
        update.route = routes.table[update.partition] or routes.route(update.partition)
        update.connection = connection
        update.message = message
        update.key = key
        return update

    def _plan_of(self, name: tuple[object, ...], namespace: NamespaceSettings, message: Any, hops: int) -> UpdatePlan:
        plan = self._plans.get(name)
        if plan is None or plan.namespace is not namespace:
            request = self._fast_path.parser.parse_in(namespace, message, hops, is_read=False)
            request.arguments = ()
            request.payload = b""
            if len(self._plans) >= PLANS_LIMIT:
                self._plans.clear()
            plan = self._plans[name] = UpdatePlan(namespace, request)
        return plan

    def crowded_keys(self, messages: list[Any]) -> set[bytes]:
        """Return the keys to which some unchecked messages write several times, and more than plain additions can."""
        places: dict[bytes, int] = {}
        crowded: set[bytes] = set()
        for message in messages:
            if _writes_one_key(message):
                key = message[KEY_AT]
                is_addition = message[0] == INCREMENT or (message[0] == CALL and message[_CALL_AT] in ADDING)
                places[key] = count = places.get(key, 0) + (1 if is_addition else TOGETHER_LIMIT)
                if count > TOGETHER_LIMIT:
                    crowded.add(key)
        return crowded


def is_update(message: Any) -> bool:
    """Return whether an unchecked request is an increment, a call or a conditional set, and has a key."""
    if len(message) <= KEY_AT or type(message[KEY_AT]) is not bytes:
        return False
    return _has_condition(message) if message[0] == SET else message[0] in ACCUMULATING


def _has_condition(request: Any) -> bool:
    return len(request) > _CONDITION_AT and bool(request[_CONDITION_AT])


def _writes_one_key(request: Any) -> bool:
    if type(request) not in (list, tuple) or len(request) <= KEY_AT or type(request[KEY_AT]) is not bytes:
        return False
    kind = request[0]
    return _is_writing_call(request) if kind == CALL else type(kind) is int and kind != GET and kind in KEYED


def _is_writing_call(call: Any) -> bool:
    return len(call) > ARGUMENTS_AT and type(call[_CALL_AT]) is int and call[_CALL_AT] in _WRITING_CALLS


def _options_of(message: Any, value_limit_bytes: int) -> tuple[object, ...] | None:
    """Return a write's operation and options, or None unless they are numbers and its operand has the usual type."""
    if message[0] == INCREMENT and type(message[DELTA_AT]) is int:
        options = (INCREMENT, *message[DELTA_AT + 1 :])
    elif message[0] == CALL and _is_writing_call(message) and type(message[ARGUMENTS_AT]) is list:
        options = (CALL, message[_CALL_AT], *message[ARGUMENTS_AT + 1 :])
    elif message[0] == SET and type(message[_PAYLOAD_AT]) is bytes and len(message[_PAYLOAD_AT]) <= value_limit_bytes:
        options = (SET, message[_PAYLOAD_FLAGS_AT], *message[_PAYLOAD_AT + 1 :])
    else:
        return None
    for option in options:
        if option is not None and not isinstance(option, int):
            return None
    return options
