"""Key event subscriptions, served by long polling.

A subscription names a key prefix and kinds of change. Its events are numbered and stay queued until a later
``EVENTS`` poll acknowledges them, so a broken connection loses nothing and the subscriber sets the pace. A full
queue drops its oldest events, and the subscriber is told how many it lost.

One node reports each change: the coordinator reports a set or delete, and the first reachable owner reports an
expiry or eviction if its replica is complete. Events are not replicated. Without subscribers they cost nothing.

A subscription is closed by ``UNSUBSCRIBE``, after ``IDLE_LIMIT_S`` without a poll, or when its client is
disconnected and a new subscriber needs the slot.
"""

from collections import deque
from collections.abc import Callable
from random import Random

import attrs

from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.ports import StorePort
from dynacache.coordinator.turn import Turn
from dynacache.errors import InvalidRequest, Overloaded
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import check_prefix, without_factor
from dynacache.types import KeyChange
from dynacache.wire.messages import DONE, HAPPENED, KEY_LIMIT_BYTES, SUBSCRIBED

__all__ = [
    "BATCH_LIMIT_BYTES",
    "BATCH_LIMIT_COUNT",
    "EVENT_BYTES",
    "IDLE_LIMIT_S",
    "QUEUE_LIMIT_BYTES",
    "QUEUE_LIMIT_COUNT",
    "SUBSCRIPTIONS_LIMIT",
    "WAIT_LIMIT_MS",
    "KeyEvents",
    "Subscription",
]

SUBSCRIPTIONS_LIMIT = 64
"""Subscriptions per node."""

QUEUE_LIMIT_COUNT = 8_192
"""Queued events per subscription."""

QUEUE_LIMIT_BYTES = 2 * 1024 * 1024
"""Queued bytes per subscription, counting keys and ``EVENT_BYTES`` per event."""

EVENT_BYTES = 128
"""The memory of an event without its key."""

BATCH_LIMIT_COUNT = 1_024
"""Events in one answer."""

BATCH_LIMIT_BYTES = 256 * 1024
"""Bytes of keys in one answer. A longer key is sent alone."""

WAIT_LIMIT_MS = 10_000
"""Longest that a poll may wait for something to happen."""

IDLE_LIMIT_S = 30.0
"""Seconds without a poll after which a subscription ends."""

_ALL = int(KeyChange.SET | KeyChange.DELETE | KeyChange.EXPIRE | KeyChange.EVICT)
_Event = tuple[int, bytes, int]


@attrs.define(eq=False)
class Subscription:
    """One subscriber's queue. ``last`` is the number of the latest event."""

    prefix: bytes
    changes: int
    connection: ConnectionId | None = None
    """The connection of the latest poll, None once it has closed."""
    asked_s: float = 0.0
    """The time of the latest poll."""
    last: int = 0
    poll: tuple[int, float] | None = None
    """The request id and deadline of the waiting poll."""
    limit_count: int = QUEUE_LIMIT_COUNT
    _taken: int = 0
    """The number of the last acknowledged event."""
    _queue: deque[_Event] = attrs.field(factory=deque)
    _queue_bytes: int = 0

    @property
    def has_news(self) -> bool:
        """Whether something waits to be sent."""
        return bool(self._queue)

    def add(self, event: _Event) -> None:
        """Queue an event, dropping the oldest ones if necessary."""
        self.last += 1
        queue = self._queue
        queue.append(event)
        self._queue_bytes += len(event[1]) + EVENT_BYTES
        while len(queue) > self.limit_count or self._queue_bytes > QUEUE_LIMIT_BYTES:
            self._drop_oldest()

    def took(self, number: int) -> None:
        """Drop the acknowledged events. Raises ``InvalidRequest`` for a number that was never sent."""
        if not self._taken <= number <= self.last:
            raise InvalidRequest(f"events: got the number {number}, expected {self._taken} to {self.last}")
        self._taken = number
        while self._queue and self.last - len(self._queue) < number:
            self._drop_oldest()

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> tuple[int, int, list[int | bytes]]:
        """Return the last event's number, how many events were lost before the first, and the flattened events."""
        first = self.last - len(self._queue) + 1
        told: list[int | bytes] = []
        size_bytes = count = 0
        for event in self._queue:
            size_bytes += len(event[1])
            if count >= limit_count or (count and size_bytes > BATCH_LIMIT_BYTES):
                break
            told += event
            count += 1
        return first + count - 1, first - 1 - self._taken, told

    def _drop_oldest(self) -> None:
        self._queue_bytes -= len(self._queue.popleft()[1]) + EVENT_BYTES


@attrs.define(eq=False, slots=False)
class KeyEvents:
    """The subscriptions of one node.

    ``allowed`` says whether a prefix's namespace has key events enabled. ``listen`` sets or clears the store's callback
    for expired and evicted keys.
    """

    turn: Turn
    cluster: ClusterView
    store: StorePort
    random: Random
    allowed: Callable[[bytes], bool]
    listen: Callable[[Callable[[int, bytes, int], None] | None], None]
    queue_limit_count: int = QUEUE_LIMIT_COUNT
    batch_limit_count: int = BATCH_LIMIT_COUNT
    idle_limit_s: float = IDLE_LIMIT_S
    subscriptions: dict[int, Subscription] = attrs.field(factory=dict)
    _news: dict[int, Subscription] = attrs.field(factory=dict)

    def __len__(self) -> int:
        return len(self.subscriptions)

    def subscribe(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Serve SUBSCRIBE, which is idempotent. Raises ``InvalidRequest`` or ``Overloaded``."""
        prefix = message[2] if len(message) > 2 else None
        changes = message[3] if len(message) > 3 else _ALL
        number = message[4] if len(message) > 4 else None
        if type(prefix) is not bytes or len(prefix) > KEY_LIMIT_BYTES or hops:
            raise InvalidRequest(f"subscribe: prefix: got {prefix!r:.80}, expected at most {KEY_LIMIT_BYTES} bytes")
        check_prefix(prefix)
        if type(changes) is not int or not 0 < changes <= _ALL:
            raise InvalidRequest(f"subscribe: changes: got {changes!r:.80}, expected 1 to {_ALL}")
        if number is None:
            number = self.random.getrandbits(62)
        elif type(number) is not int:
            raise InvalidRequest(f"subscribe: subscription: got {number!r:.80}, expected a number")
        self._require_allowed(prefix)
        if number not in self.subscriptions:
            self._make_room()
            self.subscriptions[number] = Subscription(
                prefix, changes, connection, self.turn.now_s, limit_count=self.queue_limit_count
            )
            self._follow()
        self.turn.effects.send(connection, (SUBSCRIBED, message[1], number))

    def unsubscribe(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Serve UNSUBSCRIBE. Raises ``InvalidRequest``."""
        number = message[2]
        if type(number) is not int or hops:
            raise InvalidRequest("unsubscribe: expected a subscription id")
        is_known = number in self.subscriptions
        if is_known:
            self._end(number)
        self.turn.effects.send(connection, (DONE, message[1], is_known))

    def poll(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Serve EVENTS, at once if any are queued. Raises ``InvalidRequest``."""
        number, taken = message[2], message[3]
        wait_ms = message[4] if len(message) > 4 else 0
        if type(number) is not int or type(taken) is not int or hops:
            raise InvalidRequest("events: expected a subscription id and an event number")
        if type(wait_ms) is not int or not 0 <= wait_ms <= WAIT_LIMIT_MS:
            raise InvalidRequest(f"events: wait_ms: got {wait_ms!r:.80}, expected 0 to {WAIT_LIMIT_MS}")
        subscription = self.subscriptions.get(number)
        if subscription is None:
            self.turn.effects.send(connection, (HAPPENED, message[1], None, 0, []))
            return
        if not self.allowed(subscription.prefix):
            self._end(number)
            self._require_allowed(subscription.prefix)
        subscription.took(taken)
        if subscription.poll is not None:
            self._answer(subscription)
        now_s = self.turn.now_s
        subscription.connection, subscription.asked_s = connection, now_s
        subscription.poll = message[1], now_s + wait_ms / 1000
        if subscription.has_news or not wait_ms:
            self._answer(subscription)

    def happened(self, change: int, key: bytes) -> None:
        """Queue an event for every matching subscription."""
        key = without_factor(key)
        for number, subscription in self.subscriptions.items():
            prefix = subscription.prefix
            # Without a prefix it is the default namespace that is meant, and keys of others begin with a zero byte.
            if subscription.changes & change and (key.startswith(prefix) if prefix else key[0] or not key[1:2] > b"\0"):
                subscription.add((change, key, self.turn.now_ms))
                self._news[number] = subscription

    def gone(self, partition: int, key: bytes, change: int) -> None:
        """Report an expired or evicted key if this node is its first reachable owner."""
        store, links, own = self.store, self.cluster.links, self.cluster.node_id
        if partition in store.warming or partition in store.stale:
            return
        for owner in self.cluster.routes.placement.owners(partition):
            if owner == own:
                self.happened(change, key)
            elif not links.usable(owner):
                continue
            return

    def flush(self) -> None:
        """Answer the waiting polls that have new events."""
        if self._news:
            news, self._news = self._news, {}
            for subscription in news.values():
                if subscription.poll is not None:
                    self._answer(subscription)

    def tick(self) -> None:
        """Answer the polls that have timed out, and close idle subscriptions."""
        now_s = self.turn.now_s
        for number, subscription in list(self.subscriptions.items()):
            if subscription.poll is not None and subscription.poll[1] <= now_s:
                self._answer(subscription)
            elif subscription.poll is None and now_s - subscription.asked_s > self.idle_limit_s:
                self._end(number)

    def disconnected(self, connection: ConnectionId) -> None:
        """Detach the subscriptions of a closed connection. Their queues stay."""
        for subscription in self.subscriptions.values():
            if subscription.connection == connection:
                subscription.connection = subscription.poll = None

    def _answer(self, subscription: Subscription) -> None:
        subscription.asked_s = self.turn.now_s
        self._reply(subscription, *subscription.batch(self.batch_limit_count))

    def _reply(self, subscription: Subscription, last: int | None, lost: int, told: list[int | bytes]) -> None:
        assert subscription.connection is not None
        assert subscription.poll is not None
        rid, subscription.poll = subscription.poll[0], None
        self.turn.effects.send(subscription.connection, (HAPPENED, rid, last, lost, told))

    def _make_room(self) -> None:
        """If all slots are taken, close the subscription that has been disconnected longest, or raise
        ``Overloaded``.
        """
        if len(self.subscriptions) < SUBSCRIPTIONS_LIMIT:
            return
        away = {number: one.asked_s for number, one in self.subscriptions.items() if one.connection is None}
        if not away:
            raise Overloaded(
                f"{SUBSCRIPTIONS_LIMIT} clients already subscribe to this node's key events, which is the limit"
            )
        self._end(min(away, key=away.__getitem__))

    def _end(self, number: int) -> None:
        subscription = self.subscriptions.pop(number)
        self._news.pop(number, None)
        if subscription.poll is not None:
            self._reply(subscription, None, 0, [])
        self._follow()

    def _follow(self) -> None:
        """Listen to the store only while there are subscriptions."""
        self.listen(self.gone if self.subscriptions else None)

    def _require_allowed(self, prefix: bytes) -> None:
        if not self.allowed(prefix):
            raise InvalidRequest(
                "subscribe: key events are off for this namespace; enable its key_events setting or the node option"
                " observability.key_events"
            )
