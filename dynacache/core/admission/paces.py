"""The limits of one kind of traffic: on what a turn starts, and on what each coordinator may leave unanswered.

A turn starts only `TURN_COST` (``request_costs``), which keeps reads, pings and peers prompt.

A coordinator's *credit* is about what it has lately answered in `QUEUE_S`. Its queue therefore takes about that long,
however costly the writes are and however many nodes forward them. Writes on the network are in no queue, so the credit
of a distant coordinator covers their travel time as well.

No coordinator can take another's credit. Those with unanswered writes get equal parts of the pace's least and greatest
credit. Otherwise the work in flight would grow with the square of the cluster's size.
"""

import math
from collections import defaultdict
from typing import Final

import attrs

from dynacache.core.events import ConnectionId
from dynacache.types import NodeId

TURN_COST: Final = 128
LEAST_CREDIT: Final = 32
CREDIT_LIMIT: Final = 512
"""For one nearby coordinator."""
FULL_CREDITS: Final = 2
"""A pace has this many times `CREDIT_LIMIT`, so that one slow coordinator leaves as much to the others."""
QUEUE_S: Final = 0.12

_LEAST_SHARE: Final = 32


@attrs.define(eq=False)
class Credit:
    """What one coordinator may leave unanswered in one pace, and the connections whose next write needs it."""

    pace: "Pace"
    unanswered_cost: float = 0
    answered_cost: float = 0
    """What has been answered since ``measured_s``."""
    measured_s: float = -math.inf
    earlier_cost: float = 0
    """What was answered in `QUEUE_S` before that."""
    unearned_cost: float = attrs.field(factory=lambda: LEAST_CREDIT + TURN_COST)
    """What it gets without any answers, if it is the only one. That is more until its rate has been measured."""
    travel_s: float = 0.0
    period: int = 0
    """Dates its writes, so that ``pacing`` can find those that are stuck."""
    period_began_s: float = -math.inf
    waiting: dict[ConnectionId, None] = attrs.field(factory=dict)

    def room(self) -> float:
        """Return the cost that may start now. It is negative after a large write."""
        stretch = 1 + self.travel_s / QUEUE_S
        sharers = self.pace.used_credits + (not self.unanswered_cost)
        earned = self.unearned_cost / sharers + max(self.earlier_cost, self.answered_cost / stretch)
        return stretch * min(earned, CREDIT_LIMIT, FULL_CREDITS * CREDIT_LIMIT / sharers) - self.unanswered_cost

    def take(self, cost: float) -> None:
        """Count a write that starts."""
        if not self.unanswered_cost:
            self.pace.used_credits += 1
        self.unanswered_cost += cost
        self.pace.turn_cost += cost

    def release(self, cost: float) -> None:
        """Stop counting a write."""
        self.unanswered_cost -= cost
        if not self.unanswered_cost:
            self.pace.used_credits -= 1

    def measure(self, now_s: float) -> None:
        """Update the rate of answers. Without any, a stalled peer is likelier than a slow one, so the credit stays."""
        elapsed_s = now_s - self.measured_s
        if elapsed_s >= QUEUE_S + self.travel_s and self.answered_cost:
            self.earlier_cost = self.answered_cost * QUEUE_S / elapsed_s
            self.answered_cost = 0
            self.unearned_cost = LEAST_CREDIT
            self.measured_s = now_s


@attrs.define(eq=False)
class Pace:
    """One kind of traffic."""

    turn: int = 0
    """The latest turn that has used it."""
    turn_cost: float = 0
    """What that turn has started."""
    credits: dict[NodeId, Credit] = attrs.field(init=False)
    used_credits: int = 0
    """How many of them have unanswered writes."""
    queues: dict[Credit, None] = attrs.field(factory=dict)
    """The credits for which connections wait, in the order of their next turns."""

    def __attrs_post_init__(self) -> None:
        self.credits = defaultdict(lambda: Credit(self))

    def room(self, turn: int) -> float:
        """Return the cost that a turn may still start."""
        if turn != self.turn:
            self.turn = turn
            self.turn_cost = 0
        return TURN_COST - self.turn_cost

    def share(self, turn: int) -> float:
        """Return how much of a turn one connection may take now."""
        room = self.room(turn)
        others = sum(len(credit.waiting) for credit in self.queues if credit.room() > 0)
        return max(_LEAST_SHARE, room // (others + 1)) if room > 0 else 0

    def overdraft(self) -> float:
        """Return by how much a share may exceed a credit that had room for its first write.

        Small batches cost more. Keys fall unevenly on coordinators, so equal parts would end most shares early.
        """
        return _LEAST_SHARE / math.sqrt(self.used_credits or 1)

    def next_queue(self) -> Credit | None:
        """Return the first credit whose connections wait only for room in a turn."""
        return next((credit for credit in self.queues if credit.room() > 0), None)
