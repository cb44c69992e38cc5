"""The log of this node's recent changes, which near caches follow.

Every change of a local record and every invalidation is logged in the turn that applies it, before it is acknowledged.
So the answer to a poll has every change that this replica had acknowledged when the poll was sent, and an empty answer
is a heartbeat. See ``client.near`` for how that bounds staleness.

There is one log, of ``wire.change_codes``, and a subscription is a position in it. A write costs the same however many
near caches there are, and nothing if there are none. A subscriber that is new or too far behind is told of a loss.
"""

import math
from collections.abc import Callable

import attrs

from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.push.subscriptions import (
    BATCH_LIMIT_BYTES,
    BATCH_LIMIT_COUNT,
    Batch,
    Subscriber,
    Subscriptions,
)
from dynacache.errors import InvalidRequest
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import without_factor
from dynacache.wire.change_codes import CODE_BYTES, EVERYTHING, epoch_code, key_code
from dynacache.wire.epoch_names import EPOCH_PREFIX, parse_epoch_name
from dynacache.wire.messages import SUBSCRIBED

__all__ = ["FOLLOWERS_LIMIT", "LOG_LIMIT_COUNT", "ChangeLog", "Follower"]

FOLLOWERS_LIMIT = 4_096
"""Near caches per node."""

LOG_LIMIT_COUNT = BATCH_LIMIT_BYTES // CODE_BYTES
"""The changes that a near cache can be behind. One answer holds them all."""

_ALARMS_PER_S = 100


@attrs.define(eq=False)
class _Log:
    codes: bytearray = attrs.field(factory=bytearray)
    last: int = LOG_LIMIT_COUNT + 1
    """The number of the latest change. It starts so high that position 0 is too far behind."""


@attrs.define(eq=False, kw_only=True)
class Follower(Subscriber):
    """One near cache."""

    log: _Log
    taken: int = 0

    @property
    def has_news(self) -> bool:
        """Whether the log has grown."""
        return self.taken < self.log.last

    def took(self, number: int) -> None:
        """Move to a position."""
        if not 0 <= number <= self.log.last:
            raise InvalidRequest(f"events: got the number {number}, expected 0 to {self.log.last}")
        self.taken = number

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> Batch:
        """Return all new changes as one field, or report them all as lost."""
        log = self.log
        count = log.last - self.taken
        if count > min(LOG_LIMIT_COUNT, len(log.codes) // CODE_BYTES):
            return log.last, count, []
        return log.last, 0, [bytes(log.codes[-count * CODE_BYTES :])] if count else []


@attrs.define(eq=False, slots=False)
class ChangeLog(Subscriptions[Follower]):
    """Serves TRACK. ``listen`` says whether the store must call ``key_changed``."""

    cluster: ClusterView
    listen: Callable[[bool], None]
    _log: _Log = attrs.field(factory=_Log)
    _digest: int = 0
    _is_awaited: bool = False
    """A poll may be waiting for the next change."""

    def track(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Open a subscription, which is idempotent. Raises ``InvalidRequest`` or ``Overloaded``."""
        number = message[2]
        if type(number) is not int or hops:
            raise InvalidRequest("track: expected a subscription id")
        if self.cluster.version < 2:
            raise InvalidRequest("near caches need every node to be upgraded")
        if number not in self.subscriptions:
            self._open(number, Follower(log=self._log), connection, FOLLOWERS_LIMIT, "changes")
        self.turn.effects.send(connection, (SUBSCRIBED, message[1], number))

    def key_changed(self, key: bytes) -> None:
        """Log a change of a local record."""
        self._append(key_code(key if key[0] else without_factor(key)))

    def catalogue_changed(self, name: bytes, stamp: int, value: bytes) -> None:
        """Log an invalidation. Any other entry, such as a namespace's settings, may change what any read returns."""
        if self.subscriptions:
            try:
                code = epoch_code(*parse_epoch_name(name)) if name[:1] == EPOCH_PREFIX else EVERYTHING
            except (InvalidRequest, ValueError):
                code = EVERYTHING
            self._append(code)

    def flush(self) -> None:
        """Answer every waiting poll that has news."""
        for follower in self.subscriptions.values():
            if follower.poll is not None and follower.has_news:
                self._answer(follower)
            self._is_awaited |= follower.poll is not None

    def _append(self, code: int) -> None:
        log = self._log
        log.last += 1
        log.codes += code.to_bytes(CODE_BYTES)
        if len(log.codes) > 2 * BATCH_LIMIT_BYTES:
            del log.codes[:BATCH_LIMIT_BYTES]
        if self._is_awaited:
            self._is_awaited = False
            self.turn.at_end(self.flush)

    def _before_poll(self, number: int, wait_ms: int) -> None:
        """Heartbeats must be punctual, so they do not wait for the node's housekeeping."""
        self._is_awaited = True
        self._set_alarm(self.turn.now_s + wait_ms / 1000)

    def _set_alarm(self, due_s: float) -> None:
        self.turn.call_at((math.floor(due_s * _ALARMS_PER_S) + 1) / _ALARMS_PER_S, self._alarm)

    def _alarm(self) -> None:
        self.tick()
        if waiting := [follower.poll[1] for follower in self.subscriptions.values() if follower.poll is not None]:
            self._set_alarm(min(waiting))

    def _batch(self, subscription: Follower) -> Batch:
        if self._digest != self.cluster.digest:  # this node may no longer get the writes of keys that it answered for
            self._digest = self.cluster.digest
            self._append(EVERYTHING)
        return subscription.batch()

    def _follow(self) -> None:
        self.listen(bool(self.subscriptions))
        if not self.subscriptions:
            self._log.codes.clear()
