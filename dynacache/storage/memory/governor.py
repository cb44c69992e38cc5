"""Keeps the process's resident memory within ``memory.limit_bytes`` by adjusting the store's limit.

``first_limit`` gives the limit at startup. ``Governor`` then gets several measurements a second. It returns the new
limit, and whether to trim the allocator or compact the records.

While resident memory grows above the target, the limit drops by the growth plus up to half of the excess, or all of the
excess once the process limit is passed. Evicted entries free room inside the heap without shrinking it, so subtracting
the whole excess at every measurement would empty the store. If resident memory stays above the process limit, the limit
drops by half of the excess every ``SETTLE_S``.

Growth that buffers explain counts only once it has lasted for ``SPIKE_S``. A large value passes through them sooner
than evicting could give any memory back.

The limit rises only while the store is full: by half of the gap when memory is clearly below the target, and otherwise
in small probes. It never drops below a floor, because an empty cache does not help when something else uses the memory.
"""

from collections import deque

import attrs

from dynacache.config.memory import MemoryConfig
from dynacache.errors import InvalidOption
from dynacache.storage.memory.waste import SETTLE_S, Waste

__all__ = ["SPIKE_S", "Governor", "Verdict", "first_limit"]

SPIKE_S = 1.0
"""How long buffers must hold memory before entries are evicted for it."""

_FIRST_SHARE = 0.9
"""Of what is free at the start; the account is a few per cent below what the system counts, and growing is easy."""

_LEAST_SHARE = 0.25
"""A store with less of the limit than this is a mistake in the limit."""

_EXCESS_FACTOR = 8
"""By how many times the growth the excess is answered together with it, at most, while it is within the limit: a heap
that has reached its size still takes a page now and then, and each would cost half of the whole excess again."""

_RISE_SHARE = 0.01
"""Part of the whole limit by which the store's may rise in a second. What a trim has given back is missing for a moment
only: a limit that jumped after it would have to come down again at once, over the entries that it had let in."""

_BAND_SHARE = 0.01
_PROBE_SHARE = 0.0025
_ROOM_PART = 8
"""A probe adds no more than this part of the room that is left below the whole limit: a heap keeps what it has grown
by, and equal steps would lead it there."""

_GAPS_SHARE = 0.005
"""Part of the whole limit that must have been added to the waste before the next compaction: where something else fills
the memory, records are not copied again and again."""

_FULL_SHARE = 0.97


def first_limit(settings: MemoryConfig, resident_bytes: int) -> int:
    """Return the store's limit in bytes for a process that is ``resident_bytes`` large before it holds anything.

    Raises InvalidOption if that leaves too little.
    """
    limit_bytes = settings.limit_bytes
    room_bytes = int((limit_bytes * settings.aim_share - resident_bytes) * _FIRST_SHARE)
    if room_bytes < limit_bytes * _LEAST_SHARE:
        raise InvalidOption(
            f"memory.limit_bytes: got {limit_bytes}, expected at least"
            f" {int(resident_bytes / (settings.aim_share - _LEAST_SHARE / _FIRST_SHARE)) + 16}:"
            f" the process uses {resident_bytes} bytes without any data"
        )
    return room_bytes


@attrs.frozen
class Verdict:
    """What to do now: the store's limit, whether to trim the allocator, whether the floor stops it."""

    store_limit_bytes: int
    trim: bool
    at_floor: bool
    compact: bool = False
    """Whether records should be moved together: the process is beyond its limit, and has new gaps."""


@attrs.define(eq=False)
class Governor:
    """The feedback. ``store_limit_bytes`` is the limit it has settled on, ``first_bytes`` the one it began with."""

    settings: MemoryConfig
    first_bytes: int
    store_limit_bytes: int = attrs.field(init=False)
    resident_bytes: int = attrs.field(init=False, default=0)
    """The last measurement, without a spike."""
    base_bytes: int = attrs.field(init=False, default=0)
    """What was resident beside the store at the first measurement: the interpreter and what it has loaded."""

    _answered_bytes: int = attrs.field(init=False, default=0)
    """The resident memory up to which the limit has been lowered already."""
    _moved_s: float = attrs.field(init=False, default=0.0)
    _measured_s: float = attrs.field(init=False, default=0.0)
    _least_waste_bytes: int = attrs.field(init=False, default=0)
    """The least that was resident for nothing since a compaction was asked for."""
    _waste: Waste = attrs.field(init=False, factory=Waste)
    _buffers: deque[tuple[float, int]] = attrs.field(init=False, factory=deque)
    """The time and the buffered bytes of the measurements of the last ``SPIKE_S``."""

    def __attrs_post_init__(self) -> None:
        self.store_limit_bytes = self.first_bytes

    @property
    def floor_bytes(self) -> int:
        """What the store keeps whatever is measured."""
        return int(self.first_bytes * self.settings.floor_share)

    @property
    def aim_bytes(self) -> int:
        """Where resident memory is held."""
        return int(self.settings.limit_bytes * self.settings.aim_share)

    @property
    def _probe_bytes(self) -> int:
        return int(self.settings.limit_bytes * _PROBE_SHARE)

    def measured(
        self, resident_bytes: int, used_bytes: int, now_s: float, reserve_bytes: int = 0, buffer_bytes: int = 0
    ) -> Verdict:
        """Take a measurement, with what the store's account says at that moment, and what a full store keeps free."""
        resident_bytes -= min(self._spike_bytes(buffer_bytes, now_s), max(0, resident_bytes - self.resident_bytes))
        if not self.resident_bytes:
            self.base_bytes = resident_bytes - used_bytes
        self.resident_bytes = resident_bytes
        excess = resident_bytes - self.aim_bytes
        is_full = used_bytes >= self.store_limit_bytes * _FULL_SHARE
        held_bytes = used_bytes + reserve_bytes
        if excess > 0:
            self._lower(resident_bytes, excess, held_bytes, is_full, now_s)
        else:
            if not self._waste.settling:  # what a trim gave back comes back, which is no growth
                self._answered_bytes = self.aim_bytes
            if is_full:
                self._raise(-excess, now_s)
        self._measured_s = now_s
        floor_bytes = self.floor_bytes
        self.store_limit_bytes = max(floor_bytes, min(self.store_limit_bytes, self.settings.limit_bytes))
        at_floor = resident_bytes > self.settings.limit_bytes and self.store_limit_bytes == floor_bytes
        waste_bytes = resident_bytes - self.base_bytes - used_bytes
        is_pressing = resident_bytes > self.settings.pressing_bytes
        is_worth_it = self._waste.calls_for_trim(waste_bytes, used_bytes, now_s, is_pressing)  # below the aim as well
        trim = is_worth_it and excess > 0
        if trim:
            self._waste.trimmed(waste_bytes, now_s)
        self._least_waste_bytes = min(self._least_waste_bytes, waste_bytes)
        compact = is_pressing and waste_bytes - self._least_waste_bytes > self.settings.limit_bytes * _GAPS_SHARE
        if compact:
            self._least_waste_bytes = waste_bytes
        return Verdict(self.store_limit_bytes, trim, at_floor, compact)

    def _spike_bytes(self, buffer_bytes: int, now_s: float) -> int:
        """Return the part of the buffers that was free at some time in the last ``SPIKE_S``."""
        buffers = self._buffers
        buffers.append((now_s, buffer_bytes))
        while buffers[0][0] < now_s - SPIKE_S:
            buffers.popleft()
        return buffer_bytes - min(size for _, size in buffers)

    def _lower(self, resident_bytes: int, excess: int, held_bytes: int, is_full: bool, now_s: float) -> None:
        """Lower the limit if that is due, or raise it a little to see whether the heap has found room."""
        # What is held may be far above the limit still, which is on its way down: only growth is taken off it again.
        growth = resident_bytes - max(self._answered_bytes, self.aim_bytes)
        if growth > 0:
            more = excess
            if resident_bytes <= self.settings.limit_bytes:
                more = min(excess // 2, _EXCESS_FACTOR * growth)
            self.store_limit_bytes = min(self.store_limit_bytes - growth, held_bytes - growth - more)
        elif is_full and now_s - self._moved_s >= SETTLE_S:
            room_bytes = self.settings.limit_bytes - resident_bytes
            if room_bytes < 0:
                self.store_limit_bytes = min(self.store_limit_bytes, held_bytes - (excess + 1) // 2)
            else:
                self.store_limit_bytes += min(self._probe_bytes, room_bytes // _ROOM_PART)
        else:
            return
        self._answered_bytes = resident_bytes
        self._moved_s = now_s

    def _raise(self, gap_bytes: int, now_s: float) -> None:
        if gap_bytes > self.settings.limit_bytes * _BAND_SHARE:
            since_s = min(1.0, now_s - self._measured_s)
            self.store_limit_bytes += min(gap_bytes // 2, int(self.settings.limit_bytes * _RISE_SHARE * since_s))
        elif now_s - self._moved_s >= SETTLE_S:
            self.store_limit_bytes += self._probe_bytes
        else:
            return
        self._moved_s = now_s
