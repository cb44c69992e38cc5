"""When to poll a node whose answers are heartbeats, as near caches and Redis listeners do.

All nodes are polled together, in *rounds* that fall on multiples of an interval, so the client wakes once for all their
answers. The interval grows with the cluster, which keeps a client at about `_POLLS_PER_S`. It stays within half the
bound, so that one heartbeat arrives before the previous one is too old.
"""

import math
from typing import Final

import attrs

LONGEST_WAIT_S: Final = 5.0
"""The longest that a node holds a poll open, and the longest interval."""
SHORTEST_INTERVAL_S: Final = 0.005
_POLLS_PER_S: Final = 60
_SMALL_CLUSTER_NODES: Final = 3
_ANSWER_COUNT: Final = 2_000
"""The changes that one answer should bring at most. A node's log holds only a few times as many."""
_SAMPLE_COUNT: Final = 100
"""The fewest changes from which their rate is estimated."""


@attrs.frozen
class Pace:
    """How a subscription polls."""

    wait_s: float = LONGEST_WAIT_S
    """How long a node may hold a poll while it has no events."""
    interval_s: float = 0.0
    """The time between rounds. With 0, each poll follows the previous answer at once."""


def pace_of_rounds(bound_s: float, base_interval_s: float, node_count: int) -> Pace:
    """Return the pace that keeps heartbeats younger than a bound. A small cluster gets the base interval."""
    interval_s = base_interval_s + max(node_count - _SMALL_CLUSTER_NODES, 0) / _POLLS_PER_S
    interval_s = max(min(interval_s, bound_s / 2, LONGEST_WAIT_S), SHORTEST_INTERVAL_S)
    # A heartbeat can be two waits and an interval old before the next arrives.
    may_wait = interval_s < bound_s / 8
    return Pace(min(bound_s / 4, LONGEST_WAIT_S) if may_wait else 0.0, interval_s)


@attrs.define
class Schedule:
    """The polls of one node. Times are monotonic seconds."""

    _answered_s: float = -math.inf
    _round_s: float = -math.inf
    """The latest round that a poll was scheduled for."""

    def delay_s(self, pace: Pace, now_s: float, count: int) -> float:
        """Return the delay before the next poll, after an answer with so many events, including lost ones."""
        elapsed_s = now_s - self._answered_s
        self._answered_s = now_s
        interval_s = pace.interval_s
        if not interval_s or (pace.wait_s and not count):
            return 0.0
        after_s = max(now_s, self._round_s + interval_s / 2)  # a timer can fire just before its round
        round_s = after_s + interval_s - after_s % interval_s
        if count >= _SAMPLE_COUNT and (sooner_s := elapsed_s * _ANSWER_COUNT / count) < round_s - now_s:
            return sooner_s
        self._round_s = round_s
        return round_s - now_s
