"""Watermarks: how much a replica may have forgotten.

A replica that discards a tombstone or a ghost raises the watermark of its partition to that entry's timestamp. If it
holds nothing for a key, it cannot tell whether a record below the watermark is current or was superseded.

A watermark close to the present would also cover writes to other keys that are still in flight. A recent entry
therefore leaves a *trace*, its exact timestamp by key, and joins the watermark only ``trace_ms`` later.
"""

from collections.abc import Iterable
from typing import Final

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS

TRACE_LIMIT: Final = 8_192
"""The least ``Watermarks.trace_limit``. So many traces take about 1 MiB."""

_LIMIT_BYTES_PER_TRACE: Final = 32_768


def trace_limit_for(limit_bytes: int) -> int:
    """Return the traces per generation for a store of this size."""
    return max(TRACE_LIMIT, limit_bytes // _LIMIT_BYTES_PER_TRACE)


class _Generation:
    """The traces of one period."""

    since_ms: int
    times: dict[int, int]
    """Timestamps by ``partition << 64 | fingerprint``."""

    highest: dict[int, int]
    """The newest of them by partition."""

    def __init__(self, since_ms: int) -> None:
        self.since_ms = since_ms
        self.times = {}
        self.highest = {}


class Watermarks:
    """The watermarks of one node, as hybrid timestamps."""

    trace_ms: int
    """How long a write can be in flight."""

    highest: dict[int, int]
    """By partition, the watermark including all traces."""

    newest: int
    """The highest watermark of this node or of a peer."""

    trace_limit: int
    """Traces in each of the two generations. Beyond it the older generation joins the watermarks early."""

    _untraced: dict[int, int]
    _current: _Generation
    _previous: _Generation

    def __init__(self) -> None:
        self.trace_ms = 6_000
        self.highest = {}
        self.newest = 0
        self.trace_limit = TRACE_LIMIT
        self._untraced = {}
        self._current = _Generation(0)
        self._previous = _Generation(0)

    def of(self, partition: int) -> int:
        """Return the watermark for keys that have no trace."""
        return self._untraced.get(partition, 0)

    def trace(self, partition: int, fingerprint: int) -> int:
        """Return the timestamp of a key's recently discarded entry, or 0."""
        return self._time_of(partition << 64 | fingerprint)

    def _time_of(self, name: int) -> int:
        return self._current.times.get(name) or self._previous.times.get(name, 0)

    def forget(self, partition: int, entries: Iterable[tuple[int, int]], now_ms: int) -> None:
        """Cover discarded entries, given as (fingerprint, timestamp)."""
        recent = now_ms - self.trace_ms << COUNTER_BITS
        untraced = 0
        for fingerprint, time in entries:
            if time > recent:
                self._add_trace(partition, fingerprint, time, now_ms)
            elif time > untraced:
                untraced = time
        self.raise_to(partition, untraced)

    def raise_to(self, partition: int, time: int) -> None:
        """Raise the watermark for all keys of a partition."""
        _raise(self._untraced, partition, time)
        _raise(self.highest, partition, time)
        self.newest = max(self.newest, time)

    def clear(self, partition: int) -> None:
        """Reset a partition that this node no longer holds."""
        for times in (self._untraced, self.highest, self._current.highest, self._previous.highest):
            times.pop(partition, None)

    def tend(self, now_ms: int) -> None:
        """Fold old traces into the watermarks, and lower watermarks that a wrong clock put in the future."""
        if self.newest >> COUNTER_BITS > now_ms + self.trace_ms:
            self.newest = now_ms << COUNTER_BITS
            self.highest = {partition: min(time, self.newest) for partition, time in self.highest.items()}
            self._untraced = dict(self.highest)
            self._previous, self._current = _Generation(0), _Generation(now_ms)
        elif not 0 <= now_ms - self._current.since_ms < self.trace_ms:
            self._rotate(now_ms)

    def _add_trace(self, partition: int, fingerprint: int, time: int, now_ms: int) -> None:
        if len(self._current.times) >= self.trace_limit:
            self._rotate(now_ms)
        name = partition << 64 | fingerprint
        self._current.times[name] = max(time, self._time_of(name))
        _raise(self._current.highest, partition, time)
        _raise(self.highest, partition, time)
        self.newest = max(self.newest, time)

    def _rotate(self, now_ms: int) -> None:
        for partition, time in self._previous.highest.items():
            _raise(self._untraced, partition, time)
        self._previous, self._current = self._current, _Generation(now_ms)


def _raise(times: dict[int, int], partition: int, time: int) -> None:
    if time > times.get(partition, 0):
        times[partition] = time
