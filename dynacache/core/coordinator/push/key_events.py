"""Key events: subscriptions to the changes of the keys with a prefix, served by ``push.subscriptions``.

One node reports each change: the coordinator reports a set or delete, and the first complete owner reports an
expiry or eviction (``node.services.reporters``). Events are not replicated. Without subscribers they cost nothing.
"""

from collections.abc import Callable
from random import Random

import attrs

from dynacache.common.namespaces.names import check_prefix, without_factor
from dynacache.common.wire.fields import checked_bytes
from dynacache.common.wire.messages import KEY_LIMIT_BYTES, SUBSCRIBED
from dynacache.common.wire.requests import RID_AT, fields_of
from dynacache.core.coordinator.push.subscriptions import Queue, Subscriptions
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.errors import InvalidRequest
from dynacache.types import KeyChange

SUBSCRIPTIONS_LIMIT = 64
"""Subscriptions per node."""

QUEUE_LIMIT_COUNT = 8_192
"""Queued events per subscription."""

QUEUE_LIMIT_BYTES = 2 * 1024 * 1024
"""Queued bytes per subscription, counting keys and ``EVENT_BYTES`` per event."""

EVENT_BYTES = 128
"""The memory of an event without its key."""

INCIDENTAL = 128
"""Added to the change of a delete that only moves or replaces its key. It is no keyspace notification."""

_ALL_CHANGES = int(KeyChange.SET | KeyChange.DELETE | KeyChange.EXPIRE | KeyChange.EVICT)
_Event = tuple[int, bytes, int]
"""The kind of change, the key and the time in ms."""


@attrs.define(eq=False)
class Subscription(Queue[_Event]):
    """One subscription to the keys with a prefix."""

    prefix: bytes
    changes: int
    limit_count: int = attrs.field(default=QUEUE_LIMIT_COUNT, kw_only=True)
    limit_bytes: int = attrs.field(default=QUEUE_LIMIT_BYTES, kw_only=True)

    def covers(self, key: bytes) -> bool:
        """Return whether a key has the prefix. An empty prefix stands for the default namespace."""
        if self.prefix:
            return key.startswith(self.prefix)
        is_in_named_namespace = key[0] == 0 and key[1:2] > b"\0"
        return not is_in_named_namespace

    def _size_bytes(self, event: _Event) -> int:
        _, key, _ = event
        return len(key) + EVENT_BYTES

    def _fields(self, event: _Event) -> _Event:
        return event


@attrs.define(eq=False, slots=False)
class KeyEvents(Subscriptions[Subscription]):
    """The subscriptions of one node.

    ``allowed`` says whether a prefix's namespace has key events enabled. ``listen`` sets or clears the store's callback
    for expired and evicted keys.
    """

    random: Random
    allowed: Callable[[bytes], bool]
    listen: Callable[[Callable[[int, bytes, int], None] | None], None]
    queue_limit_count: int = QUEUE_LIMIT_COUNT
    reports: Callable[[int], bool] = attrs.field(init=False)
    """Returns whether this node reports the expiries and evictions of a partition."""
    on_event: Callable[[int, bytes], None] | None = None
    """Called with the change and the key of each event."""
    on_subscriptions: Callable[[bool], None] | None = None
    """Called with whether there are subscriptions, after one was opened or closed."""
    is_observed: bool = attrs.field(default=False, init=False)
    """Whether deletes must be reported. Sets need to be only while there are subscriptions."""
    _follower: Callable[[int, bytes], None] | None = attrs.field(default=None, init=False)

    def follow_removals(self, follower: Callable[[int, bytes], None] | None) -> None:
        """Set or clear a callback that gets the change and the key of each delete, expiry and eviction."""
        self._follower = follower
        self._observers_changed()

    def subscribe(self, ticket: Ticket) -> None:
        """Serve SUBSCRIBE, which is idempotent. Raises ``InvalidRequest`` or ``Overloaded``."""
        prefix, changes, number = fields_of(ticket.message, allows_more=True)
        if ticket.hops:
            raise InvalidRequest("subscribe: got a forwarded request, expected one from a client of this node")
        check_prefix(checked_bytes("subscribe: prefix", prefix, 0, KEY_LIMIT_BYTES))
        if type(changes) is not int or not 0 < changes <= _ALL_CHANGES:
            raise InvalidRequest(f"subscribe: changes: got {changes!r:.80}, expected 1 to {_ALL_CHANGES}")
        if number is None:
            number = self.random.getrandbits(62)
        elif type(number) is not int:
            raise InvalidRequest(f"subscribe: subscription: got {number!r:.80}, expected a number")
        self._require_allowed(prefix)
        if number not in self.subscriptions:
            subscription = Subscription(prefix, changes, limit_count=self.queue_limit_count)
            self._open(number, subscription, ticket.connection, SUBSCRIPTIONS_LIMIT, "key events")
        self.turn.effects.send(ticket.connection, (SUBSCRIBED, ticket.message[RID_AT], number))

    def emit(self, change: int, key: bytes) -> None:
        """Queue an event for every matching subscription."""
        is_incidental = change >= INCIDENTAL
        if is_incidental:
            change -= INCIDENTAL
        if self.on_event is not None:
            self.on_event(change, key)
        key = without_factor(key)
        if self._follower is not None and change != KeyChange.SET and not is_incidental:
            self._follower(change, key)
        for subscription in self.subscriptions.values():
            if subscription.changes & change and subscription.covers(key):
                subscription.add((change, key, self.turn.now_ms))
                self._wake(subscription)

    def gone(self, partition: int, key: bytes, change: int) -> None:
        """Report an expired or evicted key, unless another owner does."""
        if self.reports(partition):
            self.emit(change, key)

    def _before_poll(self, number: int, wait_ms: int) -> None:
        prefix = self.subscriptions[number].prefix
        if not self.allowed(prefix):
            self._close(number)
            self._require_allowed(prefix)

    def _observers_changed(self) -> None:
        """Listen to the store only while its events are wanted."""
        self.is_observed = bool(self.subscriptions) or self._follower is not None
        self.listen(self.gone if self.is_observed else None)

    def _subscriptions_changed(self) -> None:
        self._observers_changed()
        if self.on_subscriptions is not None:
            self.on_subscriptions(bool(self.subscriptions))

    def _require_allowed(self, prefix: bytes) -> None:
        if not self.allowed(prefix):
            raise InvalidRequest(
                "subscribe: key events are off for this namespace; enable its key_events setting or the node option"
                " observability.key_events"
            )
