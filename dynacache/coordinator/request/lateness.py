"""Refuses requests that have waited for too long. A late set could undo a newer one, and a late pop loses its job.

A write is late once its timeout has passed. Its caller then retries an *overwrite* elsewhere. An *update* depends on
the current value, so its caller waits a little longer and gives up (``wire.deadlines``). All the waits of an update, on
any node, count toward one timeout. Any request is late after ``max_message_age_ms``. An overwrite that reads other
replicas first is checked again after that read (``transaction.updater``).

This covers every write of the request table, except ``PUBLISH`` and ``COMMAND``, which have no timeout.

An overwrite from a Redis client has no timeout either. If it is forwarded, its forwarder repeats it elsewhere after
`repeat_after_ms`. It is late one clock skew earlier, so that it cannot run after that repeat.

A client dates its requests with a ``STAMP``, which is its estimate of this node's time. A ``FORWARD`` has the sender's
hybrid clock.
"""

from typing import Final

import attrs

from dynacache import features
from dynacache.config.coordination import CoordinationConfig
from dynacache.coordinator.request.key_order import Queued
from dynacache.coordinator.request.parse import WRITE_TIMEOUT_AT, request_id_of, timeout_of_write_ms
from dynacache.errors import NotReady, Overloaded
from dynacache.events import ConnectionId, Message
from dynacache.runtime.cluster_view import ClusterView
from dynacache.runtime.turn import Turn
from dynacache.types import Level
from dynacache.versioning.hybrid_clock import COUNTER_BITS
from dynacache.wire.messages import BATCH, DELETE, SET, STAMP, TIME, TRANSACT
from dynacache.wire.positions import STAMP_SENT_AT, STAMP_WANTS_TIME_AT
from dynacache.wire.requests import DEPENDENT_FLAGS, REQUESTS, field_of, only_reads

AGE_SLACK_MS: Final = 250
"""A request this young is never late, because a client only estimates this node's time."""

TOO_LATE: Final = "the request arrived too late and was not run"

_TRANSACTIONS: Final = (BATCH, TRANSACT)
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


def age_of_stamp_ms(stamp: Message, now_ms: int) -> int:
    """Return how long ago an unchecked ``STAMP`` was sent, or 0 if it does not say."""
    sent_ms = stamp[STAMP_SENT_AT] if len(stamp) > STAMP_SENT_AT else None
    return now_ms - sent_ms if type(sent_ms) is int else 0


def time_left_ms(timeout_ms: int, age_ms: int) -> int:
    """Return for how long a write may still wait before its caller may have retried it.

    An age up to ``AGE_SLACK_MS`` is reported as 0, so the write counts as at least that old.
    """
    return max(timeout_ms - max(age_ms, AGE_SLACK_MS), min(timeout_ms, AGE_SLACK_MS) - age_ms, 1)


def repeat_after_ms(settings: CoordinationConfig) -> int:
    """Return how long a forwarder waits before it repeats an overwrite. Skew alone must not make one late."""
    return max(settings.write_timeout_ms, 2 * settings.max_clock_skew_ms + AGE_SLACK_MS)


def _is_repeated_by_forwarder(message: Message) -> bool:
    return is_overwrite(message) and not timeout_of_write_ms(message)


@attrs.frozen
class Lateness:
    """Checks the age of requests."""

    turn: Turn
    cluster: ClusterView
    settings: CoordinationConfig
    _repeat_age_ms: int = attrs.field(init=False)
    """The age of a ``FORWARD``, by this node's clock, from which its sender may have repeated an overwrite."""

    @_repeat_age_ms.default
    def _default_repeat_age_ms(self) -> int:
        return repeat_after_ms(self.settings) - self.settings.max_clock_skew_ms

    def read_stamp(self, connection: ConnectionId, stamp: Message) -> int:
        """Return the age in ms of the requests after a stamp, or 0 if it is unknown. Send the time if asked."""
        now_ms = int(self.turn.now_s * 1000)
        if len(stamp) > STAMP_WANTS_TIME_AT and stamp[STAMP_WANTS_TIME_AT]:
            self.turn.effects.send(connection, (TIME, 0, now_ms))
        return age_of_stamp_ms(stamp, now_ms)

    def refuse_late(
        self, connection: ConnectionId, age_ms: int, messages: list[Message]
    ) -> list[tuple[int, list[Message]]]:
        """Refuse the late ones among the requests after an old stamp. Return the others in runs, each with its age.

        The client is sent this node's time, in case its estimate was wrong.
        """
        turn = self.turn
        in_time: list[Message] = []
        runs = [(age_ms, in_time)]
        refused = 0
        for message in messages:
            if message and message[0] == STAMP:
                age_ms = self.read_stamp(connection, message)
                in_time = []
                runs.append((max(age_ms, 0), in_time))
            elif age_ms <= self._age_limit_ms(timeout_of_write_ms(message)):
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

    def age_of_forward_ms(self, sent_clock: int) -> int:
        """Return the age of a ``FORWARD``, or 0 if clock skew could explain it."""
        age_ms = (self.turn.clock.last >> COUNTER_BITS) - (sent_clock >> COUNTER_BITS)
        is_old = age_ms > self.settings.max_clock_skew_ms + AGE_SLACK_MS or age_ms > self.settings.max_message_age_ms
        return age_ms if is_old else 0

    def repeat_time_s(self, sent_clock: int) -> float:
        """Return the earliest time at which the sender of a ``FORWARD`` may repeat an overwrite elsewhere."""
        age_ms = (self.turn.clock.last - sent_clock) >> COUNTER_BITS
        return self.turn.now_s + (self._repeat_age_ms - age_ms) / 1000

    def is_forward_late(self, age_ms: int, requests: list[Message]) -> bool:
        """Return whether to refuse the requests of a ``FORWARD``. Refusing them together keeps their order."""
        if age_ms > self._repeat_age_ms and any(map(_is_repeated_by_forwarder, requests)):
            return True
        checks_updates = self.cluster.version in features.START_DEADLINES
        writes = [each for each in requests if is_overwrite(each) or (checks_updates and is_update(each))]
        timeouts_ms = [timeout_of_write_ms(each) or self.settings.write_timeout_ms for each in writes]
        return age_ms > min([self.settings.max_message_age_ms, *timeouts_ms])

    def check_queued(self, queued: Queued) -> int:
        """Return how many ms of its timeout a queued request has used. Raise an error if it is late.

        Behind a large transaction, another transaction or a request without a timeout never is.
        """
        message = queued.message
        timeout_ms = timeout_of_write_ms(message)
        if queued.met_locks and (message[0] in _TRANSACTIONS or not timeout_ms):
            return 0
        if self.turn.now_s > queued.repeat_s and _is_repeated_by_forwarder(message):
            raise NotReady(TOO_LATE)  # if its forwarder still waits, it sends the request again
        age_ms = queued.age_ms + int((self.turn.now_s - queued.arrived_s) * 1000)
        if age_ms <= AGE_SLACK_MS:
            return 0
        if queued.hops and is_update(message) and self.cluster.version in features.START_DEADLINES:
            timeout_ms = timeout_ms or self.settings.write_timeout_ms
        if age_ms > self._age_limit_ms(timeout_ms):
            raise Overloaded("the request timed out behind earlier requests on its key and was not run")
        return age_ms

    def _age_limit_ms(self, timeout_ms: int) -> int:
        if timeout_ms <= 0:
            return self.settings.max_message_age_ms
        return min(max(timeout_ms, AGE_SLACK_MS), self.settings.max_message_age_ms)
