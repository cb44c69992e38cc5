"""The event heap, whose ``now_s`` is the only clock of a run.

Simultaneous calls run in the order in which they were scheduled. Entries are plain tuples, so that they are
compared in C.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

import attrs

START_S = 100.0
"""The virtual time at which a run starts. It is not 0, because real clocks do not start there either."""


@attrs.define(eq=False, repr=False)
class Heap:
    """Pending calls by time."""

    now_s: float = START_S
    calls: int = 0
    """Calls made so far."""
    halted: bool = False
    """Set to stop ``run`` after the current call."""
    _items: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = attrs.field(factory=list)
    _number: int = 0

    def at(self, at_s: float, function: Callable[..., object], *arguments: Any) -> None:
        """Schedule ``function(*arguments)``. A time in the past means now, after the calls that are already due."""
        self._number = number = self._number + 1
        heappush(self._items, (max(self.now_s, at_s), number, function, arguments))

    def after(self, delay_s: float, function: Callable[..., object], *arguments: Any) -> None:
        """Call ``function(*arguments)`` this many seconds from now."""
        self._number = number = self._number + 1
        heappush(self._items, (self.now_s + delay_s, number, function, arguments))

    def run(self, until_s: float) -> None:
        """Make every call up to and including a moment; stop early when ``halted`` is set."""
        items = self._items
        calls = 0
        while items and not self.halted and items[0][0] <= until_s:
            at_s, _, function, arguments = heappop(items)
            self.now_s = at_s
            function(*arguments)
            calls += 1
        self.calls += calls
        if not self.halted and until_s > self.now_s:
            self.now_s = until_s
