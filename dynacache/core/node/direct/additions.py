"""Stores the *plain additions* of a healthy first owner without a transaction, so that flights can carry them.

They are the increments and collection writes at ``quorum`` that only add. The replicas check them as usual
(``write.addition_checks``). A report promotes the flight, and only then does an addition get its transaction, so
corrections have one implementation. A correction can repeat only the latest transaction on a key, so the additions to
one key that depart together share one record and one transaction.

A new key needs a read first (``first_writes``). A write to a watched or tagged key is a transaction, as is one with a
sliding TTL or an expiry date, and an increment that renews a default TTL.
"""

import math
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Any, Final

from dynacache.common.datatypes.operations import BITMAP, OPERATIONS
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.placement.identity import zone_of
from dynacache.common.placement.table import MemberTable
from dynacache.common.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM
from dynacache.common.wire.limits import NEARLY_FULL_SHARE
from dynacache.common.wire.messages import CALL, FLAG_METADATA, FLAG_PREVIOUS, INCREMENT, NUMBER, RESULT, SET
from dynacache.common.wire.peers import CHECK_ADDITIONS, CHECK_TTL
from dynacache.common.wire.requests import RESULT_AT, RID_AT, position
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.coordinator.request.lateness import AGE_SLACK_S, Lateness
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS, Request
from dynacache.core.coordinator.transaction.backlogs import PUSHES
from dynacache.core.coordinator.transaction.coalescing import stored_together
from dynacache.core.coordinator.transaction.combined_writes import operand_of, with_operand
from dynacache.core.coordinator.transaction.read_policy import carries_ttl
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.coordinator.transaction.updater import Updater
from dynacache.core.coordinator.voting.update import Update, as_one_record
from dynacache.core.coordinator.write.group import SMALL_BYTES
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.datatypes.additions import ADDING
from dynacache.core.datatypes.collections import run_settled
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS, INCREMENTS
from dynacache.core.datatypes.members import Call, NotYet
from dynacache.core.events import ConnectionId
from dynacache.core.node.direct.flights import Flights
from dynacache.core.node.direct.set_groups import COST_UNIT_BYTES, Item, Rule, SetGroup, is_patient, rule_for
from dynacache.core.runtime.routes import Route
from dynacache.core.storage.whole_records import LIMIT_BYTES, ZONES_LIMIT_BYTES, as_whole
from dynacache.core.versioning.collections.settled import open_settled
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.counters import count_on
from dynacache.errors import DynacacheError
from dynacache.types import KeyChange, Level, WriteCondition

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
    is_add: bool
    """It is a plain ``add``."""
    is_direct: bool
    """It is a plain addition, or a conditional set with a short reply, so it may be relayed between turns."""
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
        has_options = request.flags & ~FLAG_METADATA or request.payload_flags & packed.SLIDING
        is_plain = not has_options and request.ttl_ms <= TTL_LIMIT_MS
        self.is_add = is_usual and is_set and is_plain and request.condition == WriteCondition.IF_ABSENT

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
    is_behind: bool
    """Its connection has an unfinished request on the key."""
    parsed: Request | None

    def request(self) -> Request:
        """Return it as the parser would. Raises ``InvalidRequest``."""
        if self.parsed is None:
            self.parsed = with_operand(self.plan.request, self.message[RID_AT], self.key, operand_of(self.message))
        return self.parsed


class KeyAdditions:
    """The additions to one key that are stored, and will depart together."""

    updates: list[RoutedUpdate]
    origins: list[Origin | None]
    results: list[Any]
    before: bytes | None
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
        self.may_begin = may_begin
        self._turn = context.turn
        self._cluster = context.cluster
        self._slow_ms = context.in_flight.settings.replica_timeout_ms
        self._local = context.local
        self._store = context.local.store
        self._key_events = context.key_events
        self._operations = context.operations
        self._random = context.operations.random
        self._backlogs = context.operations.backlogs
        self._rules: dict[tuple[Route, int], Rule | None] = {}
        self._whole_bytes = 0
        self._table: MemberTable | None = None
        self._has_zones = False
        self.unsent = {}

    def take(self, update: RoutedUpdate, origin: Origin | None, is_read: bool = False) -> bool:
        """Store an update and return True if it is a plain addition, or else do nothing.

        ``is_read``: the other owners have just said that they lack the key, so it may be created.
        """
        if not update.plan.check or not update.route.leads:
            return False
        earlier = self.unsent.get(update.key)
        if earlier is not None and not earlier.has_room_for(update):
            return False
        if update.plan.may_be_task and self._backlogs.may_refuse(update.key, size_of(update.message)):
            return False
        held = self._store.peek(update.partition, update.key)
        if (held is None and not is_read) or self.needs_transaction(update.key, held) or self._is_late(update, origin):
            return False
        if earlier is not None and not packed.same(held, earlier.stored):  # it has changed since
            return False
        check = CHECK_TTL if earlier is not None and earlier.check == CHECK_TTL else update.plan.check
        if held is None:  # the read has covered its TTL
            check = CHECK_ADDITIONS
        rule = self.rule_of(update.route, _LEVELS[check])
        if rule is None:
            return False
        if rule.awaits_all and not is_patient(update.plan.request.timeout_ms, self._slow_ms):
            return False
        try:
            change = self._create(update) if held is None else self._apply(update, held)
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

    def needs_transaction(self, key: bytes, held: bytes | None) -> bool:
        """Return whether a key is proposed, `is_followed`, held against additions, or has been invalidated."""
        key_locks = self._local.key_locks
        if key_locks.holds and key_locks.stops_additions(key):
            return True
        if key in self._local.proposed or self.is_followed(key):
            return True
        invalidation = self._store.invalidation
        if held is None or not invalidation.unswept:
            return False
        return invalidation.without_invalidated(key, held) is not held

    def is_followed(self, key: bytes) -> bool:
        """Return whether a key is watched, or has a hint here."""
        hints = self._local.hints
        return key in self._store.expirer.watched or bool(hints.total_bytes and hints.has(key))

    def _is_late(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        if origin is None or self._turn.now_s - origin.sent_s <= AGE_SLACK_S:
            return False
        return self._turn.now_s > self._lateness.deadline_s(update.message, origin)

    def rule_of(self, route: Route, level: int) -> Rule | None:
        """Return None unless this node and the other owners are healthy. That cannot change before `send`."""
        if not self.unsent:
            self._rules.clear()
            self._whole_bytes = self._whole_limit_bytes()
            if not self.may_begin():
                return None
        name = (route, level)
        if name not in self._rules:
            self._rules[name] = rule_for(self._cluster, route, level)
        return self._rules[name]

    def _whole_limit_bytes(self) -> int:
        """Return up to what size a result travels whole."""
        table = self._cluster.routes.placement.table
        if table is not self._table:
            self._table = table
            self._has_zones = _has_zones(table)
        return ZONES_LIMIT_BYTES if self._has_zones else LIMIT_BYTES

    def _create(self, update: RoutedUpdate) -> _Change | None:
        """Store the first record, as a transaction would after its read. An error changes nothing."""
        operation = self._operations.prepare(update.request(), update.partition)
        operation.is_read = True
        change = self._operations.apply(operation, update.route)
        if change.stored is None or change.replicated is None:
            return None
        if change.rest is not None or len(change.replicated) > SMALL_BYTES:
            return None
        stored = packed.held(change.stored)
        self._store.put(update.partition, update.key, stored)
        return stored, change.replicated, change.reply[RESULT_AT]

    def _apply(self, update: RoutedUpdate, held: bytes) -> _Change | None:
        """Store the next record. An error changes nothing."""
        turn = self._turn
        time = turn.clock.last + 1
        expire_ms = turn.now_ms + update.plan.ttl_ms if update.plan.ttl_ms else None
        if update.message[0] == INCREMENT:
            change = self._count(update.message[DELTA_AT], held, time, expire_ms)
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

    def _count(self, delta: int, held: bytes, time: int, expire_ms: int | None) -> _Change | None:
        if not INTEGER_MINIMUM <= delta <= INTEGER_MAXIMUM:
            return None
        if self._cluster.has_lost_peer and self._operations.subtotals.predates_loss(held, self._local.issuer.writer):
            return None
        return count_on(held, self._local.issuer.writer, delta, time, expire_ms, self._turn.now_ms, True)

    def _perform(self, update: RoutedUpdate, held: bytes, time: int, expire_ms: int | None) -> _Change | None:
        """Edit a settled, unexpired collection to which this process has added before."""
        issuer = self._local.issuer
        now_ms = self._turn.now_ms
        operation = OPERATIONS[update.plan.request.call]
        live = open_settled(held)
        if live is None or live.type_code != operation.type_code or 0 < live.expire_ms <= now_ms:
            return None
        actor = live.member_actor(issuer)
        arguments = operation.check(update.message[ARGUMENTS_AT])
        if actor is None or not operation.only_adds(arguments):
            return None
        call = Call(time, now_ms, issuer.incarnation, actor, self._random)
        operate = IMPLEMENTATIONS[operation.number]
        predates_loss = self._cluster.has_lost_peer and actor[0] <= issuer.lost_at
        if predates_loss and (operate in INCREMENTS or live.type_code == BITMAP):
            return None
        result, changes, rest, only = run_settled(live, update.key, operate, arguments, call, self._local.sorted_views)
        if not changes or rest is not None or only is not None:
            return None
        records = live.edit(changes, issuer, time, now_ms, expire_ms, self._whole_bytes)
        return None if records is None else (records[0], records[1], result)

    def send(self) -> None:
        """Let the stored additions depart, in as few flights as their options allow."""
        groups = [self._group_of(each) for each in self.unsent.values()]
        self.unsent.clear()
        groups.sort(key=_flight_of)
        for group in groups:
            self._flights.carry(group, self._turn.now_s)
        self._flights.depart()

    def _group_of(self, additions: KeyAdditions) -> SetGroup:
        first = additions.updates[0]
        self._turn.counters.writes += len(additions.updates)
        self._turn.counters.direct_additions += len(additions.updates)
        item = Item.__new__(Item)
        item.key = first.key
        item.partition = first.partition
        item.rule = additions.rule
        if len(additions.stored) <= self._whole_bytes:
            item.record = as_whole(additions.before, additions.stored)
        else:
            item.record = as_one_record(additions.sent, additions.stored)
        group = SetGroup(first.connection)
        group.items.append(item)
        group.rules.append(additions.rule)
        group.check = additions.check
        group.timeout_ms = first.plan.request.timeout_ms
        group.cost = len(additions.updates) + 2 * min(len(additions.stored), SMALL_BYTES) // COST_UNIT_BYTES
        group.answers = additions.answers()
        group.make_transaction = partial(self._transaction_of, additions)
        return group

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
        copy.is_read = additions.before is None and len(writes) == 1
        copy.needs_ttl_check = additions.check == CHECK_TTL
        return stored_together(self._updater, writes, copy, deadline_s, additions.answers())


def _has_zones(table: MemberTable) -> bool:
    return len({zone_of(table, node_id) for node_id in table.entries}) > 1
