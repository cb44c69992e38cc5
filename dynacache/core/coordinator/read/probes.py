"""Decides when a first owner asks another replica about a key that it may have evicted.

Replicas evict much the same keys, so most such *probes* find nothing. A first owner probes every miss while 4 % of the
probes find a value, and otherwise a sample, from which it learns when that changes.

A probe costs several times as much as the miss itself, and could saturate a busy cluster. One that has waited in a
queue therefore counts as several, so that a busy cluster probes only while that finds many values.
"""

from functools import partial
from math import inf
from typing import Final

import attrs

from dynacache.core.coordinator.read.operation import ReadCallback, ReadOperation, ReadResult
from dynacache.core.datatypes.reading import read
from dynacache.core.runtime.counters import Counters
from dynacache.core.runtime.turn import Turn

PROBE_ONE_IN: Final = 32
"""The sample has one probe for this many misses."""
PROBES_PER_HIT: Final = 25
"""Each value that a probe finds allows this many more probes."""
PROBES_LIMIT: Final = 1_000
"""The most probes that can be saved up."""
QUEUED_COST_LIMIT: Final = 9
"""A probe counts once more for each millisecond that it took longer than the quickest, up to this many times."""
DEBT_LIMIT: Final = 200
"""How far the budget can be overdrawn. A probe's cost is known only after a burst has spent the budget."""

_QUICKEST_GROWTH: Final = 1.001
"""Lets the quickest time follow a lasting change of the network."""


@attrs.define(eq=False)
class Probes:
    """The budget for one kind of miss. The sample follows the node's count of all its misses."""

    left: int = 0
    _sample_at: int = PROBE_ONE_IN
    _quickest_s: float = inf

    def is_due(self, counters: Counters) -> bool:
        """Return whether to probe the next miss."""
        return self.left > 0 or counters.misses + counters.uncounted_misses >= self._sample_at

    def counted(self, turn: Turn, callback: ReadCallback) -> ReadCallback:
        """Count a read as a probe, and return a callback that also counts its outcome."""
        self.note_started(turn.counters)
        return partial(self._finish, turn.now_s, callback)

    def _finish(self, began_s: float, callback: ReadCallback, operation: ReadOperation, outcome: ReadResult) -> None:
        turn = operation.turn
        is_hit = outcome.record is not None and read(outcome.record, turn.now_ms).found
        self.note_done(turn.now_s - began_s, is_hit=is_hit)
        callback(operation, outcome)

    def note_started(self, counters: Counters) -> None:
        """Count a probe."""
        if self.left > 0:
            self.left -= 1
        self._sample_at = counters.misses + counters.uncounted_misses + PROBE_ONE_IN

    def note_done(self, elapsed_s: float, *, is_hit: bool) -> None:
        """Count the outcome of a probe."""
        if is_hit:
            self.left = min(PROBES_LIMIT, self.left + PROBES_PER_HIT)
        elif elapsed_s > 0:  # otherwise there was no peer to ask
            self._quickest_s = min(elapsed_s, self._quickest_s * _QUICKEST_GROWTH)
            queued_ms = int((elapsed_s - self._quickest_s) * 1000)
            self.left = max(-DEBT_LIMIT, self.left - min(QUEUED_COST_LIMIT, queued_ms))
