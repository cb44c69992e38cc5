"""Decides whom a starting node asks and when, so that hundreds of founders can wait for each other cheaply.

Each address is asked once whenever there is news for it, a few at a time. Other requests are repeats, which find late
starters and make up for lost messages. A few are sent together, and the pause between them grows while nothing happens.
"""

import math
from collections.abc import Collection, Hashable, Mapping

import attrs

from dynacache.core.events import Address

ASK_INTERVAL_S = 0.2
"""The shortest pause between repeats."""
ASK_INTERVAL_LIMIT_S = 2.0
ASK_TIMEOUT_S = 2.0
"""An address that neither answered nor failed may be asked again after this."""
AT_ONCE = 4
_PAUSE_SHARE = 0.05
"""The pause between repeats is this share of the time since the last news."""


@attrs.define
class Pacing:
    """The schedule of one process's requests."""

    _told: dict[Address, Hashable] = attrs.field(factory=dict)
    """The news that each address was last sent."""
    _asked_s: dict[Address, float] = attrs.field(factory=dict)
    _timeouts_s: dict[Address, float] = attrs.field(factory=dict)
    """Of the requests in flight."""
    _news_s: float = -math.inf
    _repeat_s: float = -math.inf

    def due(self, now_s: float, news: Mapping[Address, Hashable], awaited: Collection[Address]) -> list[Address]:
        """Return the addresses to ask now.

        ``news`` has a value for every address, which changes when that address should be asked again. Repeats prefer
        the ``awaited`` ones. The first call returns all, so that dead seeds do not delay a restart.
        """
        self._timeouts_s = {address: at_s for address, at_s in self._timeouts_s.items() if at_s > now_s}
        idle = [address for address in news if address not in self._timeouts_s]
        untold = [address for address in idle if self._told.get(address) != news[address]]
        if untold:
            self._news_s = now_s
            room = max(AT_ONCE - len(self._timeouts_s), 0)
            due = untold[:room] if self._asked_s else untold
        elif now_s >= self._repeat_s:
            due = self._repeats(idle, awaited)
        else:
            return []
        for address in due:
            self._told[address] = news[address]
            self._asked_s[address] = now_s
            self._timeouts_s[address] = now_s + ASK_TIMEOUT_S
        self._pause(now_s)
        if len(due) == len(idle):
            self._repeat_s = min(self._timeouts_s.values(), default=self._repeat_s)
        return due

    def _pause(self, now_s: float) -> None:
        pause_s = (now_s - self._news_s) * _PAUSE_SHARE
        self._repeat_s = now_s + min(max(pause_s, ASK_INTERVAL_S), ASK_INTERVAL_LIMIT_S)

    def _repeats(self, idle: list[Address], awaited: Collection[Address]) -> list[Address]:
        """One request goes to an address that is not awaited, because it may have found the cluster."""
        in_turn = sorted(idle, key=lambda address: self._asked_s.get(address, -math.inf))
        room = max(AT_ONCE - len(self._timeouts_s), 1)
        missing = [address for address in in_turn if address in awaited]
        others = [address for address in in_turn if address not in awaited]
        return missing[:room] + others[:1]

    def answered(self, address: Address, news: Hashable) -> None:
        """Note that an address gets its news in the reply to its own request."""
        self._told[address] = news

    def finished(self, now_s: float, address: Address) -> None:
        """Note that a request was answered or has failed."""
        self._timeouts_s.pop(address, None)
        self._pause(now_s)

    def next_deadline(self) -> float:
        """Return when to call ``due``, unless a message arrives first."""
        return self._repeat_s
