"""Refuses requests that have waited for too long. A late set could undo a newer one, and a late pop loses its job.

A write has one *deadline*, which follows from its `Origin` and its timeout. It is checked on arrival, after a wait for
its key and before the commit (``transaction``), and a forwarder passes on what is left of it. After the deadline, the
caller retries an *overwrite* elsewhere. An *update* depends on the current value, so its caller waits a little longer
and gives up (``wire.deadlines``). No request starts after ``max_message_age_ms``.

This covers every write of the request table, except ``PUBLISH`` and ``COMMAND``, which have no timeout.

An overwrite from a Redis client has no timeout either. If it is forwarded, its forwarder repeats it elsewhere after
`repeat_after_ms`. It is late one clock skew earlier, so that it cannot run after that repeat.

A client dates its requests with a ``STAMP``, which is its estimate of this node's time. A ``FORWARD`` has the sender's
hybrid clock. Redis and HTTP requests are dated when they are dispatched.
"""

import math
from typing import Any, Final

import attrs

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.wire.deadlines import AGE_SLACK_MS, with_margin_ms
from dynacache.common.wire.messages import DELETE, SET, STAMP, TIME, TRANSACT
from dynacache.common.wire.positions import STAMP_SENT_AT, STAMP_WANTS_TIME_AT
from dynacache.common.wire.requests import (
    DEPENDENT_FLAGS,
    KEY_AT,
    REQUESTS,
    TIMEOUT_AT,
    field_of,
    fields_of,
    only_reads,
)
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.request.key_order import Queued
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.request.parse import WRITE_TIMEOUT_AT, request_id_of, timeout_of_write_ms
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.turn import Turn
from dynacache.errors import NotReady, Overloaded
from dynacache.types import Level

AGE_SLACK_S: Final = AGE_SLACK_MS / 1000

TOO_LATE: Final = "the request arrived too late and was not run"

_WRITES: Final = frozenset(kind for kind in WRITE_TIMEOUT_AT if REQUESTS[kind].writes)


def is_overwrite(message: Message) -> bool:
    """Return whether a request is a set or delete that has the same effect when it is repeated."""
    if message[0] not in (SET, DELETE) or field_of(message, "condition") or field_of(message, "level") == Level.STRONG:
        return False
    flags = field_of(message, "flags")
    return type(flags) is not int or not flags & DEPENDENT_FLAGS


def is_update(message: Message) -> bool:
    """Return whether a request is any other write, except a large transaction, which takes as long as it needs."""
    if message[0] == TRANSACT:
        return not field_of(message, "sliced")
    return message[0] in _WRITES and not (only_reads(message) or is_overwrite(message))


def is_timed_write(message: Message) -> bool:
    """Return whether a request is an overwrite or an update."""
    return is_overwrite(message) or is_update(message)


def with_timeout(message: Message, timeout_ms: int) -> list[Any]:
    """Return a copy of a request that has this timeout."""
    fields = list(message)
    at = TIMEOUT_AT[message[0]]
    if len(fields) <= at:
        fields[KEY_AT:] = fields_of(message)[: at + 1 - KEY_AT]
    fields[at] = timeout_ms
    return fields


def age_of_stamp_ms(stamp: Message, now_ms: int) -> int:
    """Return how long ago an unchecked ``STAMP`` was sent, or 0 if it does not say."""
    sent_ms = stamp[STAMP_SENT_AT] if len(stamp) > STAMP_SENT_AT else None
    return now_ms - sent_ms if type(sent_ms) is int else 0


def repeat_after_ms(settings: CoordinationConfig) -> int:
    """Return how long a forwarder waits before it repeats an overwrite. Skew alone must not make one late."""
    return max(settings.write_timeout_ms, 2 * settings.max_clock_skew_ms + AGE_SLACK_MS)


def _is_repeated_by_forwarder(message: Message) -> bool:
    return is_overwrite(message) and not timeout_of_write_ms(message)


@attrs.frozen
class Lateness:
    """Dates requests, and computes their deadlines on this node's monotonic clock."""

    turn: Turn
    settings: CoordinationConfig

    def read_stamp(self, connection: ConnectionId, stamp: Message) -> Origin:
        """Return the origin of the requests after a stamp. Send the time if asked."""
        now_s = self.turn.now_s
        now_ms = int(now_s * 1000)
        if len(stamp) > STAMP_WANTS_TIME_AT and stamp[STAMP_WANTS_TIME_AT]:
            self.turn.effects.send(connection, (TIME, 0, now_ms))
        return Origin(Sender.CLIENT, now_s - age_of_stamp_ms(stamp, now_ms) / 1000, now_s)

    def origin_of_forward(self, sent_clock: int) -> Origin:
        """Return the origin of the requests in a ``FORWARD``."""
        now_s = self.turn.now_s
        age_ms = (self.turn.clock.last - sent_clock) >> COUNTER_BITS
        return Origin(Sender.PEER, now_s - age_ms / 1000, now_s)

    def deadline_s(self, message: Message, origin: Origin | None) -> float:
        """Return until when an unchecked write may be stored. Without ``origin``, it was sent just now."""
        now_s = self.turn.now_s
        sender, sent_s, arrived_s = origin or (Sender.CLIENT, now_s, now_s)
        timeout_ms: float = timeout_of_write_ms(message)
        if timeout_ms <= 0:
            if sender is Sender.CLIENT:
                return math.inf
            timeout_ms = self._patience_of_forwarder_ms(message, sender)
        skew_ms = self.settings.max_clock_skew_ms if sender is Sender.PEER else 0
        from_sending_s = sent_s + max(timeout_ms, AGE_SLACK_MS + skew_ms) / 1000
        from_arrival_s = arrived_s + max(timeout_ms, AGE_SLACK_MS) / 1000
        return min(from_sending_s, from_arrival_s)

    def refuse_late(
        self, connection: ConnectionId, origin: Origin, messages: list[Message]
    ) -> list[tuple[Origin, list[Message]]]:
        """Refuse the late ones among the requests after an old stamp. Return the others in runs, each with its origin.

        The client is sent this node's time, in case its estimate was wrong.
        """
        turn = self.turn
        in_time: list[Message] = []
        runs = [(origin, in_time)]
        refused = 0
        for message in messages:
            if message and message[0] == STAMP:
                origin = self.read_stamp(connection, message)
                in_time = []
                runs.append((origin, in_time))
            elif not self.is_late(message, origin):
                in_time.append(message)
            else:
                refused += 1
                rid = request_id_of(message)
                if rid is not None:
                    turn.fail(connection, rid, NotReady(TOO_LATE))
        if refused:
            turn.counters.late_requests += refused
            turn.effects.send(connection, (TIME, 0, int(turn.now_s * 1000)))
        return runs

    def is_forward_late(self, origin: Origin, requests: list[Message]) -> bool:
        """Return whether to refuse the requests of a ``FORWARD``. Refusing them together keeps their order."""
        writes = filter(is_timed_write, requests)
        return self._is_too_old(origin) or any(self.is_late(each, origin) for each in writes)

    def check_queued(self, queued: Queued) -> Origin | None:
        """Return the origin with which a queued request starts. Raise an error if it is late.

        Behind a large transaction, a request without a timeout starts afresh, because any forwarder keeps waiting.
        """
        message = queued.ticket.message
        origin = queued.arrival
        if queued.met_locks and not timeout_of_write_ms(message):
            return None
        if self.turn.now_s - origin.sent_s <= AGE_SLACK_S or not self.is_late(message, origin):
            return origin
        if origin.sender is Sender.PEER and _is_repeated_by_forwarder(message):
            raise NotReady(TOO_LATE)  # if its forwarder still waits, it sends the request again
        if queued.met_locks and self.turn.now_s <= self.deadline_s(message, origin):
            return origin
        raise Overloaded("the request timed out behind earlier requests on its key and was not run")

    def is_late(self, message: Message, origin: Origin) -> bool:
        """Return whether a request may no longer start."""
        return self._is_too_old(origin) or self.turn.now_s > self.deadline_s(message, origin)

    def _is_too_old(self, origin: Origin) -> bool:
        return self.turn.now_s > origin.sent_s + self.settings.max_message_age_ms / 1000

    def _patience_of_forwarder_ms(self, message: Message, sender: Sender) -> float:
        """Return the timeout of a forwarded request that has none of its own."""
        settings = self.settings
        if not is_overwrite(message):
            return settings.write_timeout_ms if is_update(message) else math.inf
        if sender is Sender.PEER:
            return repeat_after_ms(settings) - settings.max_clock_skew_ms
        return with_margin_ms(settings.write_timeout_ms)
