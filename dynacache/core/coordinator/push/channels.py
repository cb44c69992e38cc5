"""Pub/sub: the subscriptions to channels at one node.

Subscribers listen at every node, so a message is published at just one, and nodes exchange nothing. That node knows
all receivers. A message is stored once however many queues hold it.

Memory is bounded twice. The largest message is as large as a value, and one queue holds ``_QUEUE_SHARE`` times that.
Together, messages, queues and the names of channels take at most ``_TOTAL_SHARE`` times that; beyond it the longest
queues lose their oldest messages.

A node that has just started also keeps its messages for subscribers that are late (``first_messages``). It waits for
them as long as for any absent subscriber.
"""

from collections import deque
from collections.abc import Callable, Collection, Container, Generator
from itertools import chain
from typing import Any, NamedTuple

import attrs

from dynacache.common.namespaces.names import namespace_of, prefix, qualify, split
from dynacache.common.wire.channel_names import is_sharded
from dynacache.common.wire.fields import checked_bytes
from dynacache.common.wire.limits import key_too_long, too_large
from dynacache.common.wire.messages import (
    DONE,
    KEY_LIMIT_BYTES,
    NUMBER,
    PAYLOAD_FLAGS,
    PAYLOAD_RAW,
    SUBSCRIBED,
    USER_KEY_LIMIT_BYTES,
)
from dynacache.common.wire.patterns import compile_pattern, match_cost
from dynacache.common.wire.replies import Subscribed
from dynacache.common.wire.requests import RID_AT, fields_of
from dynacache.common.wire.rows import build
from dynacache.core.coordinator.push.first_messages import FirstMessages, Name, Pattern
from dynacache.core.coordinator.push.subscriptions import BATCH_LIMIT_COUNT, Batch, Queue, Subscriptions
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.errors import InvalidRequest, Overloaded

LISTENERS_LIMIT = 4_096
"""Subscriptions to channels per node."""

CHANNELS_LIMIT = 131_072
"""Channels of one subscription. Celery has one for each pending result."""

PATTERNS_LIMIT = 1_024
"""Different patterns per node. Each message is matched against those of its namespace."""

TURN_LIMIT_BYTES = 1024 * 1024
"""Once a turn's replies are this large, further subscribers get an empty answer and poll again."""

_QUEUE_SHARE = 2
"""A message stays in its queue until it is acknowledged, and the next one must fit meanwhile."""
_TOTAL_SHARE = 4
_NAMES_SHARE = 3
"""The part of ``_TOTAL_SHARE`` that the names of channels may take."""
_MESSAGE_BYTES = 256
"""The memory of a message without its channel and payload."""
_ENVELOPE_BYTES = KEY_LIMIT_BYTES + _MESSAGE_BYTES
"""The most memory that a message takes beside its payload."""
_SLOT_BYTES = 64
"""What each queue is charged for holding a message."""
_NAME_BYTES = 300
"""The memory of one channel or pattern of a subscription, without its name."""
_PAUSE_S = 0.001
_SLICE_COUNT = 4_096
"""The first messages that one turn queues for a late subscriber."""
_NEW_PATTERNS_LIMIT_BYTES = 8 * 1024
"""Bytes of the patterns that one request may make the node compile."""

_Names = dict[Name, None]
"""An ordered set of names."""
_Group = dict[bytes, tuple["Listener", ...]]
"""The subscriptions that have each name. Most names have one, for which a tuple is a fifth of a dictionary."""
_Index = dict[tuple[str, bool], _Group]
"""The names by namespace, and by whether they are those of shard channels. No group is empty."""


class _Topics(NamedTuple):
    """The names to add to a subscription, or to remove from it."""

    channels: _Names
    patterns: _Names

    def size_bytes(self) -> int:
        return _names_bytes(*self.channels, *self.patterns)


_NO_TOPICS = _Topics({}, {})


@attrs.define(eq=False)
class _Usage:
    messages_bytes: int = 0
    names_bytes: int = 0
    dropped: int = 0


@attrs.define(eq=False)
class _Published:
    """A message, shared by the queues that hold it."""

    fields: tuple[Any, ...]
    """None, and its channel, payload flags and payload."""
    size_bytes: int
    queue_count: int = 0


_Search = Generator[None, None, tuple[int, list[_Published]]]
"""Finds the messages that a late subscriber has missed: how many were dropped, and the others."""


@attrs.define(eq=False, kw_only=True)
class Listener(Queue[_Published]):
    """One subscription to channels and patterns."""

    usage: _Usage
    channels: _Names = attrs.field(factory=dict)
    patterns: _Names = attrs.field(factory=dict)
    is_notified: bool = False
    """It also receives keyspace notifications, which can name any key."""
    has_gap: bool = False
    """It was opened late, and this node could not give it the messages that it had missed."""
    catching_up: Generator[None, None, None] | None = None
    """Queues the messages that it has missed. Newer ones wait until that has ended."""

    @property
    def has_events(self) -> bool:
        """Whether messages can be sent, or were lost."""
        return self.catching_up is None and self.last > self._acknowledged

    def batch(self, limit_count: int = BATCH_LIMIT_COUNT) -> Batch:
        """Return the oldest messages, or none while older ones may still be found."""
        if self.catching_up is not None:
            return Batch(last=self._acknowledged, lost=0, fields=[])
        return super().batch(limit_count)

    def trim(self, limit_bytes: int) -> None:
        """Drop the oldest messages until the others fit, and count them."""
        while self.size_bytes > limit_bytes:
            self._drop_oldest()
            self.usage.dropped += 1

    def add(self, event: _Published) -> None:
        """Queue a message, and count its memory unless another queue holds it."""
        self._hold(event)
        super().add(event)

    def add_older(self, event: _Published) -> None:
        """Queue a message before all others, while none has been sent."""
        self._hold(event)
        self.last += 1
        self._queue.appendleft(event)
        self.size_bytes += event.size_bytes
        self.trim(self.limit_bytes)

    def _hold(self, event: _Published) -> None:
        self.usage.messages_bytes += _SLOT_BYTES if event.queue_count else _SLOT_BYTES + event.size_bytes
        event.queue_count += 1

    def _drop_oldest(self) -> _Published:
        event = super()._drop_oldest()
        event.queue_count -= 1
        self.usage.messages_bytes -= _SLOT_BYTES
        if not event.queue_count:
            self.usage.messages_bytes -= event.size_bytes
        return event

    def _size_bytes(self, event: _Published) -> int:
        return event.size_bytes

    def _fields(self, event: _Published) -> tuple[Any, ...]:
        return event.fields


@attrs.define(eq=False, slots=False)
class Channels(Subscriptions[Listener]):
    """Serves PUBLISH and LISTEN."""

    published: int = 0
    """Messages that were published here."""
    _usage: _Usage = attrs.field(factory=_Usage)
    _by_channel: _Index = attrs.field(factory=dict)
    _by_pattern: _Index = attrs.field(factory=dict)
    _matchers: dict[Name, Callable[[bytes], object]] = attrs.field(factory=dict)
    _first: FirstMessages[_Published] | None = attrs.field(init=False)
    """None once no subscriber is expected any more."""
    _late: deque[Listener] = attrs.field(factory=deque)
    """The subscriptions that are catching up. They take turns."""

    def __attrs_post_init__(self) -> None:
        self._first = FirstMessages(lambda: self._largest_message_bytes)

    @property
    def used_bytes(self) -> int:
        """The memory of all subscriptions."""
        return self._usage.messages_bytes + self._usage.names_bytes

    @property
    def limit_bytes(self) -> int:
        """The most that ``used_bytes`` may be."""
        return _TOTAL_SHARE * self._largest_message_bytes

    @property
    def _largest_message_bytes(self) -> int:
        return self.turn.value_limit_bytes + _ENVELOPE_BYTES

    @property
    def dropped(self) -> int:
        """Messages that were dropped from full queues."""
        return self._usage.dropped

    def publish(self, ticket: Ticket) -> None:
        """Queue a message for its subscribers, and answer how many are connected. Raises ``InvalidRequest``."""
        fields = fields_of(ticket.message, allows_more=True)
        channel, flags, payload, _ = fields
        receivers = self._checked_receivers(fields, ticket.hops)
        self.published += 1
        event = _published(channel, flags, payload)
        self._enqueue(receivers, event)
        if self._first is not None:
            self._first.add(split(channel), event, event.size_bytes, self.turn.now_s)
        self.turn.effects.send(ticket.connection, _count_reply(ticket.message, receivers))

    def notify(self, namespace: str, channel: bytes, payload: bytes) -> None:
        """Queue a keyspace notification for the subscribers that take them."""
        if not is_sharded(channel):  # a key may end as the name of a shard channel does
            receivers = [each for each in self._receivers(namespace, channel) if each.is_notified]
            if receivers:
                self._enqueue(receivers, _published(qualify(namespace, channel), PAYLOAD_RAW, payload))

    def _enqueue(self, receivers: Collection[Listener], event: _Published) -> None:
        for listener in receivers:
            listener.add(event)
            self._wake(listener)
        if receivers:
            self._enforce_memory_limit()

    def tick(self) -> None:
        """Also discard the first messages when their time is over. It begins when the node can take any."""
        super().tick()
        first = self._first
        state = self.turn.state
        if first is not None and (state.serves or state.is_drained):
            first.until_s = min(first.until_s, self.turn.now_s + self.idle_limit_s)
            if self.turn.now_s > first.until_s:
                self._first = None

    def audience(self, message: Message) -> Message:
        """Return what ``publish`` would answer, or raise as it would."""
        return _count_reply(message, self._checked_receivers(fields_of(message, allows_more=True), hops=0))

    def _checked_receivers(self, fields: list[Any], hops: int) -> Collection[Listener]:
        """Validate the fields of a PUBLISH, and return the subscriptions that it matches."""
        channel, flags, payload, _ = fields
        has_valid_types = type(channel) is bytes and type(payload) is bytes and type(flags) is int
        is_valid = has_valid_types and not flags & ~PAYLOAD_FLAGS
        if not is_valid or hops:
            raise InvalidRequest("publish: expected a channel, payload flags and a payload")
        namespace, name = split(channel)
        if len(name) > USER_KEY_LIMIT_BYTES:
            raise key_too_long(channel)
        if len(payload) > self.turn.value_limit_bytes:
            raise too_large("the message", len(payload), self.turn.value_limit_bytes, channel)
        return self._receivers(namespace, checked_bytes("channel", name, 1, USER_KEY_LIMIT_BYTES))

    def listen(self, ticket: Ticket) -> None:
        """Open a subscription, or change its channels and patterns. Raises ``InvalidRequest`` or ``Overloaded``."""
        message = ticket.message
        fields = fields_of(message, allows_more=True)
        number, head, channels, patterns, only_changes, notifications, removed_channels, subscriber, ages_ms = fields
        is_valid = type(number) is int and type(head) is bytes and len(head) != 1
        if not is_valid or ticket.hops:
            raise InvalidRequest("listen: expected a subscription id and a namespace prefix")
        namespace = namespace_of(head) if head else ""
        if head != prefix(namespace):
            raise InvalidRequest(f"listen: got {head!r:.80}, expected a namespace prefix")
        named = _Topics(_names("channel", namespace, channels), _names("pattern", namespace, patterns))
        _check_arrival(subscriber, ages_ms, len(channels) + len(patterns))
        listener = self.subscriptions.get(number)
        if listener is None and only_changes:
            self.turn.effects.send(ticket.connection, (DONE, message[RID_AT], False))
            return
        removed = _NO_TOPICS
        if listener is not None:
            if removed_channels is None:
                gone = _without(listener.channels, named.channels)
            else:
                unwanted = _without(_names("channel", namespace, removed_channels), named.channels)
                gone = {name: None for name in unwanted if name in listener.channels}
            removed = _Topics(gone, _without(listener.patterns, named.patterns))
        self._change(number, ticket.connection, added=named, removed=removed)
        self.subscriptions[number].is_notified |= notifications is True
        is_late = listener is None and ages_ms is not None
        listener = self.subscriptions[number]
        first = self._first
        if first is not None and subscriber is not None and subscriber not in first.subscribers:
            first.subscribers.add(subscriber)
            if is_late:
                listener.has_gap = not first.has_all_channels
                self._start_catching_up(listener, self._missed(first, namespace, channels, patterns, ages_ms))
        elif is_late:
            listener.has_gap = True
        reply: Message = (DONE, message[RID_AT], True) if only_changes else (SUBSCRIBED, message[RID_AT], number)
        if listener.has_gap and not only_changes:
            reply = build(Subscribed, message[RID_AT], number, has_gap=True)
        self.turn.effects.send(ticket.connection, reply)

    def _missed(
        self,
        first: FirstMessages[_Published],
        namespace: str,
        channels: list[bytes],
        patterns: list[bytes],
        ages_ms: list[int],
    ) -> _Search:
        """Return what `FirstMessages.missed` does, for the checked fields of a LISTEN that has been applied."""
        times = [self.turn.now_s - age_ms / 1000 for age_ms in ages_ms]
        channel_times = {(namespace, name): since_s for name, since_s in zip(channels, times, strict=False)}
        pattern_times = dict(zip(patterns, times[len(channels) :], strict=True))
        compiled = [
            Pattern(namespace, self._matchers[namespace, name], match_cost(name), since_s)
            for name, since_s in pattern_times.items()
        ]
        return first.missed(channel_times, compiled)

    def _start_catching_up(self, listener: Listener, search: _Search) -> None:
        listener.catching_up = self._catch_up(listener, search)
        self._late.append(listener)
        if len(self._late) == 1:
            self._serve_late()

    def _serve_late(self) -> None:
        """Run one slice of one late subscription, and leave the next to a later turn."""
        listener = self._late.popleft()
        if listener.catching_up is not None:
            next(listener.catching_up, None)
        if listener.catching_up is not None:
            self._late.append(listener)
        if self._late:
            self.turn.call_at(self.turn.now_s + _PAUSE_S, self._serve_late)

    def _catch_up(self, listener: Listener, search: _Search) -> Generator[None, None, None]:
        """Put the missed messages before those that a new subscription gets meanwhile. Yields after each slice."""
        lost_count, events = yield from search
        listener.last += lost_count
        for count, event in enumerate(reversed(events), 1):
            listener.add_older(event)
            if count % _SLICE_COUNT == 0:
                self._enforce_memory_limit()
                yield
        self._enforce_memory_limit()
        listener.catching_up = None
        self._wake(listener)

    def amend(
        self, number: int, connection: ConnectionId, namespace: str, channels: object, patterns: object, is_adding: bool
    ) -> None:
        """Add or remove some names at once, for a Redis client of this process. Raises as `listen`."""
        topics = _Topics(_names("channel", namespace, channels), _names("pattern", namespace, patterns))
        if is_adding:
            self._change(number, connection, added=topics, removed=_NO_TOPICS)
            self.subscriptions[number].is_notified = True
        elif number in self.subscriptions:
            self._change(number, connection, added=_NO_TOPICS, removed=topics)

    def clear(self, number: int) -> None:
        """Remove all names of a subscription, if it exists."""
        listener = self.subscriptions.get(number)
        if listener is not None:
            topics = _Topics(dict(listener.channels), dict(listener.patterns))
            self._register(listener, added=_NO_TOPICS, removed=topics)

    def subscribers(self, namespace: str, channel: bytes) -> int:
        """Return how many connected subscribers name a channel."""
        return sum(each.connection is not None for each in _listeners(self._by_channel, namespace, channel))

    def subscribed(self, namespace: str, are_patterns: bool, is_shard: bool = False) -> list[bytes]:
        """Return the channels, shard channels or patterns of a namespace that have a connected subscriber."""
        groups = self._groups(namespace, are_patterns, is_shard)
        unheard = self._unheard(groups, are_patterns)
        return [name for group in groups for name in group if name not in unheard]

    def subscribed_count(self, namespace: str, are_patterns: bool) -> int:
        """Return the length of ``subscribed``, without listing the names."""
        groups = self._groups(namespace, are_patterns, is_shard=False)
        return sum(map(len, groups)) - len(self._unheard(groups, are_patterns))

    def _groups(self, namespace: str, are_patterns: bool, is_shard: bool) -> list[_Group]:
        if are_patterns:  # a pattern may end as the name of a shard channel does
            return [self._by_pattern.get((namespace, looks_sharded), {}) for looks_sharded in (False, True)]
        return [self._by_channel.get((namespace, is_shard), {})]

    def _unheard(self, groups: list[_Group], are_patterns: bool) -> set[bytes]:
        """Return the names in some groups whose subscribers are all disconnected."""
        absent = [each for each in self.subscriptions.values() if each.connection is None]
        names = {name for each in absent for _, name in (each.patterns if are_patterns else each.channels)}
        return {
            name
            for group in groups
            for name in names
            if name in group and all(each.connection is None for each in group[name])
        }

    def _receivers(self, namespace: str, name: bytes) -> Collection[Listener]:
        receivers = _listeners(self._by_channel, namespace, name)
        matched = [each for each, matches in self._matchers.items() if each[0] == namespace and matches(name)]
        if matched and not is_sharded(name):
            return dict.fromkeys(chain(receivers, *(_listeners(self._by_pattern, *pattern) for pattern in matched)))
        return receivers

    def _change(self, number: int, connection: ConnectionId, added: _Topics, removed: _Topics) -> None:
        """Change a subscription's channels and patterns, and open it if necessary. A refusal changes nothing."""
        listener = self.subscriptions.get(number)
        is_new = listener is None
        if listener is None:
            limit_bytes = _QUEUE_SHARE * self._largest_message_bytes
            listener = Listener(limit_count=limit_bytes, limit_bytes=limit_bytes, usage=self._usage)
        added = _Topics(_without(added.channels, listener.channels), _without(added.patterns, listener.patterns))
        self._require_room(listener, added, removed)
        if is_new:
            self._open(number, listener, connection, LISTENERS_LIMIT, "channels")
        self._register(listener, added, removed)
        self._enforce_memory_limit()

    def _require_room(self, listener: Listener, added: _Topics, removed: _Topics) -> None:
        if len(listener.channels) + len(added.channels) - len(removed.channels) > CHANNELS_LIMIT:
            raise InvalidRequest(f"a subscription can have {CHANNELS_LIMIT} channels")
        new = _without(added.patterns, self._matchers)
        if sum(len(pattern) for _, pattern in new) > _NEW_PATTERNS_LIMIT_BYTES:
            raise InvalidRequest(f"patterns: expected at most {_NEW_PATTERNS_LIMIT_BYTES} bytes of them together")
        if len(self._matchers) + len(new) > PATTERNS_LIMIT:
            raise Overloaded(f"this node's subscribers would have more than {PATTERNS_LIMIT} different patterns")
        growth_bytes = added.size_bytes() - removed.size_bytes()
        if growth_bytes > 0 and self._usage.names_bytes + growth_bytes > _NAMES_SHARE * self.turn.value_limit_bytes:
            raise Overloaded("this node has no memory for more subscribed channels; use patterns, or raise --memory")

    def _register(self, listener: Listener, added: _Topics, removed: _Topics) -> None:
        self._usage.names_bytes += _reindex(
            self._by_channel, listener, listener.channels, added.channels, removed.channels
        )
        self._usage.names_bytes += _reindex(
            self._by_pattern, listener, listener.patterns, added.patterns, removed.patterns
        )
        for each in removed.patterns | added.patterns:
            if not _listeners(self._by_pattern, *each):
                self._matchers.pop(each, None)
            elif each not in self._matchers:
                _, pattern = each
                self._matchers[each] = compile_pattern(pattern)

    def _enforce_memory_limit(self) -> None:
        """Shorten the longest queues until all fit."""
        while self.used_bytes > self.limit_bytes:
            listeners = self.subscriptions.values()
            limit_bytes = max(listener.size_bytes for listener in listeners) * 15 // 16
            for listener in listeners:
                listener.trim(limit_bytes)

    def _batch(self, subscription: Listener) -> Batch:
        if self.turn.reply_bytes > TURN_LIMIT_BYTES:
            return subscription.batch(limit_count=0)
        batch = super()._batch(subscription)
        channels = batch.fields[1::4]
        payloads = batch.fields[3::4]
        self.turn.reply_bytes += sum(map(len, channels)) + sum(map(len, payloads))
        return batch

    def _close(self, number: int) -> None:
        listener = self.subscriptions[number]
        listener.catching_up = None
        listener.acknowledge(listener.last)
        self.clear(number)
        super()._close(number)


def _published(channel: bytes, flags: int, payload: bytes) -> _Published:
    return _Published((None, channel, flags, payload), len(channel) + len(payload) + _MESSAGE_BYTES)


def _check_arrival(subscriber: object, ages_ms: object, name_count: int) -> None:
    if subscriber is not None and type(subscriber) is not int:
        raise InvalidRequest(f"listen: subscriber: got {subscriber!r:.80}, expected a number")
    if ages_ms is None:
        return
    ages = ages_ms if isinstance(ages_ms, list | tuple) else [None]
    if len(ages) != name_count or not all(type(age_ms) is int and age_ms >= 0 for age_ms in ages):
        raise InvalidRequest(f"listen: ages_ms: got {ages_ms!r:.80}, expected milliseconds for {name_count} names")


def _count_reply(message: Message, receivers: Collection[Listener]) -> Message:
    return NUMBER, message[RID_AT], sum(listener.connection is not None for listener in receivers)


def _names(what: str, namespace: str, given: object) -> _Names:
    if not isinstance(given, list | tuple) or len(given) > CHANNELS_LIMIT:
        raise InvalidRequest(f"listen: expected a list of at most {CHANNELS_LIMIT} {what}s")
    return {(namespace, checked_bytes(what, name, 1, USER_KEY_LIMIT_BYTES)): None for name in given}


def _without(names: _Names, others: Container[Name]) -> _Names:
    return {name: None for name in names if name not in others}


def _names_bytes(*names: Name) -> int:
    return sum(len(name) + _NAME_BYTES for _, name in names)


def _listeners(index: _Index, namespace: str, name: bytes) -> tuple[Listener, ...]:
    group = index.get((namespace, is_sharded(name)))
    return () if group is None else group.get(name, ())


def _set_listeners(index: _Index, namespace: str, name: bytes, listeners: tuple[Listener, ...]) -> None:
    kind = (namespace, is_sharded(name))
    if listeners:
        index.setdefault(kind, {})[name] = listeners
    elif len(index[kind]) > 1:
        del index[kind][name]
    else:
        del index[kind]


def _reindex(index: _Index, listener: Listener, current: _Names, added: _Names, removed: _Names) -> int:
    """Change a listener's names and their index. Return by how many bytes they grew."""
    gone = [name for name in removed if name in current]
    for name in gone:
        del current[name]
        listeners = _listeners(index, *name)
        at = listeners.index(listener)
        _set_listeners(index, *name, listeners[:at] + listeners[at + 1 :])
    for name in added:
        current[name] = None
        _set_listeners(index, *name, (*_listeners(index, *name), listener))
    return _names_bytes(*added) - _names_bytes(*gone)
