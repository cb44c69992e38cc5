"""Keeps the process's resident memory within ``memory.limit_bytes`` by adjusting the store's limit.

The store knows the size of its segments, but not that of the heap: the interpreter, buffers, hints and whatever the
allocator retains. ``Governor`` gets several measurements a second, and gives the store what the heap leaves.

Evicting from segments returns memory at once, but evicting large collections only frees room inside the heap. So the
same excess is not subtracted twice, unless the process stays above its limit for ``SETTLE_S``. The limit never drops
below a floor, because an empty cache does not help when something else uses the memory.

Growth that buffers explain counts only once it has lasted for ``SPIKE_S``, so one large value evicts nothing.
"""

from collections import deque
from typing import Final

import attrs

from dynacache.config.memory import MemoryConfig
from dynacache.errors import InvalidOption

SPIKE_S: Final = 1.0
"""How long buffers must hold memory before entries are evicted for it."""

SETTLE_S: Final = 2.0
"""The time in which an eviction or a trim should show in resident memory."""

FIRST_SHARE: Final = 0.9
"""The share of the free memory that the store has until the first measurement."""

_LEAST_SHARE: Final = 0.2
"""A limit that leaves the store a smaller share is refused. The smallest limit of earlier releases must still pass."""

_SLIGHT_SHARE: Final = 0.005
"""While the excess is within this share of the limit, only its growth is subtracted. Scattered victims free no segment,
so each further page of heap would otherwise evict for the whole excess again."""

_TRIM_SHARE: Final = 0.03
"""The share of the limit by which the heap must have grown before the allocator is trimmed."""


def first_limit(settings: MemoryConfig, resident_bytes: int) -> int:
    """Return the store's limit in bytes for a process that is ``resident_bytes`` large before it holds anything.

    Raises InvalidOption if that leaves too little.
    """
    limit_bytes = settings.limit_bytes
    room_bytes = int((limit_bytes * settings.aim_share - resident_bytes) * FIRST_SHARE)
    if room_bytes < limit_bytes * _LEAST_SHARE:
        raise InvalidOption(
            f"memory.limit_bytes: got {limit_bytes}, expected at least"
            f" {int(resident_bytes / (settings.aim_share - _LEAST_SHARE / FIRST_SHARE)) + 16}:"
            f" the process uses {resident_bytes} bytes without any data"
        )
    return room_bytes


@attrs.frozen
class Verdict:
    """The store's limit, whether to trim the allocator, and whether the floor keeps the process above its limit."""

    store_limit_bytes: int
    trim: bool
    at_floor: bool


@attrs.define(eq=False)
class Governor:
    """``store_limit_bytes`` is the store's current limit, and ``first_bytes`` the one that it started with."""

    settings: MemoryConfig
    first_bytes: int
    store_limit_bytes: int = attrs.field(init=False)
    resident_bytes: int = attrs.field(init=False, default=0)
    """The last measurement, without a spike."""
    base_bytes: int = attrs.field(init=False, default=0)
    """The heap at the first measurement: the interpreter and what it has loaded."""

    _answered_bytes: int = attrs.field(init=False, default=0)
    """The resident memory for which the limit was last lowered."""
    _lowered_s: float = attrs.field(init=False, default=0.0)
    _trimmed_s: float = attrs.field(init=False, default=-SETTLE_S)
    _buffers: deque[tuple[float, int]] = attrs.field(init=False, factory=deque)
    """The time and the buffered bytes of the measurements of the last ``SPIKE_S``."""

    def __attrs_post_init__(self) -> None:
        self.store_limit_bytes = self.first_bytes

    @property
    def floor_bytes(self) -> int:
        """The lowest limit."""
        return int(self.first_bytes * self.settings.floor_share)

    @property
    def aim_bytes(self) -> int:
        """The target for resident memory."""
        return int(self.settings.limit_bytes * self.settings.aim_share)

    def measured(self, resident_bytes: int, used_bytes: int, now_s: float, buffer_bytes: int = 0) -> Verdict:
        """Take a measurement, with the store's ``used_bytes`` at that moment."""
        resident_bytes -= min(self._spike_bytes(buffer_bytes, now_s), max(0, resident_bytes - self.resident_bytes))
        heap_bytes = resident_bytes - used_bytes
        limit_bytes = self.settings.limit_bytes
        if not self.resident_bytes:
            self.base_bytes = heap_bytes
        self.resident_bytes, left_bytes = resident_bytes, max(self.floor_bytes, self.aim_bytes - heap_bytes)
        is_over = resident_bytes > limit_bytes
        if resident_bytes <= self.aim_bytes:
            self.store_limit_bytes = left_bytes
            self._answered_bytes = 0
        elif resident_bytes > self._answered_bytes or (is_over and now_s >= self._lowered_s + SETTLE_S):
            if self._answered_bytes and resident_bytes - self.aim_bytes <= limit_bytes * _SLIGHT_SHARE:
                left_bytes += self._answered_bytes - self.aim_bytes
            self.store_limit_bytes = min(self.store_limit_bytes, left_bytes)
            self._answered_bytes = resident_bytes
            self._lowered_s = now_s
        has_grown = heap_bytes - self.base_bytes > limit_bytes * _TRIM_SHARE
        trim = (is_over or has_grown) and now_s >= self._trimmed_s + SETTLE_S
        if trim:
            self._trimmed_s = now_s
        return Verdict(self.store_limit_bytes, trim, is_over and self.store_limit_bytes == self.floor_bytes)

    def _spike_bytes(self, buffer_bytes: int, now_s: float) -> int:
        """Return the part of the buffers that was free at some time in the last ``SPIKE_S``."""
        buffers = self._buffers
        buffers.append((now_s, buffer_bytes))
        while buffers[0][0] < now_s - SPIKE_S:
            buffers.popleft()
        return buffer_bytes - min(size for _, size in buffers)
