"""Estimates the round trip that a link would have if both nodes were idle, from pings and clock requests.

A ping also waits for the turns of busy nodes. That must not count, or ``admission.pacing`` would send an overloaded
peer ever more. So the recent lag of both nodes' loops is deducted from each answer, and the quickest of the last few
counts. The estimate is at least the quickest answer ever. With peers that cannot report their lag, it is only that.
"""

import math
from collections import deque
from typing import Final, NamedTuple

import attrs

RECENT_ANSWERS: Final = 6
LAG_MEMORY_S: Final = 2.0
_UNANSWERED_LIMIT: Final = 32


class _Ping(NamedTuple):
    number: int
    sent_s: float


@attrs.define(eq=False)
class Distance:
    """The distance of one peer."""

    round_trip_s: float = 0.0
    """0 until the first answer."""
    _quickest_s: float = math.inf
    _recent_s: deque[float] = attrs.field(factory=lambda: deque(maxlen=RECENT_ANSWERS))
    _unanswered: deque[_Ping] = attrs.field(factory=lambda: deque(maxlen=_UNANSWERED_LIMIT))

    @property
    def quickest_s(self) -> float:
        """The quickest round trip so far, or 0 until the first answer."""
        return self._quickest_s if self.round_trip_s else 0.0

    def asked(self, now_s: float, number: int = 0) -> None:
        """Note a ``CLOCK`` on the request connection."""
        self._unanswered.append(_Ping(number, now_s))

    def answered(self, now_s: float, number: int, lag_s: float) -> None:
        """Note a ``CLOCKED`` on that connection, and the lag of both nodes together. Answers come in order."""
        while self._unanswered:
            ping = self._unanswered.popleft()
            if ping.number == number:
                self._add(now_s - ping.sent_s, lag_s)
                return

    def reconnected(self) -> None:
        """Expect no answers to the pings so far."""
        self._unanswered.clear()

    def _add(self, elapsed_s: float, lag_s: float) -> None:
        self._quickest_s = min(self._quickest_s, elapsed_s)
        self._recent_s.append(elapsed_s - lag_s)
        self.round_trip_s = max(self._quickest_s, min(self._recent_s))


class _Lag(NamedTuple):
    lag_s: float
    until_s: float


@attrs.define(eq=False)
class LoopLags:
    """How late this node's turns have recently begun. It is about the length of its turns, if they are long."""

    _lags: list[_Lag] = attrs.field(factory=list)

    def add(self, lag_s: float, now_s: float) -> None:
        """Note a late turn."""
        self._lags = [each for each in self._lags if each.lag_s > lag_s and each.until_s > now_s]
        self._lags.append(_Lag(lag_s, now_s + LAG_MEMORY_S))

    def longest_s(self, now_s: float) -> float:
        """Return the longest lag within `LAG_MEMORY_S`."""
        return next((each.lag_s for each in self._lags if each.until_s > now_s), 0.0)
