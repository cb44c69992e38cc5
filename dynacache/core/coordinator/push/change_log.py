"""The log of this node's recent changes, which near caches follow.

Every change of a local record and every invalidation is logged in the turn that applies it, before it is acknowledged.
So the answer to a poll has every change that this replica had acknowledged when the poll was sent, and an empty answer
is a heartbeat. See ``client.near`` for how that bounds staleness.

There is one log, of ``wire.change_codes``, and a subscription is a position in it. A write costs the same however many
near caches there are, and nothing if there are none. A new subscriber, or one too far behind, gets a loss report.
A token that is limited to some keys gets a log of its own, because a code would confirm a guess of another key's name.
Redis listeners need the names themselves, and follow ``named_log``.
"""

import math
from collections.abc import Callable

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire.change_codes import CODE_BYTES, EVERYTHING, epoch_code, key_code
from dynacache.common.wire.marker_names import FLUSH, parse_marker_name
from dynacache.common.wire.messages import EVENTS, SUBSCRIBED, TRACK
from dynacache.common.wire.positions import SUBSCRIPTION_AT
from dynacache.common.wire.requests import RID_AT, field_of
from dynacache.core.coordinator.local.named_changes import FLUSHED, UNKNOWN, change_digest, state_of
from dynacache.core.coordinator.push.named_log import NamedLog
from dynacache.core.coordinator.push.subscriptions import (
    BATCH_LIMIT_BYTES,
    BATCH_LIMIT_COUNT,
    Batch,
    Subscriber,
    Subscriptions,
)
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.security.grants import Grant
from dynacache.errors import InvalidRequest, Overloaded

FOLLOWERS_LIMIT = 4_096
"""Near caches per node."""

LOG_LIMIT_COUNT = BATCH_LIMIT_BYTES // CODE_BYTES
"""The changes that a near cache can be behind. One answer holds them all."""

TOKEN_LOGS_LIMIT = 32
"""Limited tokens with near caches, per node."""

_ALARMS_PER_S = 100


@attrs.define(eq=False)
class _Log:
    """The codes of recent changes: all of them, or those that ``grant`` may see."""

    grant: Grant | None = None
    codes: bytearray = attrs.field(factory=bytearray)
    last: int = LOG_LIMIT_COUNT + 1
    """The number of the latest change. It starts so high that position 0 is too far behind."""

    def is_visible(self, key: bytes | None, namespace: bytes | None) -> bool:
        """Return whether this log takes a change of a key, of a namespace or, given neither, of everything."""
        if self.grant is None:
            return True
        if key:
            return self.grant.covers(key)
        if namespace is None or not self.grant.namespaces:
            return True
        return namespace in self.grant.namespaces

    def add(self, code: int) -> None:
        self.last += 1
        self.codes += code.to_bytes(CODE_BYTES)
        if len(self.codes) > 2 * BATCH_LIMIT_BYTES:
            del self.codes[:BATCH_LIMIT_BYTES]

    def since(self, position: int) -> Batch:
        count = self.last - position
        if count > min(LOG_LIMIT_COUNT, len(self.codes) // CODE_BYTES):
            return Batch(self.last, lost=count, fields=[])
        fields = [bytes(self.codes[-count * CODE_BYTES :])] if count else []
        return Batch(self.last, lost=0, fields=fields)


@attrs.define(eq=False, kw_only=True)
class Follower(Subscriber):
    """One near cache or Redis listener."""

    log: _Log | NamedLog
    acknowledged: int = 0

    @property
    def has_events(self) -> bool:
        """Whether the log has grown."""
        return self.acknowledged < self.log.last

    def acknowledge(self, number: int) -> None:
        """Move to a position."""
        if not 0 <= number <= self.log.last:
            raise InvalidRequest(f"events: got the number {number}, expected 0 to {self.log.last}")
        self.acknowledged = number

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> Batch:
        """Return all new changes, or report them all as lost."""
        return self.log.since(self.acknowledged)


@attrs.define(eq=False, slots=False)
class ChangeLog(Subscriptions[Follower]):
    """Serves TRACK. ``listen`` says whether the store must call ``key_changed``."""

    cluster: ClusterView
    listen: Callable[[bool], None]
    _log: _Log = attrs.field(factory=_Log)
    _token_logs: dict[Grant, _Log] = attrs.field(factory=dict)
    _named_log: NamedLog | None = None
    _digest: int = 0
    _is_awaited: bool = False
    """A poll may be waiting for the next change."""

    def track(self, ticket: Ticket) -> None:
        """Open a subscription, which is idempotent. Raises ``InvalidRequest`` or ``Overloaded``."""
        number = ticket.message[SUBSCRIPTION_AT]
        if type(number) is not int or ticket.hops:
            raise InvalidRequest("track: expected a subscription id")
        if number not in self.subscriptions:
            self._open(
                number, Follower(log=self._log_for(ticket.message)), ticket.connection, FOLLOWERS_LIMIT, "changes"
            )
        self.turn.effects.send(ticket.connection, (SUBSCRIBED, ticket.message[RID_AT], number))

    def is_from_listener(self, message: Message) -> bool:
        """Return whether an unchecked request opens or polls the subscription of a Redis listener."""
        if message[0] == TRACK:
            return field_of(message, "names") is True
        number = field_of(message, "subscription") if message[0] == EVENTS else None
        follower = self.subscriptions.get(number) if type(number) is int else None
        return follower is not None and follower.log is self._named_log

    def key_changed(self, key: bytes, before: bytes | None = None, after: bytes | None = None) -> None:
        """Log a change of a local record."""
        if key[0] == 0:
            key = without_factor(key)
        digest = UNKNOWN if self._named_log is None else change_digest(state_of(before), state_of(after))
        self._append(key_code(key), key, digest=digest)

    def catalogue_changed(self, name: bytes, stamp: int, value: bytes) -> None:
        """Log an invalidation. Any other entry, such as a namespace's settings, may change what any read returns."""
        if self.subscriptions:
            try:
                kind, namespace, subject = parse_marker_name(name)
                digest = FLUSHED if kind == FLUSH else UNKNOWN
                self._append(epoch_code(kind, namespace, subject), namespace=namespace, digest=digest)
            except (InvalidRequest, ValueError):
                self._append(EVERYTHING)

    def flush(self) -> None:
        """Answer every waiting poll that has news."""
        for follower in self.subscriptions.values():
            if follower.poll is not None and follower.has_events:
                self._answer(follower)
            self._is_awaited |= follower.poll is not None

    def _log_for(self, message: Message) -> _Log | NamedLog:
        names = field_of(message, "names")
        if isinstance(names, Grant):  # the server replaces the field for a limited token
            return self._log_of(names)
        if names is True:
            return self._named_log or NamedLog()
        return self._log

    def _log_of(self, grant: Grant) -> _Log:
        if grant not in self._token_logs and len(self._token_logs) >= TOKEN_LOGS_LIMIT:
            raise Overloaded(f"{TOKEN_LOGS_LIMIT} limited tokens already have near caches on this node")
        return self._token_logs.get(grant) or _Log(grant)

    def _append(
        self, code: int, key: bytes | None = None, namespace: bytes | None = None, digest: int = UNKNOWN
    ) -> None:
        self._log.add(code)
        if self._named_log is not None:
            self._named_log.add(key if namespace is None else namespace.decode(), digest)
        for log in self._token_logs.values():
            if log.is_visible(key, namespace):
                log.add(code)
        if self._is_awaited:
            self._is_awaited = False
            self.turn.at_end(self.flush)

    def _before_poll(self, number: int, wait_ms: int) -> None:
        """Set an alarm for the poll's deadline. The node's housekeeping is too infrequent for heartbeats."""
        self._is_awaited = True
        self._set_alarm(self.turn.now_s + wait_ms / 1000)

    def _set_alarm(self, due_s: float) -> None:
        """Schedule a tick. The time is rounded up, so that many polls share one turn."""
        self.turn.call_at((math.floor(due_s * _ALARMS_PER_S) + 1) / _ALARMS_PER_S, self._alarm)

    def _alarm(self) -> None:
        self.tick()
        deadlines = [each.poll.deadline_s for each in self.subscriptions.values() if each.poll is not None]
        if deadlines:
            self._set_alarm(min(deadlines))

    def _batch(self, subscription: Follower) -> Batch:
        if self._digest != self.cluster.digest:  # this node may no longer get the writes of keys that it answered for
            self._digest = self.cluster.digest
            self._append(EVERYTHING)
        return subscription.batch()

    def _subscriptions_changed(self) -> None:
        self.listen(bool(self.subscriptions))
        logs = [each.log for each in self.subscriptions.values()]
        self._token_logs = {log.grant: log for log in logs if isinstance(log, _Log) and log.grant}
        self._named_log = next((log for log in logs if isinstance(log, NamedLog)), None)
        if not self.subscriptions:
            self._log.codes.clear()
