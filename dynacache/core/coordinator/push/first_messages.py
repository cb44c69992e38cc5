"""Keeps the first messages that are published at a node, for subscribers that have yet to reach it.

A subscriber needs a moment to find a node that has started. It then says how long it has had each of its names, and
gets the messages of that time. It gets them only once: if it opens another subscription here, it may have seen them.

When the messages outgrow their limit, those of the channels that hold most are dropped and counted, so only their own
subscribers learn of a loss. The names of channels have the same limit, and further channels are not kept.

Matching every channel against a subscriber's patterns can take seconds, so that is done in slices.
"""

import math
from collections.abc import Callable, Generator, Iterable, Mapping
from itertools import islice
from operator import attrgetter
from typing import Final, Generic, NamedTuple, TypeVar

import attrs

from dynacache.common.wire.channel_names import is_sharded

Name = tuple[str, bytes]
"""A namespace, and a channel or pattern in it."""
MessageT = TypeVar("MessageT")

_CHANNEL_BYTES: Final = 400
"""The memory of a channel without its name and messages."""
_KEPT_BYTES: Final = 128
"""What keeping a message adds to its memory."""
_SLICE_US: Final = 4_000
"""The work of one turn, in rough microseconds."""
_MATCH_US: Final = 0.1
"""What trying a pattern takes, besides its cost for each byte of the channel."""


class Pattern(NamedTuple):
    """A pattern that a subscriber has had since some time."""

    namespace: str
    matches: Callable[[bytes], object]
    byte_us: float
    """Its ``match_cost``."""
    since_s: float


class _Kept(NamedTuple, Generic[MessageT]):
    number: int
    published_s: float
    message: MessageT


@attrs.define(eq=False)
class _Channel(Generic[MessageT]):
    name: Name
    kept: list[_Kept[MessageT]] = attrs.field(factory=list)
    kept_bytes: int = 0
    dropped_count: int = 0
    dropped_s: float = -math.inf
    """When the latest dropped message was published."""


@attrs.define(eq=False)
class FirstMessages(Generic[MessageT]):
    """What has been published since a node started."""

    limit_bytes: Callable[[], int]
    until_s: float = math.inf
    """When its owner discards it."""
    subscribers: set[int] = attrs.field(factory=set)
    """Those that have reached this node."""
    has_all_channels: bool = True
    _channels: dict[Name, _Channel[MessageT]] = attrs.field(factory=dict)
    _in_order: list[_Channel[MessageT]] = attrs.field(factory=list)
    """The same channels. Unlike the dictionary, this may grow while `missed` goes through it."""
    _count: int = 0
    _messages_bytes: int = 0
    _names_bytes: int = 0

    def add(self, name: Name, message: MessageT, size_bytes: int, now_s: float) -> None:
        """Keep a message of a channel."""
        limit_bytes = self.limit_bytes()
        if name not in self._channels:
            if self._names_bytes > limit_bytes:
                self.has_all_channels = False
                return
            _, channel = name
            self._names_bytes += len(channel) + _CHANNEL_BYTES
            self._channels[name] = _Channel(name)
            self._in_order.append(self._channels[name])
        if self._messages_bytes + size_bytes > limit_bytes:
            self._drop_messages(target_bytes=min(limit_bytes // 2, limit_bytes - size_bytes))
        self._messages_bytes += size_bytes + _KEPT_BYTES
        self._channels[name].kept_bytes += size_bytes + _KEPT_BYTES
        self._count += 1
        self._channels[name].kept.append(_Kept(self._count, now_s, message))

    def missed(
        self, channels: Mapping[Name, float], patterns: list[Pattern]
    ) -> Generator[None, None, tuple[int, list[MessageT]]]:
        """Return how many of a subscriber's messages until now were dropped, and the others in order.

        ``channels`` says since when it has had each of them. The generator yields after each slice.
        """
        if patterns:
            return self._search(islice(self._in_order, len(self._in_order)), self._count, channels, patterns)
        named = [self._channels[name] for name in channels if name in self._channels]
        return self._search(named, self._count, channels, patterns)

    @staticmethod
    def _search(
        candidates: Iterable[_Channel[MessageT]], last: int, channels: Mapping[Name, float], patterns: list[Pattern]
    ) -> Generator[None, None, tuple[int, list[MessageT]]]:
        """Go through the candidates' messages up to the number ``last``."""
        dropped_count = 0
        missed: list[_Kept[MessageT]] = []
        byte_us = sum(pattern.byte_us for pattern in patterns)
        spent_us = 0.0
        for channel in candidates:
            if spent_us > _SLICE_US:
                spent_us = 0.0
                yield
            _, name = channel.name
            spent_us += 1 + _MATCH_US * (len(patterns) + len(channel.kept)) + byte_us * len(name)
            since_s = _subscribed_since_s(channel.name, channels, patterns)
            if channel.dropped_s >= since_s:
                dropped_count += channel.dropped_count
            missed += [kept for kept in channel.kept if kept.published_s >= since_s and kept.number <= last]
        return dropped_count, [kept.message for kept in sorted(missed)]

    def _drop_messages(self, target_bytes: int) -> None:
        """Empty the channels that hold most, until the rest take at most ``target_bytes``."""
        for channel in sorted(self._channels.values(), key=attrgetter("kept_bytes"), reverse=True):
            if self._messages_bytes <= target_bytes or not channel.kept:
                return
            channel.dropped_count += len(channel.kept)
            channel.dropped_s = channel.kept[-1].published_s
            self._messages_bytes -= channel.kept_bytes
            channel.kept = []
            channel.kept_bytes = 0


def _subscribed_since_s(name: Name, channels: Mapping[Name, float], patterns: list[Pattern]) -> float:
    """Return since when a subscriber has matched a channel, or infinity if it does not."""
    namespace, channel = name
    times = [channels.get(name, math.inf)]
    if not is_sharded(channel):
        times += [each.since_s for each in patterns if each.namespace == namespace and each.matches(channel)]
    return min(times)
