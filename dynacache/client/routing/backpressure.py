"""Stops a client from adding to an overload.

A saturated node refuses requests as busy, and they are retried. While many are, new ones of their kind are not sent.
Those that have begun thus go first, and no backlog builds up that would outlast the overload.

Writes and costly reads then fail at once. Deletes wait instead, and only for other deletes, because giving one up
would leave stale data. Writes of many keys wait too, because they are probably part of a bulk load. Invalidations,
locks and a bulk call of several rounds, which paces itself, are always sent.

A node that has stalled for a moment refuses its backlog too, and then has room again. So the limit at which calls fail
is `BURST_FACTOR` times as high until the refusals have gone on for `BURST_S`.
"""

import enum
import math
from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.client.calls import Call
from dynacache.common.wire.busy import is_busy, is_quorum_get, is_removal
from dynacache.common.wire.messages import BATCH, CALL, DELETE, GET_HITS, WRITE_MANY
from dynacache.common.wire.requests import PACED_BY_CLIENT, field_of
from dynacache.errors import Overloaded

RETRYING_LIMIT: Final = 32
BURST_FACTOR: Final = 16
BURST_S: Final = 1.0
QUIET_S: Final = 2.0
"""An overload is over after so long without a refusal."""
BULK_KEYS: Final = 100
NOT_SENT: Final = "the cluster is busy with this client's earlier requests, so this one was not sent"


class Urgency(enum.IntEnum):
    """The kinds of call. A batch has the highest of its calls."""

    READ = enum.auto()
    WRITE = enum.auto()
    BULK_WRITE = enum.auto()
    DELETE = enum.auto()
    ALWAYS_SENT = enum.auto()

    @property
    def waits(self) -> bool:
        """Whether such calls wait for room instead of failing at once."""
        return self in (Urgency.BULK_WRITE, Urgency.DELETE)


@attrs.define(eq=False)
class Backpressure:
    """The batches of one client that are being retried after a busy refusal.

    Each change is one operation on a set, so neither threads nor signal handlers can leave a count wrong.
    """

    retrying: set[object] = attrs.field(factory=set)
    """A ticket for each batch. While there is none, calls skip this class."""
    _by_urgency: dict[Urgency, set[object]] = attrs.field(factory=lambda: {each: set() for each in Urgency})
    _first_refusal_s: float = 0.0
    _last_refusal_s: float = -math.inf

    def is_full(self, urgency: Urgency) -> bool:
        """Return whether new calls of a kind must not be sent now."""
        count = len(self._by_urgency[urgency])
        if count < RETRYING_LIMIT or urgency is Urgency.ALWAYS_SENT:
            return False
        is_lasting = self._last_refusal_s - self._first_refusal_s >= BURST_S
        return is_lasting or urgency.waits or count >= BURST_FACTOR * RETRYING_LIMIT

    def note_refusal(self, now_s: float) -> None:
        """Record that a node has refused a call as busy."""
        if now_s - self._last_refusal_s > QUIET_S:
            self._first_refusal_s = now_s
        self._last_refusal_s = now_s

    def enter(self, ticket: object, urgency: Urgency) -> None:
        """Count a batch until it leaves."""
        self.retrying.add(ticket)
        self._by_urgency[urgency].add(ticket)

    def leave(self, ticket: object) -> None:
        """Stop counting a batch, if it was counted."""
        for tickets in (*self._by_urgency.values(), self.retrying):
            tickets.discard(ticket)


def urgency_of(calls: Sequence[Call[object]]) -> Urgency:
    """Return the kind of a batch. Plain gets are always sent, unless they share it with other calls."""
    queueing = [call for call in calls if _may_queue(call)]
    urgency = max(map(_urgency, queueing), default=Urgency.ALWAYS_SENT)
    is_bulk = urgency is Urgency.WRITE and sum(map(key_count, queueing)) >= BULK_KEYS
    return Urgency.BULK_WRITE if is_bulk else urgency


def key_count(call: Call[object]) -> int:
    """Return how many single calls a call stands for."""
    return len(field_of(call.message, "keys")) if call.message[0] == WRITE_MANY else 1


def ended_busy(call: Call[object]) -> bool:
    """Return whether a node, or this client, has refused a call's last attempt as busy."""
    if call.reply is None:
        return call.busy_refusals > 0 and isinstance(call.error, Overloaded)
    return is_busy(call.reply)


def _may_queue(call: Call[object]) -> bool:
    return call.changes or call.message[0] in (GET_HITS, CALL) or is_quorum_get(call.message)


def _urgency(call: Call[object]) -> Urgency:
    message = call.message
    if not call.changes:
        return Urgency.READ
    if call.outwaits_busy:
        return Urgency.ALWAYS_SENT
    is_deleting_batch = message[0] == BATCH and any(kind == DELETE for kind, *_ in field_of(message, "requests"))
    if is_deleting_batch or is_removal(message):
        return Urgency.DELETE
    return Urgency.WRITE if message[0] in PACED_BY_CLIENT else Urgency.ALWAYS_SENT
