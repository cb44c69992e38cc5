"""Pub/sub: the subscriptions to channels at one node.

Subscribers listen at every node, so a message is published at just one, and nodes exchange nothing. That node knows
all receivers. A message is stored once however many queues hold it.

Memory is bounded twice. One queue holds as much as the largest value. Together, messages, queues and the names of
channels take at most ``_TOTAL_SHARE`` times that; beyond it the longest queues lose their oldest messages.
"""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.coordinator.push.subscriptions import Batch, Queue, Subscriptions
from dynacache.errors import InvalidRequest, Overloaded
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import namespace_of, prefix, split
from dynacache.wire.messages import (
    CHANNEL_LIMIT_COUNT,
    DONE,
    NUMBER,
    PAYLOAD_FLAGS,
    PUBLISH_LIMIT_BYTES,
    SUBSCRIBED,
    USER_KEY_LIMIT_BYTES,
)
from dynacache.wire.patterns import compile_pattern
from dynacache.wire.requests import fields_of

LISTENERS_LIMIT = 4_096
"""Subscriptions to channels per node."""

PATTERNS_LIMIT = 1_024
"""Different patterns per node. Each message is matched against those of its namespace."""

TURN_LIMIT_BYTES = 1024 * 1024
"""Once a turn's replies are this large, further subscribers get an empty answer and poll again."""

_TOTAL_SHARE = 4
_MESSAGE_BYTES = 256
"""The memory of a message without its channel and payload."""
_SLOT_BYTES = 64
"""What each queue is charged for holding a message."""
_NAME_BYTES = 400
"""The memory of one channel or pattern of a subscription, without its name."""
_ID_BYTES = 16
_NEW_PATTERNS_LIMIT_BYTES = 8 * 1024
"""Bytes of the patterns that one request may make the node compile."""

_Name = tuple[str, bytes]
"""A namespace, and a channel or pattern in it."""


@attrs.define(eq=False)
class _Usage:
    messages_bytes: int = 0
    names_bytes: int = 0
    dropped: int = 0


@attrs.define(eq=False)
class _Published:
    fields: tuple[Any, ...]
    size_bytes: int
    holders: int


@attrs.define(eq=False, kw_only=True)
class Listener(Queue[_Published]):
    """One subscription to channels and patterns."""

    usage: _Usage
    channels: tuple[_Name, ...] = ()
    patterns: tuple[_Name, ...] = ()

    def trim(self, limit_bytes: int) -> None:
        """Drop the oldest messages until the others fit, and count them."""
        while self.size_bytes > limit_bytes:
            self._drop_oldest()
            self.usage.dropped += 1

    def _drop_oldest(self) -> _Published:
        event = super()._drop_oldest()
        event.holders -= 1
        self.usage.messages_bytes -= _SLOT_BYTES + (0 if event.holders else event.size_bytes)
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
    _by_channel: dict[_Name, dict[Listener, None]] = attrs.field(factory=dict)
    _by_pattern: dict[_Name, dict[Listener, None]] = attrs.field(factory=dict)
    _matchers: dict[_Name, Callable[[bytes], object]] = attrs.field(factory=dict)

    @property
    def used_bytes(self) -> int:
        """The memory of all subscriptions."""
        return self._usage.messages_bytes + self._usage.names_bytes

    @property
    def limit_bytes(self) -> int:
        """The most that ``used_bytes`` may be."""
        return _TOTAL_SHARE * self.turn.value_limit_bytes

    @property
    def dropped(self) -> int:
        """Messages that were dropped from full queues."""
        return self._usage.dropped

    def publish(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Queue a message for its subscribers, and answer how many are connected. Raises ``InvalidRequest``."""
        channel, flags, payload, identity = fields = fields_of(message, allows_more=True)
        receivers = self._addressed(fields, hops)
        self.published += 1
        if receivers:
            size_bytes = len(channel) + len(payload) + _MESSAGE_BYTES
            event = _Published((identity, channel, flags, payload), size_bytes, len(receivers))
            self._usage.messages_bytes += size_bytes + _SLOT_BYTES * len(receivers)
            for listener in receivers:
                listener.add(event)
                self._wake(listener)
            self._shed()
        self.turn.effects.send(connection, _count(message, receivers))

    def audience(self, message: Message) -> Message:
        """Return what ``publish`` would answer, or raise as it would."""
        return _count(message, self._addressed(fields_of(message, allows_more=True), 0))

    def _addressed(self, fields: list[Any], hops: int) -> dict[Listener, None]:
        channel, flags, payload, identity = fields
        if type(channel) is not bytes or type(payload) is not bytes or flags & ~PAYLOAD_FLAGS or hops:
            raise InvalidRequest("publish: expected a channel, payload flags and a payload")
        if identity is not None and (type(identity) is not bytes or len(identity) != _ID_BYTES):
            raise InvalidRequest(f"publish: id: got {identity!r:.80}, expected {_ID_BYTES} bytes")
        if len(payload) > PUBLISH_LIMIT_BYTES:
            raise InvalidRequest(f"a message can be at most {PUBLISH_LIMIT_BYTES} bytes, got {len(payload)}")
        namespace, name = split(channel)
        return self._receivers(namespace, _checked("channel", name))

    def listen(self, connection: ConnectionId, message: Message, hops: int) -> None:
        """Open a subscription, or replace its channels and patterns. Raises ``InvalidRequest`` or ``Overloaded``."""
        number, head, channels, patterns, only_changes = fields_of(message, allows_more=True)
        if type(number) is not int or type(head) is not bytes or hops:
            raise InvalidRequest("listen: expected a subscription id and a namespace prefix")
        namespace = namespace_of(head) if head else ""
        if head != prefix(namespace):
            raise InvalidRequest(f"listen: got {head!r:.80}, expected a namespace prefix")
        channels, patterns = _names("channel", namespace, channels), _names("pattern", namespace, patterns)
        listener = self.subscriptions.get(number)
        if listener is None and only_changes:
            self.turn.effects.send(connection, (DONE, message[1], False))
            return
        self._require_room(listener, channels, patterns)
        if listener is None:
            limit_bytes = self.turn.value_limit_bytes
            listener = Listener(limit_count=limit_bytes, limit_bytes=limit_bytes, usage=self._usage)
            self._open(number, listener, connection, LISTENERS_LIMIT, "channels")
        self._register(listener, channels, patterns)
        self._shed()
        self.turn.effects.send(
            connection, (DONE, message[1], True) if only_changes else (SUBSCRIBED, message[1], number)
        )

    def counts(self, namespace: str) -> tuple[dict[bytes, int], dict[bytes, int]]:
        """Return the number of subscriptions to each channel of a namespace, and to each pattern."""
        channels, patterns = (
            {name: len(listeners) for (where, name), listeners in index.items() if where == namespace}
            for index in (self._by_channel, self._by_pattern)
        )
        return channels, patterns

    def _receivers(self, namespace: str, name: bytes) -> dict[Listener, None]:
        receivers = self._by_channel.get((namespace, name), {})
        matched = [each for each, matches in self._matchers.items() if each[0] == namespace and matches(name)]
        if matched:
            receivers = dict(receivers)
            for pattern in matched:
                receivers |= self._by_pattern[pattern]
        return receivers

    def _require_room(self, old: Listener | None, channels: tuple[_Name, ...], patterns: tuple[_Name, ...]) -> None:
        new = [each for each in patterns if each not in self._matchers]
        if sum(len(pattern) for _, pattern in new) > _NEW_PATTERNS_LIMIT_BYTES:
            raise InvalidRequest(f"patterns: expected at most {_NEW_PATTERNS_LIMIT_BYTES} bytes of them together")
        if len(self._matchers) + len(new) > PATTERNS_LIMIT:
            raise Overloaded(f"this node's subscribers would have more than {PATTERNS_LIMIT} different patterns")
        held_bytes = 0 if old is None else _names_bytes(old.channels + old.patterns)
        if self._usage.names_bytes - held_bytes + _names_bytes(channels + patterns) > self.limit_bytes // 2:
            raise Overloaded("this node has no memory for more subscribed channels; use patterns, or raise --memory")

    def _register(self, listener: Listener, channels: tuple[_Name, ...], patterns: tuple[_Name, ...]) -> None:
        self._usage.names_bytes += _names_bytes(channels + patterns)
        self._usage.names_bytes -= _names_bytes(listener.channels + listener.patterns)
        _reindex(self._by_channel, listener, listener.channels, channels)
        _reindex(self._by_pattern, listener, listener.patterns, patterns)
        for each in listener.patterns + patterns:
            if each not in self._by_pattern:
                self._matchers.pop(each, None)
            elif each not in self._matchers:
                self._matchers[each] = compile_pattern(each[1])
        listener.channels, listener.patterns = channels, patterns

    def _shed(self) -> None:
        """Shorten the longest queues until all fit."""
        while self.used_bytes > self.limit_bytes:
            listeners = self.subscriptions.values()
            limit_bytes = max(listener.size_bytes for listener in listeners) * 15 // 16
            for listener in listeners:
                listener.trim(limit_bytes)

    def _batch(self, subscription: Listener) -> Batch:
        if self.turn.reply_bytes > TURN_LIMIT_BYTES:
            return subscription.batch(0)
        batch = super()._batch(subscription)
        self.turn.reply_bytes += sum(map(len, batch[2][1::4])) + sum(map(len, batch[2][3::4]))
        return batch

    def _end(self, number: int) -> None:
        listener = self.subscriptions[number]
        listener.took(listener.last)
        self._register(listener, (), ())
        super()._end(number)


def _count(message: Message, receivers: dict[Listener, None]) -> Message:
    return NUMBER, message[1], sum(listener.connection is not None for listener in receivers)


def _checked(what: str, name: object) -> bytes:
    if type(name) is not bytes or not 0 < len(name) <= USER_KEY_LIMIT_BYTES:
        raise InvalidRequest(f"{what}: got {name!r:.80}, expected 1 to {USER_KEY_LIMIT_BYTES} bytes")
    return name


def _names(what: str, namespace: str, given: object) -> tuple[_Name, ...]:
    if not isinstance(given, list | tuple) or len(given) > CHANNEL_LIMIT_COUNT:
        raise InvalidRequest(f"listen: expected a list of at most {CHANNEL_LIMIT_COUNT} {what}s")
    return tuple(dict.fromkeys((namespace, _checked(what, name)) for name in given))


def _names_bytes(names: tuple[_Name, ...]) -> int:
    return sum(len(name) + _NAME_BYTES for _, name in names)


def _reindex(
    index: dict[_Name, dict[Listener, None]], listener: Listener, old: tuple[_Name, ...], new: tuple[_Name, ...]
) -> None:
    for name in old:
        del index[name][listener]
        if not index[name]:
            del index[name]
    for name in new:
        index.setdefault(name, {})[listener] = None
