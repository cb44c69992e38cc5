"""Paces clients' writes, so that too many of them make a node slower and do not bring it down.

A write starts if the turn has room for it, and its coordinator has credit (``paces``). Otherwise it stays in its
connection's backlog, with the requests behind it, and the connection queues for that coordinator. The coordinators take
turns, and so do the connections of each. ``shedding`` refuses the writes that wait for too long.

Costly reads are paced in the same way. Each kind of traffic has a *pace* of its own, with those limits. So reads never
queue behind writes, and a single write never queues behind bulk loads. Native requests, which cannot wait for long,
never queue behind those of Redis and HTTP clients, which can.

The direct write has a credit of its own, `DIRECT_CREDIT`. It is fixed, because those sets are all cheap and are never
forwarded. Sets beyond it come here like any others, and may still be written directly once they start.

A write that stays unanswered for long is waiting for a stalled peer or a locked key, and stops counting.

``core`` holds the backlogs.
"""

import math
from collections.abc import Iterator
from itertools import product
from typing import Final, NamedTuple

import attrs

from dynacache.common.wire.messages import GET_HITS
from dynacache.common.wire.requests import RID_AT, only_reads
from dynacache.core.admission.coordinators import Coordinators, NoCoordinators
from dynacache.core.admission.paces import Credit, Pace
from dynacache.core.admission.ports import Connection
from dynacache.core.admission.request_costs import cost_of, costs_in, key_count
from dynacache.core.events import ConnectionId, Message

DIRECT_CREDIT: Final = 1024
INTERACTIVE_MESSAGES: Final = 5
"""Four writes and their ``STAMP``."""
INTERACTIVE_COST: Final = 16
CHECK_INTERVAL_S: Final = 0.05
"""How often waiting connections are checked."""
STUCK_S: Final = 0.5
"""A write stops counting after one or two periods: this and its travel time, or one check while a peer is stalled."""

_SATURATION_GAP_S: Final = 0.05
"""A node counts as saturated for this long after a write has waited, because more may be waiting in the sockets."""


@attrs.define
class PacingStatistics:
    """Totals since the start. Each key of a bulk write counts as a write."""

    waited_writes: int = 0
    waited_s: float = 0.0
    busy_refusals: int = 0
    saturated_s: float = 0.0


class _Traffic(NamedTuple):
    """What the requests of a pace have in common."""

    is_read: bool
    is_bulk: bool
    is_native: bool


def _new_paces() -> dict[tuple[bool, bool, bool], Pace]:
    return {_Traffic(*flags): Pace() for flags in product((False, True), repeat=len(_Traffic._fields))}


_Started = tuple[Credit, float, int]
"""An unanswered write: its credit, its cost, and the credit's period when it started."""


@attrs.define(eq=False)
class Pacing:
    """Decides when the writes of each connection start."""

    coordinators: Coordinators | NoCoordinators = attrs.field(factory=NoCoordinators)
    statistics: PacingStatistics = attrs.field(factory=PacingStatistics, init=False)
    unanswered: dict[ConnectionId, dict[int, _Started]] = attrs.field(factory=dict, init=False)
    """By request id. Pass the replies of these connections to `answered`."""
    waiting: dict[ConnectionId, Credit] = attrs.field(factory=dict, init=False)
    turn: int = attrs.field(default=0, init=False)
    """The loop raises this after it has collected a turn's requests."""
    saturated_until_s: float = attrs.field(default=-math.inf, init=False)
    _paces: dict[tuple[bool, bool, bool], Pace] = attrs.field(factory=_new_paces, init=False)

    def start_all(self, connection: Connection, messages: list[Message]) -> bool:
        """Start the requests of a connection without a backlog, unless some must wait. Return whether they started."""
        costs = dict(costs_in(messages))
        if not costs:
            return True
        total = sum(costs.values())
        pace = self._pace_for(connection, messages[min(costs)], len(messages), total)
        if total > pace.room(self.turn) or (pace.queues and pace.next_queue()):
            return False
        rooms: dict[Credit, float] = {}
        writes = []
        for at, cost in costs.items():
            credit = pace.credits[self.coordinators.of(messages[at])]
            room = rooms[credit] if credit in rooms else credit.room()
            if cost > room:
                return False
            rooms[credit] = room - cost
            writes.append((messages[at], credit, cost))
        for message, credit, cost in writes:
            self._start(connection.number, message, credit, cost)
        return True

    def start_some(self, connection: Connection, backlog: list[Message], *, has_turn: bool) -> int:
        """Start a connection's share of its backlog, and return how many requests that is. If none, it now waits.

        ``has_turn``: the connection comes from `turns`.
        """
        first = next(filter(cost_of, backlog), None)
        if first is None:
            return len(backlog)
        pace = self._pace_of_backlog(connection, backlog, first)
        share = pace.share(self.turn) if has_turn or not pace.next_queue() else 0
        begun: set[Credit] = set()
        for at, cost in costs_in(backlog):
            credit = pace.credits[self.coordinators.of(backlog[at])]
            overdraft = pace.overdraft() if credit in begun else 0
            if share <= 0 or credit.room() + overdraft <= 0:
                if not at:
                    self.queue(connection, backlog)
                return at
            share -= cost
            begun.add(credit)
            self._start(connection.number, backlog[at], credit, cost)
        return len(backlog)

    def queue(self, connection: Connection, backlog: list[Message]) -> None:
        """Let a connection wait for its next share, or keep its place. Its backlog has a request with a cost."""
        first = next(filter(cost_of, backlog))
        before = self.waiting.get(connection.number)
        pace = self._pace_of_backlog(connection, backlog, first) if before is None else before.pace
        credit = pace.credits[self.coordinators.of(first)]
        if credit is not before:
            self.leave_queue(connection.number)
            credit.waiting[connection.number] = None
            pace.queues[credit] = None
            self.waiting[connection.number] = credit

    def turns(self) -> Iterator[ConnectionId]:
        """Take waiting connections out of their queues, for as long as there is room."""
        for pace in self._paces.values():
            while pace.queues and pace.room(self.turn) > 0 and (credit := pace.next_queue()):
                pace.queues[credit] = pace.queues.pop(credit)  # it goes last
                connection = next(iter(credit.waiting))
                self.leave_queue(connection)
                yield connection

    def is_crowded(self) -> bool:
        """Return whether several connections wait."""
        return len(self.waiting) > 1

    def has_turns(self) -> bool:
        """Return whether a waiting connection could start writes now."""
        return any(pace.queues and pace.room(self.turn) > 0 and pace.next_queue() for pace in self._paces.values())

    def answered(self, connection: ConnectionId, replies: list[Message]) -> None:
        """Release the credit of the writes that these replies answer."""
        unanswered = self.unanswered[connection]
        for reply in replies:
            rid = reply[RID_AT]
            if type(rid) is int and rid in unanswered:  # the error for a malformed request repeats its id
                credit, cost, _ = unanswered.pop(rid)
                credit.answered_cost += cost
                credit.release(cost)
        if not unanswered:
            del self.unanswered[connection]

    def leave_queue(self, connection: ConnectionId) -> None:
        """Stop a connection's wait."""
        if credit := self.waiting.pop(connection, None):
            del credit.waiting[connection]
            if not credit.waiting:
                del credit.pace.queues[credit]

    def closed(self, connection: ConnectionId) -> None:
        """Forget a connection."""
        self.leave_queue(connection)
        for credit, cost, _ in self.unanswered.pop(connection, {}).values():
            credit.release(cost)

    def adjust_credit(self, now_s: float) -> None:
        """Follow distances and the rates of answers, and stop counting stuck writes. Call it while connections wait."""
        travel_times_s = self.coordinators.travel_times_s()
        has_stalled_peer = self.coordinators.has_stalled_peer()
        for pace in self._paces.values():
            for node_id, credit in list(pace.credits.items()):
                credit.travel_s = travel_times_s.get(node_id, 0.0)
                if pace.queues and (credit.waiting or credit.unanswered_cost):
                    credit.measure(now_s)
                if has_stalled_peer or now_s >= credit.period_began_s + STUCK_S + credit.travel_s:
                    credit.period += 1
                    credit.period_began_s = now_s
                if node_id not in travel_times_s and not (credit.waiting or credit.unanswered_cost):
                    del pace.credits[node_id]
        self._release_stuck()

    def note_saturation(self, now_s: float) -> None:
        """Record that writes are waiting."""
        until_s = now_s + _SATURATION_GAP_S
        self.statistics.saturated_s += until_s - max(now_s, self.saturated_until_s)
        self.saturated_until_s = until_s

    def note_wait(self, messages: list[Message], waited_s: float) -> None:
        """Record how long the writes among some requests have waited."""
        count = sum(map(key_count, filter(cost_of, messages)))
        self.statistics.waited_writes += count
        self.statistics.waited_s += count * waited_s

    def _pace_of_backlog(self, connection: Connection, backlog: list[Message], first: Message) -> Pace:
        count = len(backlog)
        cost = sum(map(cost_of, backlog)) if count <= INTERACTIVE_MESSAGES else count
        return self._pace_for(connection, first, count, cost)

    def _pace_for(self, connection: Connection, sample: Message, count: int, cost: float) -> Pace:
        if connection.number in self.unanswered:
            cost += len(self.unanswered[connection.number])
        is_bulk = count > INTERACTIVE_MESSAGES or cost > INTERACTIVE_COST
        is_read = sample[0] == GET_HITS or only_reads(sample)
        return self._paces[is_read, is_bulk, connection.dialect is None]

    def _start(self, connection: ConnectionId, write: Message, credit: Credit, cost: float) -> None:
        unanswered = self.unanswered.setdefault(connection, {})
        credit.take(cost)
        if write[RID_AT] in unanswered:  # its reply could not be told from the earlier one
            credit.release(cost)
        else:
            unanswered[write[RID_AT]] = (credit, cost, credit.period)

    def _release_stuck(self) -> None:
        for connection, unanswered in list(self.unanswered.items()):
            for rid in [rid for rid, (credit, _, period) in unanswered.items() if credit.period > period + 1]:
                credit, cost, _ = unanswered.pop(rid)
                credit.release(cost)
            if not unanswered:
                del self.unanswered[connection]
