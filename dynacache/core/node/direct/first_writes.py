"""The first write of an absent key at a healthy first owner, without a transaction: an ``add``, or a creation.

Both must learn that the other owners have nothing either. One *inquiry* asks them about all such keys of a round, with
the messages and under the rules of a transaction:

- An ``add`` is a *direct add*: a proposal (``voting.proposals``) that its first vote wins. Only then is it stored here.
- A counter or collection is created after a read has found nothing, as a plain addition. Further additions to the key
  wait with it, so none returns a sum before the read. If an owner may have forgotten the key, all must answer.
- An ``add`` that finds a value is refused once another owner has the same version, or with local reads all have.

Each request holds its lane meanwhile. Anything else, such as an objection, a record, a timer or a transaction that
meets a direct add, hands over to ordinary transactions, in a turn. A read has changed nothing, so it just begins again.

An ``add`` waits for a move from its key, as a transaction. A creation waits like any other addition.
"""

from collections.abc import Callable, Sized
from typing import Any, Final

from dynacache.common.namespaces.names import without_factor
from dynacache.common.versioning.layout import KIND_AT, TOMBSTONE
from dynacache.common.wire.messages import DONE, READ, SET, WRITE
from dynacache.common.wire.peers import CHECK_VOTE
from dynacache.common.wire.positions import READ_ANSWERS_AT, READ_CATALOGUE_AT
from dynacache.common.wire.requests import KEY_AT, RID_AT, position
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.local.watermarks import absence
from dynacache.core.coordinator.read.answer_forms import Form, form_of
from dynacache.core.coordinator.read.batch import hedge_ms
from dynacache.core.coordinator.read.reply import metadata_of
from dynacache.core.coordinator.request.key_order import WRITING, size_of
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.coalescing import DEADLINE_SHARE
from dynacache.core.coordinator.transaction.updater import Single
from dynacache.core.coordinator.voting.ballots import Ballot, Content, Sent
from dynacache.core.coordinator.voting.proposals import Proposal
from dynacache.core.coordinator.voting.update import OperationResult, Update
from dynacache.core.coordinator.write.group import GROUP_LIMIT_BYTES, SMALL_BYTES, WRITE_BYTES
from dynacache.core.coordinator.write.votes import Basis
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.datatypes.reading import read
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.direct.additions import TOGETHER_LIMIT, Additions, RoutedUpdate
from dynacache.core.node.direct.flights import is_plain_acknowledgement
from dynacache.core.node.direct.set_groups import Rule
from dynacache.core.runtime.in_flight import Pending, Promotion
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError
from dynacache.types import KeyChange, Level

_MAJORITY: Final = int(Level.STRICT_QUORUM)
_KEYS_LIMIT: Final = 256
"""An owner answers a read of this many keys between turns."""
_PAYLOAD_AT: Final = position(SET, "payload")
_WITHOUT_RECORD: Final = (Form.ABSENT, Form.EVICTED, Form.MAYBE_FORGOTTEN)

_Writes = list[tuple[ConnectionId, Message, Request]]


class DirectAdd:
    """An ``add`` that waits for a vote. It stands for its proposal in ``LocalStore.proposed``."""

    key: bytes
    update: RoutedUpdate
    deadline_s: float
    began_at: int
    before: bytes | None
    """Nothing, or a tombstone."""
    stored: bytes
    sent: bytes
    reply: Message
    """For when it has won."""
    has_won: bool
    inquiry: "Inquiry | None"
    """None once it has won or was promoted."""
    proposal: Proposal | None

    @property
    def is_open(self) -> bool:
        """Whether its outcome is still to come."""
        return not self.has_won if self.proposal is None else self.proposal.is_open

    def promoted(self) -> Proposal:
        """Put an ordinary proposal in its place, and return that."""
        assert self.inquiry is not None
        self.inquiry.first_writes.promote_direct_add(self)
        assert self.proposal is not None
        return self.proposal


class Creation:
    """The additions to an absent key that wait for a read."""

    key: bytes
    updates: list[RoutedUpdate]
    """It is empty once they have gone on."""
    origins: list[Origin | None]
    deadline_s: float
    answer_count: int
    needs_all: bool
    """An owner may have forgotten the key, so that another could hold a deleted version."""


class Refusal:
    """An ``add`` that has found a value, and waits for a read."""

    update: RoutedUpdate
    held: bytes
    deadline_s: float
    answer_count: int
    is_open: bool


class Inquiry(Pending):
    """One message to other owners: a ``WRITE`` with direct adds, or a ``READ`` for creations or refusals."""

    def __init__(self, first_writes: "FirstWrites", rule: Rule, timeout_ms: int, kind: type) -> None:
        self.first_writes = first_writes
        self.rule = rule
        self.timeout_ms = timeout_ms
        self.kind = kind
        """The class of its items."""
        self.asks_for_votes = kind is DirectAdd
        self.items: list[Any] = []
        self.size_bytes = 0
        self.request_id = 0
        self.waiting: list[ConnectionId] = []
        self.peer_count = 0
        self.awaits_all = False
        self.needs_all = kind is Refusal
        """It needs every owner that it asks."""
        self.sent: Sent | None = None

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Take the answers of one owner."""
        if self.first_writes.take_usual_reply(self, connection, message):
            return not self.waiting
        return self.first_writes.hand_over(self, Promotion.REPLY).replied(connection, message)

    def lost(self, connection: ConnectionId) -> bool:
        """Go on with transactions."""
        if connection not in self.waiting:
            return False
        return self.first_writes.hand_over(self, Promotion.LOST_LINK).lost(connection) or not self.asks_for_votes

    def slow(self) -> None:
        """The same."""
        self.first_writes.hand_over(self, Promotion.SLOW_PEER).slow()
        if not self.asks_for_votes:  # a stopping node would wait for the read's timeout
            self.first_writes.forget(self)

    def overdue(self) -> None:
        """The same, and they fail."""
        self.first_writes.hand_over(self, Promotion.TIMEOUT).overdue()

    def promoted(self, cause: Promotion) -> Pending:
        """Put the poll of ordinary ballots in the place of direct adds."""
        return self.first_writes.hand_over(self, cause) if self.asks_for_votes else self


class FirstWrites:
    """The direct adds and creations of one node. ``slot_queues`` are those of ``dispatch.slot_order``."""

    unsent: dict[tuple[object, ...], Inquiry]
    """Call `send` after sending the writes that were stored before."""
    by_id: dict[int, Inquiry]
    creations: dict[bytes, Creation]
    declined: list[tuple[_Writes, int, float]]
    """The writes, partition and deadline of each transaction that must follow a read. A turn calls `begin_declined`."""
    waiting_count: int
    """The requests that wait for an inquiry."""
    on_sent: Callable[[DirectAdd], None] | None
    on_won: Callable[[DirectAdd], None] | None
    """These two are for the simulator, like the callbacks of ``Ballots``."""

    def __init__(self, dispatcher: Dispatcher, additions: Additions, slot_queues: Sized) -> None:
        context = self._context = dispatcher.updater.context
        self._dispatcher = dispatcher
        self._additions = additions
        self._slot_queues = slot_queues
        self._holds = context.local.key_locks.holds
        self._minting = context.writer.minting
        self._lateness = dispatcher.lateness
        self._turn = context.turn
        self._cluster = context.cluster
        self._in_flight = context.in_flight
        self._key_order = context.key_order
        self._key_events = context.key_events
        self._local = context.local
        self._proposed = context.local.proposed
        self._store = context.local.store
        self._full: list[Inquiry] = []
        self._rules: dict[Route, Rule | None] = {}
        self.unsent = {}
        self.by_id = {}
        self.creations = {}
        self.declined = []
        self.waiting_count = 0
        self.on_sent = self.on_won = None

    # Beginning

    def take(self, update: RoutedUpdate, origin: Origin | None) -> bool:
        """Begin an ``add`` or an addition of an absent key at its first owner and return True, or do nothing."""
        creation = self.creations.get(update.key)
        if creation is not None:
            return self._join(creation, update, origin)
        if update.is_behind or not (update.plan.is_add or update.plan.check):
            return False
        if self._slot_queues:  # the writes behind it share one read or proposal with a transaction
            return False
        held = self._store.peek(update.partition, update.key)
        if held is not None and not update.plan.is_add:
            return False
        if self._additions.needs_transaction(update.key, held):
            return False
        if self._holds and update.plan.is_add and without_factor(update.key) in self._holds:
            return False
        rule = self._rule_of(update.route)
        if rule is None:
            return False
        forgotten = None if held is not None else self._absence(update)
        if forgotten is not None and forgotten > 0:  # the other owners probably have what was evicted here
            return False
        try:
            if held is not None and held[KIND_AT] != TOMBSTONE:
                if not self._is_value(held):
                    return False
                self._begin_refusal(update, origin, rule, held)
            elif update.plan.is_add:
                self._begin_add(update, origin, rule, held)
            elif size_of(update.message) <= SMALL_BYTES:
                self._begin_creation(update, origin, rule, forgotten is not None)
            else:
                return False
        except DynacacheError:  # a transaction names the error
            return False
        self._hold_lane(update)
        return True

    def _rule_of(self, route: Route) -> Rule | None:
        """Return None unless all owners are healthy, and any other makes a majority. That lasts until `send`."""
        if not self.unsent:
            self._rules.clear()
        if route not in self._rules:
            rule = self._additions.rule_of(route, _MAJORITY)
            self._rules[route] = rule if rule is not None and rule.peers and rule.quorum.is_met_by_any_other else None
        return self._rules[route]

    def _absence(self, update: RoutedUpdate) -> int | None:
        ghosts = self._store.store.ghosts
        has_forgotten = ghosts.count or ghosts.watermarks.highest
        return absence(self._store, update.partition, update.key) if has_forgotten else None

    def _begin_add(self, update: RoutedUpdate, origin: Origin | None, rule: Rule, held: bytes | None) -> None:
        key = update.key
        request = update.plan.request
        add = DirectAdd.__new__(DirectAdd)
        add.began_at = self._turn.clock.last
        payload = update.message[_PAYLOAD_AT]
        add.stored, add.sent = self._minting.mint(
            update.route, update.partition, key, held, request.payload_flags, payload, request.ttl_ms, None
        )
        if self._store.invalidation.active:
            self._local.require_valid(key, add.sent)
        if not self._store.store.may_evict(update.partition, key):
            self._local.reserve(update.route, update.partition, [(key, add.stored)], 0)
        add.reply = self._reply_to_add(update, add.sent, True)
        add.key = key
        add.update = update
        add.deadline_s = self._lateness.deadline_s(update.message, origin)
        add.before = held
        add.has_won = False
        add.proposal = None
        add.inquiry = self._ask(add, rule, request.timeout_ms, len(key) + len(add.sent) + WRITE_BYTES)
        self._proposed[key] = add

    def _begin_creation(self, update: RoutedUpdate, origin: Origin | None, rule: Rule, needs_all: bool) -> None:
        timeout_ms = update.request().timeout_ms
        creation = self.creations[update.key] = Creation.__new__(Creation)
        creation.key = update.key
        creation.updates = [update]
        creation.origins = [origin]
        latest_s = self._turn.now_s + timeout_ms / 1000
        creation.deadline_s = min(latest_s, self._lateness.deadline_s(update.message, origin))
        creation.answer_count = 0
        creation.needs_all = needs_all
        self._ask(creation, rule, timeout_ms, len(update.key)).needs_all |= needs_all

    def _is_value(self, held: bytes) -> bool:
        return not packed.is_collected(held) and read(held, self._turn.now_ms).found

    def _begin_refusal(self, update: RoutedUpdate, origin: Origin | None, rule: Rule, held: bytes) -> None:
        refusal = Refusal.__new__(Refusal)
        refusal.update = update
        refusal.held = held
        refusal.deadline_s = self._lateness.deadline_s(update.message, origin)
        refusal.answer_count = 0
        refusal.is_open = True
        self._store.count_hit(update.partition, update.key)
        self._ask(refusal, rule, update.plan.request.timeout_ms, len(update.key))

    def _join(self, creation: Creation, update: RoutedUpdate, origin: Origin | None) -> bool:
        """Let an addition wait with a creation, unless its connection has any other request on the key."""
        first = creation.updates[0]
        is_alike = update.plan.check and update.plan.request.timeout_ms == first.plan.request.timeout_ms
        if not is_alike or len(creation.updates) >= TOGETHER_LIMIT:
            return False
        timeout_s = update.plan.request.timeout_ms / 1000
        deadline_s = min(self._turn.now_s + timeout_s, self._lateness.deadline_s(update.message, origin))
        if abs(deadline_s - creation.deadline_s) > DEADLINE_SHARE * timeout_s:
            return False
        if update.is_behind:
            lane = self._key_order.lanes[update.connection][update.message[KEY_AT]]
            joined_count = 0
            for earlier in creation.updates:
                joined_count += earlier.connection == update.connection
            if lane.queue or lane.running != joined_count:
                return False
        try:
            update.request()
        except DynacacheError:
            return False
        creation.updates.append(update)
        creation.origins.append(origin)
        creation.deadline_s = min(creation.deadline_s, deadline_s)
        self._hold_lane(update)
        return True

    def _hold_lane(self, update: RoutedUpdate) -> None:
        self.waiting_count += 1
        self._key_order.begin(update.connection, update.message[RID_AT], (update.message[KEY_AT],), WRITING)

    def _ask(self, item: object, rule: Rule, timeout_ms: int, size_bytes: int) -> Inquiry:
        name = (rule.peers, timeout_ms, type(item))
        inquiry = self.unsent.get(name)
        if inquiry is not None and (inquiry.size_bytes > GROUP_LIMIT_BYTES or len(inquiry.items) >= _KEYS_LIMIT):
            self._full.append(inquiry)
            inquiry = None
        if inquiry is None:
            inquiry = self.unsent[name] = Inquiry(self, rule, timeout_ms, type(item))
        inquiry.items.append(item)
        inquiry.size_bytes += size_bytes
        return inquiry

    def send(self) -> None:
        """Send the inquiries of this round."""
        inquiries = [*self._full, *self.unsent.values()]
        self._full.clear()
        self.unsent.clear()
        for inquiry in inquiries:
            if inquiry.items:
                self._send(inquiry, inquiry.rule)

    def _send(self, inquiry: Inquiry, rule: Rule) -> None:
        turn = self._turn
        timeout_ms = timeout_class_ms(inquiry.timeout_ms)
        slow_ms = min(self._in_flight.settings.replica_timeout_ms, timeout_class_ms(max(1, timeout_ms // 3)))
        peers = rule.peers[:1] if inquiry.kind is Refusal and not rule.awaits_all else rule.peers
        if inquiry.needs_all:  # a transaction can do without a slow owner
            longest_ms = 0
            for peer in peers:
                link = self._cluster.links.by_connection[peer]
                longest_ms = max(longest_ms, hedge_ms(link, self._in_flight.settings))
            slow_ms = min(slow_ms, longest_ms)
        clock = turn.clock.last
        digest = self._cluster.digest
        inquiry.sent = Sent(turn.now_s, clock, self._local.issuer.writer, digest)
        request_id = inquiry.request_id = self._in_flight.add(inquiry, timeout_ms, slow_ms)
        self.by_id[request_id] = inquiry
        inquiry.waiting = list(peers)
        inquiry.peer_count = len(peers)
        inquiry.awaits_all = rule.awaits_all
        payload: list[bytes | None] = []
        message: Message
        if inquiry.asks_for_votes:
            proposals = []
            for add in inquiry.items:
                payload += add.key, add.sent
                proposals.append((add.began_at, 0, [self._basis_of(add)]))
                if self.on_sent is not None:
                    self.on_sent(add)
            head = (WRITE, request_id, clock, digest, timeout_ms, None, payload)
            message = (*head, False, CHECK_VOTE, 0, 0, (), (), proposals)
        else:
            if inquiry.kind is Refusal:
                for refusal in inquiry.items:
                    payload += refusal.update.key, packed.version_prefix(refusal.held)
            else:
                for creation in inquiry.items:
                    payload += creation.key, None
            message = (READ, request_id, clock, digest, timeout_ms, payload)
        for peer in peers:
            turn.effects.send(peer, message)

    def _basis_of(self, add: DirectAdd) -> Basis:
        return Basis.of(add.key, None if add.before is None else self._local.valid(add.key, add.before), 0)

    # The usual answers

    def take_usual_reply(self, inquiry: Inquiry, connection: ConnectionId, message: Any) -> bool:
        """Take a reply that has the fields of its kind. Return False if direct adds need their proposals for it."""
        if connection not in inquiry.waiting:
            return True
        if inquiry.asks_for_votes and not (is_plain_acknowledgement(message) and self._win_all(inquiry)):
            return False
        assert inquiry.sent is not None
        inquiry.waiting.remove(connection)
        links = self._cluster.links
        link = links.by_connection[connection]
        links.succeeded(link, (self._turn.now_s - inquiry.sent.at_s) * 1000)
        if not inquiry.asks_for_votes:
            batcher = self._context.reader.read_batcher
            is_behind = len(message) > READ_CATALOGUE_AT and batcher.lacks_changes(link.node_id, message)
            answers = message[READ_ANSWERS_AT]
            is_usual = type(answers) is list and len(answers) == len(inquiry.items) and self._is_as_sent(inquiry)
            self._take_answers(inquiry, answers if is_usual and not is_behind else [False] * len(inquiry.items))
        elif inquiry.awaits_all and not inquiry.waiting:
            for add in inquiry.items:
                self._answer(add)
        if not inquiry.waiting:
            del self.by_id[inquiry.request_id]
            self._in_flight.pending.pop(inquiry.request_id, None)
        return True

    def _is_as_sent(self, inquiry: Inquiry) -> bool:
        assert inquiry.sent is not None
        return bool(inquiry.sent.digest == self._cluster.digest and self._additions.may_begin())

    def _win_all(self, inquiry: Inquiry) -> bool:
        """Store and answer the direct adds of an inquiry after a vote. Return False if one needs its proposal."""
        if len(inquiry.waiting) < inquiry.peer_count:  # they have won before
            return not inquiry.awaits_all or self._is_as_sent(inquiry)
        if not self._is_as_sent(inquiry):
            return False
        assert inquiry.sent is not None
        awaits_all = inquiry.awaits_all
        sent_at = inquiry.sent.clock
        for add in inquiry.items:
            if add.has_won:  # between turns, before another direct add left this reply to a turn
                continue
            if not self._win(add, sent_at):
                return False
            if not awaits_all:
                self._answer(add)
        return True

    def _win(self, add: DirectAdd, sent_at: int) -> bool:
        """Store a direct add unless its key has changed, or has had a later version meanwhile."""
        store = self._store
        key = add.key
        partition = add.update.partition
        if store.peek(partition, key) != add.before or self._additions.is_followed(key):
            return False
        ghosts = store.store.ghosts
        has_forgotten = add.before is None and (ghosts.count or ghosts.watermarks.highest)
        if has_forgotten and (store.absence.superseded_before(partition, key) or 0) > sent_at:
            return False
        add.has_won = True
        try:
            if add.before is None:
                store.insert(partition, key, add.stored)
            else:
                store.put(partition, key, add.stored)
        except Exception as error:
            add.has_won = False
            self._turn.error_for(error)  # which reports a bug
            return False
        store.added_keys.add(partition, key, add.stored)
        del self._proposed[key]
        add.inquiry = None
        self.waiting_count -= 1
        self._turn.counters.direct_sets += 1
        self._key_order.finish(add.update.connection, add.update.message[RID_AT])
        if self._key_events.is_observed:
            self._key_events.emit(KeyChange.SET, key)
        if self.on_won is not None:
            self.on_won(add)
        return True

    def _answer(self, add: DirectAdd) -> None:
        self._turn.effects.sends.setdefault(add.update.connection, []).append(add.reply)

    def _take_answers(self, inquiry: Inquiry, answers: list[Any]) -> None:
        peer_count = inquiry.peer_count
        for at, item in enumerate(inquiry.items):
            if inquiry.kind is Refusal:
                self._confirm(item, form_of(answers[at]) is Form.SAME, peer_count)
            else:
                self._note_absence(item, form_of(answers[at]), peer_count)
        if self._turn.received:  # the next message of this turn may change the node's state
            self._dispatcher.direct_updates.send()

    def _confirm(self, refusal: Refusal, is_same: bool, peer_count: int) -> None:
        refusal.answer_count += 1
        if not refusal.is_open or (is_same and refusal.answer_count < peer_count):
            return
        refusal.is_open = False
        self.waiting_count -= 1
        update = refusal.update
        held = refusal.held
        is_confirmed = is_same and self._store.peek(update.partition, update.key) == held
        if not is_confirmed or self._additions.needs_transaction(update.key, held) or not self._is_value(held):
            writes = [(update.connection, update.message, update.request())]
            self.declined.append((writes, update.partition, refusal.deadline_s))
            return
        reply = self._reply_to_add(update, held, False)
        self._turn.effects.sends.setdefault(update.connection, []).append(reply)

    def _reply_to_add(self, update: RoutedUpdate, record: bytes, is_applied: bool) -> Message:
        rid = update.message[RID_AT]
        if not update.plan.request.flags:
            return DONE, rid, is_applied
        now_ms = self._turn.now_ms
        return DONE, rid, is_applied, metadata_of(record, read(record, now_ms), update.key, now_ms)

    def _note_absence(self, creation: Creation, form: Form, peer_count: int) -> None:
        if not creation.updates:
            return
        is_absent = form in _WITHOUT_RECORD
        if is_absent:
            creation.answer_count += 1
            creation.needs_all = creation.needs_all or form is not Form.ABSENT
        if not (is_absent and creation.needs_all and creation.answer_count < peer_count):
            self._go_on(creation, is_absent and self._turn.now_s <= creation.deadline_s)

    def _go_on(self, creation: Creation, is_absent: bool) -> None:
        """Store what can be as plain additions, and leave the rest to one transaction."""
        updates = creation.updates
        creation.updates = []
        del self.creations[creation.key]
        self.waiting_count -= len(updates)
        writes: _Writes = []
        for at, update in enumerate(updates):
            is_current = update.route is self._cluster.routes.table[update.partition]
            may_store = is_absent and is_current and not writes
            try:
                if may_store and self._additions.take(update, creation.origins[at], not at):
                    self._key_order.finish(update.connection, update.message[RID_AT])
                else:
                    writes.append((update.connection, update.message, update.request()))
            except Exception as error:  # a bug must spare the other requests of the inquiry
                self._turn.fail_after(error, update.connection, update.message[RID_AT], kind=str(update.message[0]))
        if writes:
            self._turn.counters.writes += len(writes)
            self.declined.append((writes, update.partition, creation.deadline_s))

    # Anything else

    def begin_declined(self) -> None:
        """Begin the transactions of the creations and refusals whose reads were not as usual."""
        declined = self.declined.copy()
        self.declined.clear()
        for writes, partition, deadline_s in declined:
            self._turn.attempt(self._dispatcher.coalescer.run_in_lanes, writes, partition, deadline_s)

    def hand_over(self, inquiry: Inquiry, cause: Promotion) -> Pending:
        """Let transactions go on with an inquiry, and return the request that now awaits its replies."""
        assert inquiry.sent is not None
        pending = self._in_flight.pending
        if self.by_id.pop(inquiry.request_id, None) is None:
            return pending.get(inquiry.request_id) or Pending()
        self._in_flight.on_promotion(inquiry, cause)
        successor = self._poll_of(inquiry) if inquiry.asks_for_votes else self._give_up_reading(inquiry, cause)
        if inquiry.request_id in pending:
            pending[inquiry.request_id] = successor
        return successor

    def forget(self, inquiry: Inquiry) -> None:
        """Stop waiting for the answers to a read that transactions have taken over."""
        self._in_flight.pending.pop(inquiry.request_id, None)

    def hand_over_all(self) -> None:
        """Leave nothing here, because a bug may have ended an inquiry halfway. ``node.health.orphans`` goes on."""
        self.send()
        for inquiry in list(self.by_id.values()):
            self.hand_over(inquiry, Promotion.REVIEW)
        for add in list(self._proposed.values()):
            if type(add) is DirectAdd:
                self.promote_direct_add(add)
        self.creations.clear()
        self.waiting_count = 0

    def _give_up_reading(self, inquiry: Inquiry, cause: Promotion) -> Pending:
        links = self._cluster.links
        is_late = cause in (Promotion.SLOW_PEER, Promotion.TIMEOUT) and not inquiry.needs_all
        for connection in inquiry.waiting:
            if is_late and connection in links.by_connection:
                links.timed_out(links.by_connection[connection])
        self._take_answers(inquiry, [False] * len(inquiry.items))
        return Pending()

    def _poll_of(self, inquiry: Inquiry) -> Pending:
        """Return what ballots would be waiting with, after the votes so far."""
        assert inquiry.sent is not None
        rule = inquiry.rule
        ballots = []
        for add in inquiry.items:
            if add.has_won:
                answers = [(add.update.connection, add.reply)] if rule.awaits_all else []
                ballot = self._won_ballot(add, inquiry.sent, answers)
            else:
                ballot = self._propose(add, inquiry.sent).ballot
            ballots.append(ballot)
        waiting = {each.connection: each.node_id for each in rule.route.others if each.connection in inquiry.waiting}
        return self._context.ballots.adopt(ballots, waiting)

    def _won_ballot(self, add: DirectAdd, sent: Sent, answers: list[Answer]) -> Ballot:
        update = add.update
        ballot = Ballot(
            self._context.ballots,
            None,
            update.route,
            update.partition,
            level=Level.QUORUM,
            began_at=add.began_at,
            timeout_ms=update.plan.request.timeout_ms,
        )
        ballot.mark_sent(sent, Content([], [add.key, add.sent], len(add.sent)))
        ballot.mark_won(answers)
        return ballot

    def promote_direct_add(self, add: DirectAdd) -> None:
        """Make a proposal of a direct add. Once it has been sent, the others of its inquiry share its fate."""
        inquiry = add.inquiry
        assert inquiry is not None
        if inquiry.sent is None:
            inquiry.items.remove(add)
            self._propose(add, None)
        elif inquiry.request_id in self.by_id:
            self.hand_over(inquiry, Promotion.NEXT_REQUEST)
        else:  # a bug has ended it, and its ballot will be given up
            self._propose(add, inquiry.sent)

    def _propose(self, add: DirectAdd, sent: Sent | None) -> Proposal:
        update = add.update
        copy = Update(update.request(), update.partition, held=add.before, stored=add.stored, sent=[add.sent])
        change = OperationResult(add.stored, add.sent, add.reply)
        single = Single(self._dispatcher.updater, update.connection, copy.request, update.partition, add.deadline_s)
        add.proposal = single.propose_direct_add(update.route, add.began_at, copy, change, sent)
        add.inquiry = None
        self.waiting_count -= 1
        return add.proposal
