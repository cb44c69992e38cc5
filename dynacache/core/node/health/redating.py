"""Corrects the catalogue after this node's clock has run ahead.

Peers refuse entries that are dated in the future, so they are dropped. But an invalidation may have been acknowledged
by this node alone, and without its marker the old values would return. It is therefore made again, dated when it really
happened, so that it spares the writes since. The monotonic clock says how long ago that was.
"""

from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.hybrid_clock import milliseconds, timestamp_at
from dynacache.common.wire.marker_names import MARKER_PREFIX
from dynacache.core.node.catalogue.markers import MarkerKeeper
from dynacache.core.node.catalogue.sync import CatalogueSync
from dynacache.core.runtime.turn import Turn
from dynacache.errors import DynacacheError
from dynacache.types import Level

_ACCURACY_MS: Final = 50
_PERIODS_LIMIT: Final = 64
_PUSH_TIMEOUT_MS: Final = 1_000


class _Period(NamedTuple):
    """From ``start_ms`` on, the hybrid clock was ahead of the monotonic clock by ``offset_ms``."""

    start_ms: int
    offset_ms: int


@attrs.define(eq=False)
class Redating:
    """Remembers how the hybrid clock has moved."""

    turn: Turn
    sync: CatalogueSync
    markers: MarkerKeeper
    _periods: deque[_Period] = attrs.field(factory=lambda: deque(maxlen=_PERIODS_LIMIT))

    def tick(self) -> None:
        """Note a jump or drift of the clock. It stands still while it is in doubt, and dates nothing."""
        turn = self.turn
        offset_ms = turn.now_ms - self._monotonic_ms()
        has_moved = not self._periods or abs(offset_ms - self._periods[-1].offset_ms) > _ACCURACY_MS
        if has_moved and turn.state.clock_safe:
            self._periods.append(_Period(turn.now_ms, offset_ms))

    def redate_after(self, limit: int) -> None:
        """Drop the entries after a timestamp, and repeat the invalidations among them. The clock is right again."""
        entries = self.sync.catalogue.entries
        future = {name: stamp for name, (stamp, _) in entries.items() if stamp > limit}
        self.sync.forget_after(limit)
        for name, stamp in future.items():
            if name.startswith(MARKER_PREFIX):
                self._invalidate(name, timestamp_at(self._true_ms(milliseconds(stamp))))
        self._periods.clear()

    def _invalidate(self, name: bytes, stamp: int) -> None:
        with suppress(DynacacheError):  # the old marker was as valid, and has made room for it
            self.sync.change(self.markers.entries_for(name, stamp), Level.ONE, _PUSH_TIMEOUT_MS, lambda error: None)

    def _true_ms(self, dated_ms: int) -> int:
        """Return the latest time at which the hybrid clock can have shown ``dated_ms``. If unknown, that is now."""
        for period in reversed(self._periods):
            if period.start_ms <= dated_ms:
                age_ms = self._monotonic_ms() - (dated_ms - period.offset_ms) - _ACCURACY_MS
                return self.turn.wall_ms - max(0, age_ms)
        return self.turn.wall_ms

    def _monotonic_ms(self) -> int:
        return int(self.turn.now_s * 1000)
