"""Stores the *plain additions* of a healthy first owner without a transaction, so that flights can carry them.

They are the increments and collection writes at ``quorum`` that ``datatypes.additions`` applies without a read. The
replicas check them as usual (``write.addition_checks``). A report promotes the flight, and only then does an addition
get its transaction, so corrections have one implementation.

A correction can repeat only the latest transaction on a key. The caller therefore leaves a key with several writes in
one turn to ``transaction.coalescing``, which makes one transaction of them. A write to a new, watched or tagged key
is a transaction too, as is one with a sliding TTL or an expiry date, and an increment that renews a default TTL.
"""

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Any, Final

from dynacache.common.datatypes.additions import PUTS, count, put
from dynacache.common.events import ConnectionId
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.wire.messages import CALL, INCREMENT, NUMBER, RESULT
from dynacache.common.wire.peers import CHECK_ADDITIONS, CHECK_TTL
from dynacache.common.wire.requests import RID_AT, position
from dynacache.core.coordinator.direct.flights import Flights
from dynacache.core.coordinator.direct.runs import COST_UNIT_BYTES, Item, Rule, Run, is_patient, rule_for
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.coordinator.request.lateness import AGE_SLACK_S, Lateness
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS, Request
from dynacache.core.coordinator.transaction.backlogs import PUSHES
from dynacache.core.coordinator.transaction.combined_writes import operand_of, with_operand
from dynacache.core.coordinator.transaction.read_policy import carries_ttl
from dynacache.core.coordinator.transaction.update import Update
from dynacache.core.coordinator.transaction.updater import Single, Updater
from dynacache.core.runtime.routes import Route
from dynacache.errors import DynacacheError
from dynacache.types import KeyChange, Level

DELTA_AT: Final = position(INCREMENT, "delta")
ARGUMENTS_AT: Final = position(CALL, "arguments")

_LEVELS: Final = {CHECK_ADDITIONS: int(Level.QUORUM), CHECK_TTL: int(Level.STRICT_QUORUM)}
"""A fallback node cannot check a TTL change, so only owners may acknowledge it."""
_flight_of: Final = attrgetter("check", "timeout_ms")


class UpdatePlan:
    """What the operation and options of an update mean, as long as its namespace has these settings."""

    namespace: NamespaceSettings
    request: Request
    """One such update, without its operand."""
    ttl_ms: int
    """The TTL that it gives to an existing key, or 0 if it keeps the key's."""
    check: int
    """What the replicas must check, or 0 unless it can be a plain addition."""
    may_be_task: bool
    """It is a push in a colocated namespace."""

    def __init__(self, namespace: NamespaceSettings, request: Request) -> None:
        self.namespace = namespace
        self.request = request
        self.ttl_ms = 0
        self.check = 0
        self.may_be_task = namespace.colocated and request.call in PUSHES
        is_addition = request.operation == INCREMENT or request.call in PUTS
        is_usual = request.level == Level.QUORUM and not (request.flags or request.is_relayed or namespace.sliding)
        if not is_addition or not is_usual:
            return
        if carries_ttl(request):
            if 0 < request.ttl_ms <= TTL_LIMIT_MS:
                self.ttl_ms = namespace.lifetime_ms(request.ttl_ms)
                self.check = CHECK_TTL
        elif not request.ttl_ms or (request.ttl_on_create and not namespace.maximum_ttl_ms):
            self.check = CHECK_ADDITIONS


class RoutedUpdate:
    """An update with its key's route. Its options and key are valid, but its operand is unchecked."""

    connection: ConnectionId
    message: Any
    plan: UpdatePlan
    key: bytes
    """The key as it is stored."""
    partition: int
    route: Route

    def request(self) -> Request:
        """Return it as the parser would. Raises ``InvalidRequest``."""
        return with_operand(self.plan.request, self.message[RID_AT], self.key, operand_of(self.message))


class Additions:
    """The plain additions of one node. ``may_begin`` returns whether the node's state allows the direct write."""

    unsent: list[Run]
    """One run for each stored addition. Call `send` before anything but a request on one key is handled."""

    def __init__(self, updater: Updater, lateness: Lateness, flights: Flights, may_begin: Callable[[], bool]) -> None:
        context = updater.context
        self._updater = updater
        self._lateness = lateness
        self._flights = flights
        self._may_begin = may_begin
        self._turn = context.turn
        self._cluster = context.cluster
        self._slow_ms = context.in_flight.settings.replica_timeout_ms
        self._local = context.local
        self._store = context.local.store
        self._key_events = context.key_events
        self._backlogs = context.operations.backlogs
        self._rules: dict[tuple[Route, int], Rule | None] = {}
        self.unsent = []

    def take(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        """Store an update and return True if it is a plain addition, or else do nothing."""
        if not update.plan.check or not update.route.leads:
            return False
        if update.plan.may_be_task and self._backlogs.may_refuse(update.key, size_of(update.message)):
            return False
        held = self._store.peek(update.partition, update.key)
        if type(held) is not bytes or self._needs_transaction(update.key, held) or self._is_late(update, origin):
            return False
        rule = self._rule_of(update)
        if rule is None:
            return False
        if rule.awaits_all and not is_patient(update.plan.request.timeout_ms, self._slow_ms):
            return False
        try:
            change = self._apply(update, held)
        except DynacacheError:  # a transaction names the error, and still sets a TTL that the addition has carried
            return False
        if change is None:
            return False

        item = Item.__new__(Item)
        stored, item.record, item.result = change
        item.rid = update.message[RID_AT]
        item.key = update.key
        item.partition = update.partition
        item.rule = rule
        item.reply_kind = NUMBER if update.message[0] == INCREMENT else RESULT
        item.is_described = False
        run = Run(update.connection)
        run.items.append(item)
        run.rules.append(rule)
        run.check = update.plan.check
        run.timeout_ms = update.plan.request.timeout_ms
        run.cost = 1 + (len(held) + len(stored)) // COST_UNIT_BYTES
        run.make_transaction = partial(self._transaction_of, update, held, stored, origin, self._turn.now_s)
        self.unsent.append(run)
        if self._key_events.is_observed:
            self._key_events.emit(KeyChange.SET, update.key)
        return True

    def _needs_transaction(self, key: bytes, held: bytes) -> bool:
        """Return whether a key is watched or proposed, has a hint here, or has been invalidated."""
        hints = self._local.hints
        if key in self._store.expirer.watched or key in self._local.proposed or (hints.total_bytes and hints.has(key)):
            return True
        invalidation = self._store.invalidation
        return bool(invalidation.unswept) and invalidation.without_invalidated(key, held) is not held

    def _is_late(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        if origin is None or self._turn.now_s - origin.sent_s <= AGE_SLACK_S:
            return False
        return self._turn.now_s > self._lateness.deadline_s(update.message, origin)

    def _rule_of(self, update: RoutedUpdate) -> Rule | None:
        """Return None unless this node and the other owners are healthy. That cannot change before `send`."""
        if not self.unsent:
            self._rules.clear()
            if not self._may_begin():
                return None
        name = (update.route, update.plan.check)
        if name not in self._rules:
            self._rules[name] = rule_for(self._cluster, update.route, _LEVELS[update.plan.check])
        return self._rules[name]

    def _apply(self, update: RoutedUpdate, held: bytes) -> tuple[bytes, bytes, int] | None:
        """Store the next record, and return it with its replicated form and the result. An error changes nothing."""
        turn = self._turn
        issuer = self._local.issuer
        message = update.message
        time = turn.clock.last + 1
        expire_ms = turn.now_ms + update.plan.ttl_ms if update.plan.ttl_ms else None
        if message[0] == INCREMENT:
            change = count(held, issuer, message[DELTA_AT], time, expire_ms, turn.now_ms)
        else:
            change = put(held, issuer, update.plan.request.call, message[ARGUMENTS_AT], time, expire_ms, turn.now_ms)
        if change is None:
            return None
        stored, replicated, _ = change
        if len(stored) > turn.value_limit_bytes:
            return None
        turn.clock.last = time
        self._store.count_hit(update.partition, update.key)
        if self._store.invalidation.active:
            self._local.require_valid(update.key, replicated)
        self._store.replace_with_successor(update.partition, update.key, held, stored)
        return change

    def send(self) -> None:
        """Let the stored additions depart, in as few flights as their options allow."""
        runs = sorted(self.unsent, key=_flight_of)
        self.unsent.clear()
        self._turn.counters.writes += len(runs)
        self._turn.counters.direct_additions += len(runs)
        for run in runs:
            self._flights.carry(run, self._turn.now_s)
        self._flights.depart()

    def _transaction_of(
        self, update: RoutedUpdate, held: bytes, stored: bytes, origin: Origin | None, stored_s: float
    ) -> Single:
        """Return the transaction that would have stored an addition."""
        request = update.request()
        deadline_s = self._lateness.deadline_s(update.message, origin or Origin(Sender.CLIENT, stored_s, stored_s))
        needs_ttl_check = update.plan.check == CHECK_TTL
        copy = Update(request, update.partition, held=held, stored=stored, needs_ttl_check=needs_ttl_check)
        single = Single(self._updater, update.connection, request, update.partition, deadline_s)
        single.copies = {update.key: copy}
        return single
