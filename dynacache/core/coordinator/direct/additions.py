"""Stores the *plain additions* of a healthy first owner without a transaction, so that flights can carry them.

They are the increments and collection writes at ``quorum`` that only add. The replicas check them as usual
(``write.addition_checks``). A report promotes the flight, and only then does an addition get its transaction, so
corrections have one implementation. A correction can repeat only the latest transaction on a key, so the additions to
one key that depart together share one record and one transaction.

A write to a new, watched or tagged key is a transaction too, as is one with a sliding TTL or an expiry date, and an
increment that renews a default TTL.
"""

import math
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Any, Final

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.wire.limits import NEARLY_FULL_SHARE
from dynacache.common.wire.messages import CALL, FLAG_PREVIOUS, INCREMENT, NUMBER, RESULT, SET
from dynacache.common.wire.peers import CHECK_ADDITIONS, CHECK_TTL
from dynacache.common.wire.requests import RID_AT, position
from dynacache.core.coordinator.direct.flights import Flights
from dynacache.core.coordinator.direct.runs import COST_UNIT_BYTES, Item, Rule, Run, is_patient, rule_for
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.coordinator.request.lateness import AGE_SLACK_S, Lateness
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS, Request
from dynacache.core.coordinator.transaction.backlogs import PUSHES
from dynacache.core.coordinator.transaction.coalescing import stored_together
from dynacache.core.coordinator.transaction.combined_writes import operand_of, with_operand
from dynacache.core.coordinator.transaction.read_policy import carries_ttl
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.coordinator.transaction.update import Update, as_one_record
from dynacache.core.coordinator.transaction.updater import Updater
from dynacache.core.coordinator.write.group import SMALL_BYTES
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.datatypes.additions import ADDING, count, takes_additions
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import NotYet
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.routes import Route
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError
from dynacache.types import KeyChange, Level

DELTA_AT: Final = position(INCREMENT, "delta")
ARGUMENTS_AT: Final = position(CALL, "arguments")

TOGETHER_LIMIT: Final = 4
"""The additions to one key that depart together. ``transaction.coalescing`` is faster for more."""

_LEVELS: Final = {CHECK_ADDITIONS: int(Level.QUORUM), CHECK_TTL: int(Level.STRICT_QUORUM)}
"""A fallback node cannot check a TTL change, so only owners may acknowledge it."""
_flight_of: Final = attrgetter("check", "timeout_ms")

_Change = tuple[bytes, bytes, Any]
"""The record to store, the record to replicate, and the result."""


class UpdatePlan:
    """What the operation and options of an update mean, as long as its namespace has these settings."""

    namespace: NamespaceSettings
    request: Request
    """One such update, without its operand."""
    ttl_ms: int
    """The TTL that it gives to an existing key, or 0 if it keeps the key's."""
    check: int
    """What the replicas must check, or 0 unless it can be a plain addition."""
    is_direct: bool
    """It is a plain addition, or a conditional set with a short reply, so it is served between turns."""
    may_be_task: bool
    """It is a push in a colocated namespace."""

    def __init__(self, namespace: NamespaceSettings, request: Request) -> None:
        self.namespace = namespace
        self.request = request
        self.ttl_ms = 0
        self.check = 0
        self.may_be_task = namespace.colocated and request.call in PUSHES
        is_addition = request.operation == INCREMENT or request.call in ADDING
        is_usual = request.level == Level.QUORUM and not request.is_relayed
        if is_usual and is_addition and not (request.flags or namespace.sliding):
            self._plan_addition(request)
        is_set = request.operation == SET and not request.flags & FLAG_PREVIOUS
        self.is_direct = self.check != 0 or (is_usual and is_set)

    def _plan_addition(self, request: Request) -> None:
        namespace = self.namespace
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


class KeyAdditions:
    """The additions to one key that are stored, and will depart together."""

    updates: list[RoutedUpdate]
    origins: list[Origin | None]
    results: list[Any]
    before: bytes
    stored: bytes
    sent: list[bytes]
    """The records that replicate them."""
    check: int
    rule: Rule
    stored_s: float

    def answers(self) -> list[Answer]:
        """Return the reply to each."""
        answers: list[Answer] = []
        for at, update in enumerate(self.updates):
            kind = NUMBER if update.message[0] == INCREMENT else RESULT
            answers.append((update.connection, (kind, update.message[RID_AT], self.results[at])))
        return answers

    def has_room_for(self, update: RoutedUpdate) -> bool:
        """Return whether another addition may join."""
        first = self.updates[0]
        return len(self.updates) < TOGETHER_LIMIT and update.plan.request.timeout_ms == first.plan.request.timeout_ms


class Additions:
    """The plain additions of one node. ``may_begin`` returns whether the node's state allows the direct write."""

    unsent: dict[bytes, KeyAdditions]
    """By key. Call `send` before anything but a request on one key is handled."""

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
        self._random = context.operations.random
        self._backlogs = context.operations.backlogs
        self._rules: dict[tuple[Route, int], Rule | None] = {}
        self.unsent = {}

    def take(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        """Store an update and return True if it is a plain addition, or else do nothing."""
        if not update.plan.check or not update.route.leads:
            return False
        earlier = self.unsent.get(update.key)
        if earlier is not None and not earlier.has_room_for(update):
            return False
        if update.plan.may_be_task and self._backlogs.may_refuse(update.key, size_of(update.message)):
            return False
        held = self._store.peek(update.partition, update.key)
        if held is None or self._needs_transaction(update.key, held) or self._is_late(update, origin):
            return False
        if earlier is not None and not packed.same(held, earlier.stored):  # it has changed since
            return False
        check = CHECK_TTL if earlier is not None and earlier.check == CHECK_TTL else update.plan.check
        rule = self._rule_of(update, check)
        if rule is None:
            return False
        if rule.awaits_all and not is_patient(update.plan.request.timeout_ms, self._slow_ms):
            return False
        try:
            change = self._apply(update, held)
        except (DynacacheError, NotYet):  # a transaction names the error, and still sets a TTL that it carries
            return False
        if change is None:
            return False

        if earlier is None:
            earlier = self.unsent[update.key] = KeyAdditions.__new__(KeyAdditions)
            earlier.updates = []
            earlier.origins = []
            earlier.results = []
            earlier.sent = []
            earlier.before = held
            earlier.stored_s = self._turn.now_s
        earlier.stored, replicated, result = change
        earlier.updates.append(update)
        earlier.origins.append(origin)
        earlier.results.append(result)
        earlier.sent.append(replicated)
        earlier.check = check
        earlier.rule = rule
        if self._key_events.is_observed:
            self._key_events.emit(KeyChange.SET, update.key)
        return True

    def is_absent(self, update: RoutedUpdate) -> bool:
        """Return whether an update would create its key, as far as this node knows."""
        held = self._local.valid(update.key, self._store.peek(update.partition, update.key))
        return held is None or is_tombstone(held)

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

    def _rule_of(self, update: RoutedUpdate, check: int) -> Rule | None:
        """Return None unless this node and the other owners are healthy. That cannot change before `send`."""
        if not self.unsent:
            self._rules.clear()
            if not self._may_begin():
                return None
        name = (update.route, check)
        if name not in self._rules:
            self._rules[name] = rule_for(self._cluster, update.route, _LEVELS[check])
        return self._rules[name]

    def _apply(self, update: RoutedUpdate, held: bytes) -> _Change | None:
        """Store the next record. An error changes nothing."""
        turn = self._turn
        time = turn.clock.last + 1
        expire_ms = turn.now_ms + update.plan.ttl_ms if update.plan.ttl_ms else None
        if update.message[0] == INCREMENT:
            change = count(held, self._local.issuer, update.message[DELTA_AT], time, expire_ms, turn.now_ms)
        else:
            change = self._perform(update, held, time, expire_ms)
        if change is None:
            return None
        stored, replicated, _ = change
        if len(replicated) > SMALL_BYTES or len(stored) > NEARLY_FULL_SHARE * turn.value_limit_bytes:
            return None
        turn.clock.last = time
        if self._store.invalidation.active:
            self._local.require_valid(update.key, replicated)
        self._store.count_hit(update.partition, update.key)
        self._store.replace_with_successor(update.partition, update.key, held, stored)
        return change

    def _perform(self, update: RoutedUpdate, held: bytes, time: int, expire_ms: int | None) -> _Change | None:
        issuer = self._local.issuer
        now_ms = self._turn.now_ms
        request = update.plan.request
        if not takes_additions(held, issuer, now_ms):
            return None
        operation = OPERATIONS[request.call]
        arguments = operation.check(update.message[ARGUMENTS_AT])
        if not operation.only_adds(arguments):
            return None
        first_expire_ms = expire_ms or (now_ms + request.first_ttl_ms if request.first_ttl_ms else 0)
        performed = perform(
            held,
            update.key,
            operation.type_code,
            IMPLEMENTATIONS[operation.number],
            arguments,
            issuer=issuer,
            time=time,
            now_ms=now_ms,
            terms=Terms(expire_ms, first_expire_ms),
            random=self._random,
            sorted_views=self._local.sorted_views,
            unasked=True,
            is_evictable=self._store.store.may_evict(update.partition, update.key),
        )
        if performed.local is None or performed.replica is None or performed.rest is not None:
            return None
        return performed.local, performed.replica, performed.result

    def send(self) -> None:
        """Let the stored additions depart, in as few flights as their options allow."""
        runs = [self._run_of(each) for each in self.unsent.values()]
        self.unsent.clear()
        runs.sort(key=_flight_of)
        for run in runs:
            self._flights.carry(run, self._turn.now_s)
        self._flights.depart()

    def _run_of(self, additions: KeyAdditions) -> Run:
        first = additions.updates[0]
        self._turn.counters.writes += len(additions.updates)
        self._turn.counters.direct_additions += len(additions.updates)
        item = Item.__new__(Item)
        item.key = first.key
        item.partition = first.partition
        item.rule = additions.rule
        item.record = as_one_record(additions.sent, additions.stored) if len(additions.sent) > 1 else additions.sent[0]
        run = Run(first.connection)
        run.items.append(item)
        run.rules.append(additions.rule)
        run.check = additions.check
        run.timeout_ms = first.plan.request.timeout_ms
        run.cost = len(additions.updates) + 2 * min(len(additions.stored), SMALL_BYTES) // COST_UNIT_BYTES
        run.answers = additions.answers()
        run.make_transaction = partial(self._transaction_of, additions)
        return run

    def _transaction_of(self, additions: KeyAdditions) -> tuple[Transaction, Answer]:
        """Return the transaction that would have stored some additions, and the answer of its write."""
        first = additions.updates[0]
        at_once = Origin(Sender.CLIENT, additions.stored_s, additions.stored_s)
        deadline_s = math.inf
        writes = []
        for at, update in enumerate(additions.updates):
            deadline_s = min(deadline_s, self._lateness.deadline_s(update.message, additions.origins[at] or at_once))
            writes.append((update.connection, update.message, update.request()))
        copy = Update(first.request(), first.partition, held=additions.before, stored=additions.stored)
        copy.needs_ttl_check = additions.check == CHECK_TTL
        return stored_together(self._updater, writes, copy, deadline_s, additions.answers())
