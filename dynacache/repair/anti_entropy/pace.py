"""The rate limit of anti-entropy: a token bucket, and a pause while clients keep the node busy.

The burst is one second's worth plus one message. Messages are never split, so the bucket can go into debt. A busy node
still takes one step every ``busy_pause_s``.
"""

import attrs


@attrs.define(eq=False)
class Pace:
    """One node's rate limiter. Times are monotonic seconds."""

    bytes_per_s: int
    pause_load: float
    busy_pause_s: float
    moved_bytes: int = 0
    pauses: int = 0
    """The number of steps that had to wait."""

    _room_bytes: float = attrs.field(init=False)
    _counted_s: float = 0.0
    _stepped_s: float = float("-inf")

    def __attrs_post_init__(self) -> None:
        self._room_bytes = float(self.bytes_per_s)

    def ready_s(self, now_s: float, load: float) -> float:
        """Return the earliest time of the next step."""
        self._fill(now_s)
        ready_s = now_s if self._room_bytes > 0 else now_s - self._room_bytes / self.bytes_per_s
        if load >= self.pause_load:
            ready_s = max(ready_s, self._stepped_s + self.busy_pause_s)
        self.pauses += ready_s > now_s
        return ready_s

    def room_bytes(self, now_s: float) -> int:
        """Return the bytes available now, or 0 in debt."""
        self._fill(now_s)
        return max(0, int(self._room_bytes))

    def stepped(self, now_s: float) -> None:
        self._stepped_s = now_s

    def moved(self, size_bytes: int, now_s: float) -> None:
        """Count bytes sent or received."""
        self._fill(now_s)
        self.moved_bytes += size_bytes
        self._room_bytes -= size_bytes

    def _fill(self, now_s: float) -> None:
        elapsed_s = max(0.0, now_s - self._counted_s)
        self._counted_s = now_s
        self._room_bytes = min(float(self.bytes_per_s), self._room_bytes + elapsed_s * self.bytes_per_s)
