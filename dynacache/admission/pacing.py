"""Paces clients' writes, so that too many of them make a node slower and do not bring it down.

A turn starts only `TURN_COST` of writes (``request_costs``), which keeps reads, pings and peers prompt. The other
writes stay in their connections' backlogs, and those connections take turns. ``shedding`` refuses the writes that wait
for too long.

The unanswered writes are limited too, by a *credit*: about what the cluster has lately answered in `QUEUE_S`. The
queues at other nodes therefore take about that long, however costly the writes are and however many nodes forward them.

Costly reads are paced in the same way. Each kind of traffic has a *lane* of its own, with those limits. So reads never
queue behind writes, and a single write never queues behind bulk loads. Native requests, which cannot wait for long,
never queue behind those of Redis and HTTP clients, which can.

The direct write has a credit of its own, `DIRECT_CREDIT`. It is fixed, because those sets are all cheap and are never
forwarded. Sets beyond it come here like any others, and may still be written directly once they start.

A write that stays unanswered for long is waiting for a stalled peer or a locked key, and stops counting.

``core`` holds the backlogs.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from itertools import product, repeat
from operator import itemgetter
from typing import Final, NamedTuple

import attrs

from dynacache.admission.ports import Connection
from dynacache.admission.request_costs import cost_of, key_count, leading_costs
from dynacache.events import ConnectionId, Message
from dynacache.wire.messages import GET_HITS, STAMP
from dynacache.wire.requests import RID_AT, only_reads

TURN_COST: Final = 128
LEAST_CREDIT: Final = 32
CREDIT_LIMIT: Final = 512
DIRECT_CREDIT: Final = 1024
QUEUE_S: Final = 0.12
INTERACTIVE_MESSAGES: Final = 5
"""Four writes and their ``STAMP``."""
INTERACTIVE_COST: Final = 16
CHECK_INTERVAL_S: Final = 0.05
"""How often waiting connections are checked."""
STUCK_S: Final = 0.5
"""A write stops counting after one or two such periods. While a peer is stalled, the period is one check."""

_LEAST_SHARE: Final = 32
_SATURATION_GAP_S: Final = 0.05
"""A node counts as saturated for this long after a write has waited, because more may be waiting in the sockets."""
_RID: Final = itemgetter(RID_AT)


@attrs.define
class PacingStatistics:
    """Totals since the start. Each key of a bulk write counts as a write."""

    waited_writes: int = 0
    waited_s: float = 0.0
    busy_refusals: int = 0
    saturated_s: float = 0.0


class _Traffic(NamedTuple):
    """What the requests of a lane have in common."""

    is_read: bool
    is_bulk: bool
    is_native: bool


@attrs.define(eq=False)
class _Lane:
    turn: int = 0
    """The latest turn that has used it."""
    turn_cost: float = 0
    """What that turn has started."""
    unanswered_cost: float = 0
    answered_cost: float = 0
    """What has been answered since ``measured_s``."""
    measured_s: float = -math.inf
    earlier_cost: float = TURN_COST
    """What was answered in `QUEUE_S` before that."""
    waiting: dict[ConnectionId, None] = attrs.field(factory=dict)

    def room(self, turn: int) -> float:
        """Return the cost that may start now. It is negative after a large write."""
        if turn != self.turn:
            self.turn = turn
            self.turn_cost = 0
        credit = min(LEAST_CREDIT + max(self.earlier_cost, self.answered_cost), CREDIT_LIMIT)
        return min(TURN_COST - self.turn_cost, credit - self.unanswered_cost)

    def measure(self, now_s: float) -> None:
        """Start a new period. Without any answer, a stalled peer is likelier than a slow one, so the credit stays."""
        elapsed_s = now_s - self.measured_s
        if elapsed_s >= QUEUE_S and self.answered_cost:
            self.earlier_cost = self.answered_cost * QUEUE_S / elapsed_s
            self.answered_cost = 0
            self.measured_s = now_s


def _new_lanes() -> dict[tuple[bool, bool, bool], _Lane]:
    return {_Traffic(*flags): _Lane() for flags in product((False, True), repeat=len(_Traffic._fields))}


def _first_with_cost(messages: list[Message]) -> Message:
    """Return it, given that there is one. Usually it is alone, or alone behind its ``STAMP``."""
    is_alone = len(messages) == 1 + (messages[0][0] == STAMP)
    return messages[-1] if is_alone else next(filter(cost_of, messages))


@attrs.define(eq=False)
class _Unanswered:
    """The started writes of one connection."""

    lane: _Lane
    costs: dict[int, float]
    """By request id."""


@attrs.define(eq=False)
class Pacing:
    """Decides when the writes of each connection start."""

    has_stalled_peer: Callable[[], bool] = lambda: False
    statistics: PacingStatistics = attrs.field(factory=PacingStatistics, init=False)
    unanswered: dict[ConnectionId, _Unanswered] = attrs.field(factory=dict, init=False)
    """Pass the replies of these connections to `answered`."""
    waiting: dict[ConnectionId, _Lane] = attrs.field(factory=dict, init=False)
    turn: int = attrs.field(default=0, init=False)
    """The loop raises this after it has collected a turn's requests."""
    saturated_until_s: float = attrs.field(default=-math.inf, init=False)
    _lanes: dict[tuple[bool, bool, bool], _Lane] = attrs.field(factory=_new_lanes, init=False)
    _old_rids: dict[ConnectionId, list[int]] = attrs.field(factory=dict, init=False)
    """The writes that were unanswered at ``_period_began_s``."""
    _period_began_s: float = attrs.field(default=-math.inf, init=False)

    def start_all(self, connection: Connection, messages: list[Message]) -> bool:
        """Start the requests of a connection without a backlog, unless some must wait. Return whether they started."""
        _, costs = leading_costs(messages, math.inf)
        if costs:
            total = sum(costs.values())
            lane = self._lane_for(connection, _first_with_cost(messages), len(messages), total)
            if lane.waiting or total > lane.room(self.turn):
                return False
            self._start(connection.number, lane, costs, total)
        return True

    def start_some(self, connection: Connection, backlog: list[Message], *, has_turn: bool) -> int:
        """Start a connection's share of its backlog, and return how many requests that is. If none, it now waits.

        ``has_turn``: the connection comes from `turns`.
        """
        first = next(filter(cost_of, backlog), None)
        if first is None:
            return len(backlog)
        lane = self._lane_of_backlog(connection, backlog, first)
        room = lane.room(self.turn) if has_turn or not lane.waiting else 0
        share = max(_LEAST_SHARE, room // (len(lane.waiting) + 1)) if room > 0 else 0
        count, costs = leading_costs(backlog, share)
        if costs:
            self._start(connection.number, lane, costs, sum(costs.values()))
        elif not count:
            self.queue(connection, backlog)
        return count

    def queue(self, connection: Connection, backlog: list[Message]) -> None:
        """Let a connection wait for its next share. The first request of its backlog has a cost."""
        lane = self._lane_of_backlog(connection, backlog, backlog[0])
        lane.waiting[connection.number] = None
        self.waiting[connection.number] = lane

    def turns(self) -> Iterator[ConnectionId]:
        """Take waiting connections out of their queues, for as long as there is room."""
        for lane in self._lanes.values():
            while lane.waiting and lane.room(self.turn) > 0:
                connection = next(iter(lane.waiting))
                self.leave_queue(connection)
                yield connection

    def is_crowded(self) -> bool:
        """Return whether several connections wait."""
        return len(self.waiting) > 1

    def has_turns(self) -> bool:
        """Return whether a waiting connection could start writes now."""
        return any(lane.waiting and lane.room(self.turn) > 0 for lane in self._lanes.values())

    def answered(self, connection: ConnectionId, replies: list[Message]) -> None:
        """Release the credit of the writes that these replies answer."""
        try:
            rids = set(map(_RID, replies))
        except TypeError:  # the error for a malformed request repeats its id
            rids = {rid for rid in map(_RID, replies) if type(rid) is int}
        lane = self.unanswered[connection].lane
        lane.answered_cost += self._release(connection, rids)

    def leave_queue(self, connection: ConnectionId) -> None:
        """Stop a connection's wait."""
        if lane := self.waiting.pop(connection, None):
            del lane.waiting[connection]

    def closed(self, connection: ConnectionId) -> None:
        """Forget a connection."""
        self.leave_queue(connection)
        if unanswered := self.unanswered.pop(connection, None):
            unanswered.lane.unanswered_cost -= sum(unanswered.costs.values())

    def adjust_credit(self, now_s: float) -> None:
        """Follow the rate of answers, and stop counting the writes that are stuck. Call it while connections wait."""
        for lane in self._lanes.values():
            if lane.waiting:
                lane.measure(now_s)
        if now_s < self._period_began_s + STUCK_S and not self.has_stalled_peer():
            return
        for connection, rids in self._old_rids.items():
            if connection in self.unanswered:
                self._release(connection, rids)
        self._old_rids = {connection: list(each.costs) for connection, each in self.unanswered.items()}
        self._period_began_s = now_s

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

    def _lane_of_backlog(self, connection: Connection, backlog: list[Message], first: Message) -> _Lane:
        count = len(backlog)
        cost = sum(map(cost_of, backlog)) if count <= INTERACTIVE_MESSAGES else count
        return self._lane_for(connection, first, count, cost)

    def _lane_for(self, connection: Connection, sample: Message, count: int, cost: float) -> _Lane:
        if connection.number in self.unanswered:
            cost += len(self.unanswered[connection.number].costs)
        is_bulk = count > INTERACTIVE_MESSAGES or cost > INTERACTIVE_COST
        is_read = sample[0] == GET_HITS or only_reads(sample)
        return self._lanes[is_read, is_bulk, connection.dialect is None]

    def _start(self, connection: ConnectionId, lane: _Lane, costs: dict[int, float], total: float) -> None:
        """Count writes. All those of a connection count in its latest lane."""
        lane.turn_cost += total
        if connection in self.unanswered:
            earlier = self.unanswered[connection]
            earlier.lane.unanswered_cost -= sum(earlier.costs.values())
            costs |= earlier.costs
            total = sum(costs.values())
        lane.unanswered_cost += total
        self.unanswered[connection] = _Unanswered(lane, costs)

    def _release(self, connection: ConnectionId, rids: Iterable[int]) -> float:
        unanswered = self.unanswered[connection]
        cost = sum(map(unanswered.costs.pop, rids, repeat(0)))
        unanswered.lane.unanswered_cost -= cost
        if not unanswered.costs:
            del self.unanswered[connection]
        return cost
