"""The fast path for the writes to counters and collections, in a turn or between two.

Each combination of an operation and its options goes through the general parser once, as in ``dispatch.fast_path``.
At a healthy first owner, an update then becomes a plain addition or a transaction. Another node forwards it there.
Any doubt leaves it to the general path, which names the error.

A correction can repeat only the latest transaction on a key. So if an input has writes to a key that cannot all be
plain additions, they are left to ``transaction.coalescing``, which makes one transaction of them.
"""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common import fast_paths
from dynacache.common.datatypes.additions import ADDING
from dynacache.common.datatypes.operations import OPERATIONS, is_read
from dynacache.common.events import ConnectionId
from dynacache.common.namespaces.settings import DEFAULTS, NamespaceSettings
from dynacache.common.wire.messages import CALL, GET, INCREMENT, USER_KEY_LIMIT_BYTES
from dynacache.common.wire.requests import ACCUMULATING, KEY_AT, KEYED, RID_AT, position
from dynacache.core.coordinator.direct.additions import (
    ARGUMENTS_AT,
    DELTA_AT,
    TOGETHER_LIMIT,
    Additions,
    RoutedUpdate,
    UpdatePlan,
)
from dynacache.core.coordinator.dispatch.fast_path import PLANS_LIMIT, FastPath
from dynacache.core.coordinator.request.key_order import FORWARDED
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.transaction.coalescing import Coalescer
from dynacache.core.runtime.routes import Route
from dynacache.core.storage import primitives
from dynacache.errors import DynacacheError
from dynacache.types import Level

_CALL_AT: Final = position(CALL, "call")
_WRITING_CALLS: Final = frozenset([number for number in OPERATIONS if not is_read(number)])
_ONE: Final = int(Level.ONE)

Relay = Callable[[ConnectionId, Route, Any, bytes], bool]
"""Forwards a client's addition under its stored key and returns True, or does nothing."""


class Updates:
    """Serves the updates of one node that wait for no earlier request."""

    def __init__(self, fast_path: FastPath, coalescer: Coalescer, additions: Additions) -> None:
        self._fast_path = fast_path
        self._coalescer = coalescer
        self._additions = additions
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
        """Store or relay the plain additions among the leading updates of an input. Return the other messages."""
        left: list[Any] = []
        left_keys = crowded_keys(messages)
        for at, message in enumerate(messages):
            if message[0] not in ACCUMULATING or len(message) <= KEY_AT or type(message[KEY_AT]) is not bytes:
                return left + messages[at:]
            key = message[KEY_AT]
            is_open = key not in left_keys and (covers is None or covers(key))
            update = self.locate(connection, message, hops) if is_open else None
            if update is None:
                is_taken = False
            elif update.route.leads:
                is_taken = self._additions.take(update, origin)
            else:
                is_addition = update.plan.check != 0
                is_taken = relay is not None and is_addition and relay(connection, update.route, message, update.key)
            if not is_taken:
                left.append(message)
                left_keys.add(key)
        return left

    def serve(self, connection: ConnectionId, message: Any, hops: int, crowded: set[bytes]) -> bool:
        """Serve an increment or a call in a turn and return True, or do nothing. Raises ``InvalidRequest``."""
        update = self.locate(connection, message, hops)
        if update is None:
            return False
        if not update.route.leads:
            return not hops and self._forward(update)
        may_add = self._turn.received and message[KEY_AT] not in crowded  # later, nothing would send it
        if not (may_add and self._additions.take(update, self._key_order.origin)):
            request = update.request()
            self._turn.counters.writes += 1
            self._coalescer.start(connection, message, request, update.partition)
        return True

    def locate(self, connection: ConnectionId, message: Any, hops: int) -> RoutedUpdate | None:
        """Return an unchecked increment or call with its plan and route, or None if it needs the general path."""
        if len(message) <= DELTA_AT or type(message[RID_AT]) is not int:
            return None
        key = message[KEY_AT]
        if type(key) is not bytes or key in self._coalescer.gathered or not 0 < len(key) <= USER_KEY_LIMIT_BYTES:
            return None
        options = _options_of(message)
        if options is None or key in self._key_order.lanes.get(connection, ()) or not fast_paths.enabled:
            return None
        update = RoutedUpdate.__new__(RoutedUpdate)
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
            if len(self._plans) >= PLANS_LIMIT:
                self._plans.clear()
            plan = self._plans[name] = UpdatePlan(namespace, request)
        return plan

    def _forward(self, update: RoutedUpdate) -> bool:
        """Send a client's update to its healthy first owner. At level ``one``, any owner may take an addition."""
        peer = self._forwarder.first_owner(update.route)
        if not peer or update.plan.request.level == _ONE:
            return False
        message = list(update.message)
        if message[0] == CALL:
            OPERATIONS[message[_CALL_AT]].check(message[ARGUMENTS_AT])
        sent_key = message[KEY_AT]
        message[KEY_AT] = update.key
        forwarded = self._forwarder.send_to(peer, update.connection, message, update.plan.request.timeout_ms, 0)
        self._key_order.begin(update.connection, message[RID_AT], (sent_key,), FORWARDED)
        self._coalescer.note_forward(sent_key, forwarded)
        return True


def crowded_keys(messages: list[Any]) -> set[bytes]:
    """Return the keys to which some unchecked messages write more than plain additions can."""
    counts: dict[bytes, int] = {}
    crowded: set[bytes] = set()
    for message in messages:
        if _writes_one_key(message):
            key = message[KEY_AT]
            counts[key] = count = counts.get(key, 0) + 1
            is_addition = message[0] == INCREMENT or (message[0] == CALL and message[_CALL_AT] in ADDING)
            if count > TOGETHER_LIMIT or not is_addition:
                crowded.add(key)
    return crowded


def _writes_one_key(request: Any) -> bool:
    if type(request) not in (list, tuple) or len(request) <= KEY_AT or type(request[KEY_AT]) is not bytes:
        return False
    kind = request[0]
    return _is_writing_call(request) if kind == CALL else type(kind) is int and kind != GET and kind in KEYED


def _is_writing_call(call: Any) -> bool:
    return len(call) > ARGUMENTS_AT and type(call[_CALL_AT]) is int and call[_CALL_AT] in _WRITING_CALLS


def _options_of(message: Any) -> tuple[object, ...] | None:
    """Return a write's operation and options, or None unless they are numbers and its operand has the usual type."""
    if message[0] == INCREMENT and type(message[DELTA_AT]) is int:
        options = (None, *message[DELTA_AT + 1 :])
    elif message[0] == CALL and _is_writing_call(message) and type(message[ARGUMENTS_AT]) is list:
        options = (message[_CALL_AT], *message[ARGUMENTS_AT + 1 :])
    else:
        return None
    for option in options:
        if option is not None and not isinstance(option, int):
            return None
    return options
