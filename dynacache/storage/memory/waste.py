"""Decides when to *trim*: to pause while the allocator returns free pages to the operating system.

*Waste* is resident memory that neither the store nor the interpreter accounts for. Trimming pays after the typical
value size has changed, when half of the heap may be gaps. But a heap of mixed sizes needs some gaps, and takes them
back within a second. So the waste that remains after a trim counts as needed. Only new waste triggers another trim at
once, and each trim that does not help doubles the wait for the next.
"""

import attrs

__all__ = ["SETTLE_S", "Waste"]

SETTLE_S = 2.0
"""What an eviction or a trim frees should show in resident memory by then."""

_WASTE_SHARE = 0.2
"""Part of what the store counts that may be resident for nothing before a trim."""
_WASTE_BYTES = 8 * 1024 * 1024
"""What must have been added to what the last trim left before the next one comes at once."""
_TRIM_AGAIN_S = 5.0
"""Where less was added a trim is tried again after so long: what it did not give back lies between entries that go."""
_PRESSING_AGAIN_S = 1.0
"""The time between trims while the process is clearly beyond its whole limit."""
_TRIM_AGAIN_MOST_S = 300.0
"""The longest that this time becomes: it doubles with each trim after which as much is resident for nothing."""


@attrs.define(eq=False)
class Waste:
    """Tells when a trim is worth its pause, from what is resident for nothing."""

    settling: bool = attrs.field(init=False, default=False)
    """A trim was asked for less than ``SETTLE_S`` ago."""

    _needed_bytes: int = attrs.field(init=False, default=0)
    """What was resident for nothing when the last trim had settled."""
    _before_bytes: int = attrs.field(init=False, default=0)
    """What was resident for nothing when the last trim was asked for."""
    _trimmed_s: float = attrs.field(init=False, default=-_TRIM_AGAIN_S)
    _again_s: float = attrs.field(init=False, default=_TRIM_AGAIN_S)

    def calls_for_trim(self, waste_bytes: int, used_bytes: int, now_s: float, is_pressing: bool = False) -> bool:
        """Take a measurement of what is resident for nothing beside ``used_bytes``; return whether a trim is worth its
        pause. Not only a question: it also ends ``settling`` and judges the last trim, so ask every time.

        ``is_pressing`` says that the process is clearly beyond its whole limit: then even a second without that memory
        is worth a pause, whatever the account says.
        """
        if is_pressing:
            return now_s - self._trimmed_s >= _PRESSING_AGAIN_S
        tolerated_bytes = int(used_bytes * _WASTE_SHARE)
        much_bytes = min(_WASTE_BYTES, tolerated_bytes)
        if self.settling:
            if now_s - self._trimmed_s < SETTLE_S:
                return False
            self.settling, self._needed_bytes = False, waste_bytes
            has_helped = self._before_bytes - waste_bytes >= much_bytes // 2
            self._again_s = _TRIM_AGAIN_S if has_helped else min(2 * self._again_s, _TRIM_AGAIN_MOST_S)
        is_due = now_s - self._trimmed_s >= self._again_s
        return waste_bytes > tolerated_bytes and (is_due or waste_bytes - self._needed_bytes > much_bytes)

    def trimmed(self, waste_bytes: int, now_s: float) -> None:
        """Note that a trim is asked for."""
        self._before_bytes, self._trimmed_s, self.settling = waste_bytes, now_s, True
