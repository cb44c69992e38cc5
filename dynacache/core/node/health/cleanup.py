"""Paces the store's background cleanup, so that it never delays requests for long.

The cleanup removes expired and invalidated entries, and frees their memory. It runs in *slices*, whose size and
interval set its rate. Each slice also lets the `MemoryManager` lower the store's limit a little.

Entries expire in buckets of one second, so very many can become due at once. Their removal is spread over ``DRAIN_S``.
For example, 70,000 entries that expire together are removed at 100 per millisecond.

A slice is run in short *steps*, one in each turn, with no pause between them. A turn that has requests to answer
postpones its step. Whatever is left of a slice after ``PATIENCE_S`` runs at once, so that a saturated node keeps the
rate. So does a slice for which memory is needed urgently.
"""

from typing import Final

import attrs

from dynacache.core.node.health.memory import MemoryManager
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine

DRAIN_S: Final = 0.7
"""The time over which entries that expired together are removed."""

EXPIRY_SLICE_S: Final = 0.001
"""The interval between slices while expired entries remain."""

EXPIRY_COUNT: Final = 120
"""The most entries removed in one slice. A node that falls behind runs more slices, not larger ones."""

PATIENCE_S: Final = 0.002
"""How long a slice may be postponed or interrupted in favor of requests."""

STEP_S: Final = 0.001
"""About how long a step takes. That time is not part of ``PATIENCE_S``."""

SLICE_S: Final = 0.0025
"""The interval between slices while the store's limit is being lowered."""

SWEEP_SLICE_S: Final = 0.002
"""The interval between slices during a sweep or a purge, or while segments are being cleaned."""

_LEAST_COUNT: Final = 64
"""The fewest expired entries removed in one slice, so that a small backlog need not take ``DRAIN_S``."""

_TICK_S: Final = 0.05
_IDLE_TICK_S: Final = 0.5


@attrs.define(eq=False)
class CleanupPacer:
    """Decides when the next slice of cleanup runs, and how large it is."""

    turn: Turn
    engine: Engine
    memory: MemoryManager
    due_s: float
    """The monotonic time of the next slice, or of the one that is under way."""
    _rate: float = attrs.field(init=False, default=0.0)
    """How many expired entries to remove per second. It only rises until none are left, and is then 0."""
    _is_behind: bool = attrs.field(init=False, default=False)
    """The last slice was smaller than the rate asks for."""
    _last_slice_s: float = attrs.field(init=False, default=0.0)
    """The start of the last slice. A late slice is larger."""
    _left_count: int = attrs.field(init=False, default=0)
    """The rest of the budget of the slice that is under way, or 0."""
    _steps: int = attrs.field(init=False, default=0)
    """The steps that it has taken."""
    _is_shrinking: bool = attrs.field(init=False, default=False)
    """After the last slice, the store's limit must be lowered further."""

    def __attrs_post_init__(self) -> None:
        self.memory.request_slice = self._act_soon

    def act(self, ticking: bool = False, busy: bool = False) -> None:
        """Run a step if one is due. ``ticking``: this is a housekeeping turn. ``busy``: it has requests to answer."""
        turn = self.turn
        engine = self.engine
        memory = self.memory
        engine.evictor.make_reserve()
        if memory.governor is not None:
            memory.follow_estimates()
        if turn.now_s < self.due_s and not ticking:
            return
        can_wait = not memory.is_hurried and turn.now_s < self.due_s + PATIENCE_S + self._steps * STEP_S
        if busy and can_wait:
            return
        if not turn.state.clock_safe:  # a wrong clock would expire live entries
            self.due_s = turn.now_s + _TICK_S
            return
        if not self._left_count:
            self.due_s = min(self.due_s, turn.now_s)
            self._left_count = self._next_count()
            self._is_shrinking = memory.shrink_step()
        if can_wait:
            self._left_count = engine.cleanup.step(turn.now_ms, self._left_count)
            self._steps += 1
        else:
            engine.cleanup.collect(turn.now_ms, self._left_count)
            self._left_count = 0
        if not self._left_count:
            self._steps = 0
            memory.finish_slice(is_shrinking=self._is_shrinking)
            self.due_s = max(turn.now_s, self._next_slice_s())

    def _next_slice_s(self) -> float:
        """Return when the next slice is due. Intervals count from the start of the last one."""
        began_s = self._last_slice_s
        if self.memory.is_hurried:
            return began_s
        if self._is_shrinking:
            return began_s + SLICE_S
        if self._rate:
            return began_s + (0.0 if self._is_behind else EXPIRY_SLICE_S)
        if self.engine.cleanup.is_behind:
            return began_s + SWEEP_SLICE_S
        return self.turn.now_s + self._pause_s()

    def _act_soon(self) -> None:
        """Begin a new slice, because only its start lowers the store's limit."""
        self._left_count = self._steps = 0
        self.due_s = min(self.due_s, self.turn.now_s)
        self.turn.wake_by(self.due_s)

    def _next_count(self) -> int:
        """Update the rate from the backlog of expired entries, and return the size of the next slice."""
        largest = self.engine.settings.collect_count
        now_s = self.turn.now_s
        backlog = self.engine.store.wheel.due_count(self.turn.now_ms)
        since_s = now_s - self._last_slice_s if self._rate else EXPIRY_SLICE_S
        self._last_slice_s = now_s
        if not backlog:
            self._rate = 0.0
            self._is_behind = False
            return largest
        self._rate = max(self._rate, backlog / DRAIN_S)
        wanted = int(self._rate * since_s)
        largest = min(largest, EXPIRY_COUNT)
        self._is_behind = wanted > largest
        return min(largest, max(_LEAST_COUNT, wanted))

    def _pause_s(self) -> float:
        """Return the time until the engine next has work."""
        due_ms = self.engine.cleanup.next_deadline_ms()
        if due_ms is None:
            return _IDLE_TICK_S
        return min(_IDLE_TICK_S, max(_TICK_S, (due_ms - self.turn.now_ms) / 1000))
