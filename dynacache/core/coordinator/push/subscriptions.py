"""Long polling, the one push mechanism behind key events, pub/sub and near caches.

A subscription's events are numbered and stay available until a later ``EVENTS`` poll acknowledges them, so a broken
connection loses nothing and the subscriber sets the pace. Events that do not fit are dropped, oldest first, and the
next answer reports how many. Nothing is replicated: a subscriber polls every node.

A subscription is closed by ``UNSUBSCRIBE``, after ``IDLE_LIMIT_S`` without a poll, or when its client is
disconnected and a new subscriber needs the slot. Its number is random, and knowing it is the right to use it.
"""

from collections import deque
from typing import Any, Generic, NamedTuple, TypeVar

import attrs

from dynacache.common.wire.messages import DONE, HAPPENED
from dynacache.common.wire.requests import RID_AT, field_of, fields_of
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.errors import InvalidRequest, Overloaded

BATCH_LIMIT_COUNT = 1_024
"""Queued events in one answer."""

BATCH_LIMIT_BYTES = 256 * 1024
"""Bytes of events in one answer. A larger event is sent alone."""

WAIT_LIMIT_MS = 10_000
"""The longest time that a poll may wait for events."""

IDLE_LIMIT_S = 30.0
"""Seconds without a poll after which a subscription is closed."""

EventT = TypeVar("EventT")


class Batch(NamedTuple):
    """The answer to one poll."""

    last: int | None
    """The number of the last event; None if the subscription is closed."""
    lost: int
    """How many events were dropped before the first one."""
    fields: list[Any]
    """The fields of all events, in one flat list."""


class Poll(NamedTuple):
    """An ``EVENTS`` request that waits."""

    rid: int
    deadline_s: float


@attrs.define(eq=False, kw_only=True)
class Subscriber:
    """The state of one subscription."""

    connection: ConnectionId | None = None
    """The connection of the latest poll, None once it has closed."""
    polled_s: float = 0.0
    """The time of the latest poll."""
    poll: Poll | None = None

    @property
    def has_events(self) -> bool:
        """Whether something waits to be sent."""
        raise NotImplementedError

    def acknowledge(self, number: int) -> None:
        """Acknowledge the events up to a number. Raises ``InvalidRequest`` for one that was never sent."""
        raise NotImplementedError

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> Batch:
        """Return the oldest events that are not acknowledged."""
        raise NotImplementedError


@attrs.define(eq=False, kw_only=True)
class Queue(Subscriber, Generic[EventT]):
    """A subscriber with a bounded queue of its own. ``last`` is the number of the latest event."""

    limit_count: int
    limit_bytes: int
    last: int = 0
    size_bytes: int = 0
    _acknowledged: int = 0
    _queue: deque[EventT] = attrs.field(factory=deque)

    @property
    def has_events(self) -> bool:
        """Whether events are queued, or were lost."""
        return self.last > self._acknowledged

    def add(self, event: EventT) -> None:
        """Queue an event, dropping the oldest ones if necessary."""
        self.last += 1
        self._queue.append(event)
        self.size_bytes += self._size_bytes(event)
        self.trim(self.limit_bytes)

    def trim(self, limit_bytes: int) -> None:
        """Drop the oldest events until the others fit."""
        while len(self._queue) > self.limit_count or self.size_bytes > limit_bytes:
            self._drop_oldest()

    def acknowledge(self, number: int) -> None:
        """Drop the acknowledged events."""
        if not self._acknowledged <= number <= self.last:
            raise InvalidRequest(f"events: got the number {number}, expected {self._acknowledged} to {self.last}")
        self._acknowledged = number
        while self._queue and self.last - len(self._queue) < number:
            self._drop_oldest()

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> Batch:
        """Return the oldest events."""
        first = self.last - len(self._queue) + 1
        fields: list[Any] = []
        size_bytes = 0
        count = 0
        for event in self._queue:
            size_bytes += self._size_bytes(event)
            is_too_large = count and size_bytes > BATCH_LIMIT_BYTES
            if count >= limit_count or is_too_large:
                break
            fields += self._fields(event)
            count += 1
        return Batch(last=first + count - 1, lost=first - 1 - self._acknowledged, fields=fields)

    def _drop_oldest(self) -> EventT:
        event = self._queue.popleft()
        self.size_bytes -= self._size_bytes(event)
        return event

    def _size_bytes(self, event: EventT) -> int:
        raise NotImplementedError

    def _fields(self, event: EventT) -> tuple[Any, ...]:
        raise NotImplementedError


SubscriberT = TypeVar("SubscriberT", bound=Subscriber)


@attrs.define(eq=False, slots=False)
class Subscriptions(Generic[SubscriberT]):
    """One node's subscriptions of one kind. A subclass opens them and supplies their events."""

    turn: Turn
    batch_limit_count: int = attrs.field(default=BATCH_LIMIT_COUNT, kw_only=True)
    idle_limit_s: float = attrs.field(default=IDLE_LIMIT_S, kw_only=True)
    subscriptions: dict[int, SubscriberT] = attrs.field(factory=dict, init=False)
    _woken: dict[SubscriberT, None] = attrs.field(factory=dict, init=False)

    def __len__(self) -> int:
        return len(self.subscriptions)

    def unsubscribe(self, ticket: Ticket) -> None:
        """Serve UNSUBSCRIBE. Raises ``InvalidRequest``."""
        number = field_of(ticket.message, "subscription")
        if type(number) is not int or ticket.hops:
            raise InvalidRequest("unsubscribe: expected a subscription id")
        is_known = number in self.subscriptions
        if is_known:
            self._close(number)
        self.turn.effects.send(ticket.connection, (DONE, ticket.message[RID_AT], is_known))

    def poll(self, ticket: Ticket) -> None:
        """Serve EVENTS, at once if there are any. Raises ``InvalidRequest``."""
        number, acknowledged, wait_ms = fields_of(ticket.message, allows_more=True)
        if type(number) is not int or type(acknowledged) is not int or ticket.hops:
            raise InvalidRequest("events: expected a subscription id and an event number")
        if type(wait_ms) is not int or not 0 <= wait_ms <= WAIT_LIMIT_MS:
            raise InvalidRequest(f"events: wait_ms: got {wait_ms!r:.80}, expected 0 to {WAIT_LIMIT_MS}")
        subscription = self.subscriptions.get(number)
        if subscription is None:
            self.turn.effects.send(ticket.connection, (HAPPENED, ticket.message[RID_AT], None, 0, []))
            return
        self._before_poll(number, wait_ms)
        subscription.acknowledge(acknowledged)
        if subscription.poll is not None:
            self._answer(subscription)
        now_s = self.turn.now_s
        subscription.connection = ticket.connection
        subscription.polled_s = now_s
        subscription.poll = Poll(ticket.message[RID_AT], now_s + wait_ms / 1000)
        if subscription.has_events or not wait_ms:
            self._answer(subscription)

    def flush(self) -> None:
        """Answer the waiting polls that have new events."""
        woken = self._woken
        self._woken = {}
        for subscription in woken:
            if subscription.poll is not None:
                self._answer(subscription)

    def tick(self) -> None:
        """Answer the polls that have timed out, and close idle subscriptions."""
        now_s = self.turn.now_s
        for number, subscription in list(self.subscriptions.items()):
            if subscription.poll is not None and subscription.poll.deadline_s <= now_s:
                self._answer(subscription)
            elif subscription.poll is None and now_s - subscription.polled_s > self.idle_limit_s:
                self._close(number)

    def disconnected(self, connection: ConnectionId) -> None:
        """Detach the subscriptions of a closed connection. Their events stay."""
        for subscription in self.subscriptions.values():
            if subscription.connection == connection:
                subscription.connection = None
                subscription.poll = None

    def _open(self, number: int, subscription: SubscriberT, connection: ConnectionId, limit: int, what: str) -> None:
        """Add a subscription. At the limit, close the one that is disconnected longest, or raise ``Overloaded``."""
        if len(self.subscriptions) >= limit:
            disconnected = {
                each: subscriber.polled_s
                for each, subscriber in self.subscriptions.items()
                if subscriber.connection is None
            }
            if not disconnected:
                raise Overloaded(f"{limit} clients already subscribe to this node's {what}, which is the limit")
            self._close(min(disconnected, key=disconnected.__getitem__))
        subscription.connection = connection
        subscription.polled_s = self.turn.now_s
        self.subscriptions[number] = subscription
        self._subscriptions_changed()

    def _wake(self, subscription: SubscriberT) -> None:
        """Answer a waiting poll at the end of the turn, with all of the turn's events."""
        if subscription.poll is not None:
            self.turn.at_end(self.flush)
            self._woken[subscription] = None

    def _answer(self, subscription: SubscriberT) -> None:
        subscription.polled_s = self.turn.now_s
        try:
            self._reply(subscription, self._batch(subscription))
        except Exception as error:
            poll = subscription.poll
            subscription.poll = None
            self.turn.fail_after(error, subscription.connection or NO_CLIENT, poll.rid if poll else 0)

    def _batch(self, subscription: SubscriberT) -> Batch:
        return subscription.batch(self.batch_limit_count)

    def _reply(self, subscription: SubscriberT, batch: Batch) -> None:
        assert subscription.connection is not None
        assert subscription.poll is not None
        rid = subscription.poll.rid
        subscription.poll = None
        self.turn.effects.send(subscription.connection, (HAPPENED, rid, batch.last, batch.lost, batch.fields))

    def _close(self, number: int) -> None:
        subscription = self.subscriptions.pop(number)
        if subscription.poll is not None:
            self._reply(subscription, Batch(last=None, lost=0, fields=[]))
        self._subscriptions_changed()

    def _before_poll(self, number: int, wait_ms: int) -> None:
        """Called with each valid poll. May raise to refuse it."""

    def _subscriptions_changed(self) -> None:
        """Called when a subscription was opened or closed."""
