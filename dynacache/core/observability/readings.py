"""A node's figures at one moment, and the change between two moments."""

from collections import Counter, deque
from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from dynacache.core.observability.requests import RequestMeter


@attrs.frozen
class Reading:
    """The input of alerts, summaries and Prometheus metrics."""

    time_s: float
    values: Mapping[str, float]
    """Counters and gauges by name."""
    latency: Sequence[int]
    """The histogram of all key operations."""
    down: Mapping[str, str] = attrs.field(factory=dict)
    """Members of the ring that are ``dead`` or have ``left``, with that state."""
    unreachable: Sequence[str] = ()
    """Members that are alive according to gossip, but to which this node cannot send requests."""
    machine_of: Mapping[str, str] = attrs.field(factory=dict)
    """The machine of each member in ``down`` that names one."""
    hidden: Sequence[str] = ()
    """Members that this node cannot reach, although another can."""


@attrs.frozen
class Scrape:
    """A reading, and the figures with labels that only Prometheus asks for."""

    node: str
    zone: str
    reading: Reading
    meter: RequestMeter
    outcomes: Counter[tuple[str, str]]
    """By namespace label and outcome."""
    misses: Mapping[str, int]
    refused_commands: Mapping[str, int]
    namespace_entries: Mapping[str, int]
    namespace_bytes: Mapping[str, int]
    alerts: Sequence[Mapping[str, Any]]
    resident_bytes: int | None
    cpu_s: float
    conditions: Mapping[str, Sequence[str]]
    """Of this node and its peers, by node."""


@attrs.frozen
class Window:
    """The period between two readings."""

    first: Reading
    last: Reading

    def increase(self, name: str) -> float:
        """Return how much a counter grew. Counters start again when a node rejoins its cluster."""
        return max(0, self.last.values[name] - self.first.values[name])

    def rate(self, name: str) -> float:
        """Return a counter's growth per second."""
        seconds = self.last.time_s - self.first.time_s
        return self.increase(name) / seconds if seconds > 0 else 0.0

    def latency(self) -> list[int]:
        """Return the histogram of the requests that were answered in the period."""
        return [after - before for before, after in zip(self.first.latency, self.last.latency, strict=True)]


@attrs.define(eq=False)
class History:
    """The readings of the last ``length_s`` seconds, and one more."""

    length_s: float
    _readings: deque[Reading] = attrs.field(factory=deque, init=False)

    def add(self, reading: Reading) -> None:
        """Append the newest reading."""
        readings = self._readings
        readings.append(reading)
        while len(readings) > 1 and readings[1].time_s <= reading.time_s - self.length_s:
            readings.popleft()

    def window(self, seconds: float) -> Window:
        """Return the shortest period up to the newest reading that covers ``seconds``, or all that there is."""
        last = self._readings[-1]
        older = (each for each in reversed(self._readings) if each.time_s <= last.time_s - seconds)
        return Window(next(older, self._readings[0]), last)
