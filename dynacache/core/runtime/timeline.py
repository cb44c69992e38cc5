"""Deadlines without a timer per request.

Delays are rounded up to a few timeout classes, so one FIFO queue per class is already sorted by due time. Adding is
an append. Nothing is cancelled: the id of a finished request is ignored when it comes up.
"""

import math
from collections import deque
from collections.abc import Container
from typing import Final

import attrs

TIMEOUT_CLASSES_MS: Final = (
    *(1, 2, 3, 5, 7, 10, 15, 20, 30, 50, 70, 100, 150, 200, 300, 500, 700),
    *(1_000, 1_500, 2_000, 3_000, 5_000, 7_000, 10_000, 15_000, 20_000, 30_000, 45_000, 60_000),
)
"""Delays are rounded up to one of these, so that the number of queues is bounded."""

_ROUNDED: dict[int, int] = {}
"""A cache of ``timeout_class_ms``."""
_ROUNDED_LIMIT: Final = 4_096


def timeout_class_ms(timeout_ms: int) -> int:
    """Return the smallest class that is at least ``timeout_ms`` (the largest class for anything longer)."""
    rounded_ms = _ROUNDED.get(timeout_ms)
    if rounded_ms is None:
        rounded_ms = next((each for each in TIMEOUT_CLASSES_MS if each >= timeout_ms), TIMEOUT_CLASSES_MS[-1])
        if len(_ROUNDED) < _ROUNDED_LIMIT:
            _ROUNDED[timeout_ms] = rounded_ms
    return rounded_ms


@attrs.define
class Timeline:
    """Request ids by due time, one queue per timeout class."""

    _queues: dict[int, deque[tuple[float, int]]] = attrs.field(factory=dict)
    """(due time, request id) pairs, by timeout class."""
    first_s: float = math.inf
    """The earliest due time. Nothing is due before it, but its request may have finished."""
    first_id: int = 0

    def add(self, now_s: float, delay_ms: int, request_id: int) -> None:
        """Remember that ``request_id`` is due ``delay_ms`` (one of the classes) after ``now_s``."""
        queue = self._queues.get(delay_ms)
        if queue is None:
            queue = deque()
            self._queues[delay_ms] = queue
        due_s = now_s + delay_ms / 1000
        queue.append((due_s, request_id))
        if due_s < self.first_s:
            self.first_s = due_s
            self.first_id = request_id

    def due(self, now_s: float) -> list[int]:
        """Remove and return every id that is due at ``now_s``."""
        found: list[int] = []
        if self.first_s <= now_s:
            for queue in self._queues.values():
                while queue and queue[0][0] <= now_s:
                    found.append(queue.popleft()[1])
            fronts = [queue[0] for queue in self._queues.values() if queue]
            self.first_s, self.first_id = min(fronts, default=(math.inf, 0))
        return found

    def next_due(self, waiting: Container[int]) -> float:
        """Return the earliest due time of the ids in ``waiting``, or infinity."""
        if self.first_id not in waiting:
            self.first_s = math.inf
            self.first_id = 0
            for queue in self._queues.values():
                while queue and queue[0][1] not in waiting:
                    queue.popleft()
                if queue and queue[0][0] < self.first_s:
                    self.first_s, self.first_id = queue[0]
        return self.first_s

    def __len__(self) -> int:
        """Return how many ids are waiting, finished ones included."""
        return sum(map(len, self._queues.values()))
