"""A scenario: a cluster, its clients and their load, faults at fixed times, and bounds on the result."""

import math
from collections.abc import Mapping
from itertools import pairwise
from typing import NamedTuple

import attrs

from dynacache.types import Level

from ..faults.schedule import Fault
from ..faults.wording import effect_of, seconds
from ..options import Options


@attrs.frozen
class Load:
    """What each client does."""

    rate: float
    """Calls per second. A call does not wait for earlier ones."""
    reads: float
    keys: int
    shared: bool
    value_size: int


@attrs.frozen
class Event:
    """One ``[[fault]]`` table, which may hit several nodes."""

    begin_s: float
    end_s: float
    faults: tuple[Fault, ...]
    place: str
    """The file and line, for errors."""

    @property
    def kind(self) -> str:
        """The kind of its faults."""
        return self.faults[0].kind

    @property
    def text(self) -> str:
        """When it happens, and what."""
        when = f"from {seconds(self.begin_s)} to" if self.end_s > self.begin_s else "at"
        return f"{when} {seconds(self.end_s)}: {'; '.join(map(effect_of, self.faults))}"


class Bound(NamedTuple):
    """The range in which a total is expected."""

    least: float = 0
    most: float = math.inf


class Phase(NamedTuple):
    """A time in which no fault begins or ends."""

    name: str
    begin_s: float
    end_s: float


@attrs.frozen
class Scenario:
    """Everything that determines a run, together with a seed."""

    name: str
    cluster: Options
    zones: Mapping[str, list[str]]
    duration_s: float
    clients: tuple[str, ...]
    write_level: Level
    read_level: Level
    timeout_s: float
    load: Load
    events: tuple[Event, ...] = ()
    """In order of time."""
    expected: Mapping[str, Bound] = attrs.field(factory=dict)

    @property
    def latency_s(self) -> float:
        """The mean time that a message takes."""
        return self.cluster.delay_minimum_s + self.cluster.delay_mean_s

    @property
    def keys(self) -> list[str]:
        """The keys of all clients."""
        return list(dict.fromkeys(key for client in self.clients for key in self.keys_of(client)))

    def keys_of(self, client: str) -> list[str]:
        """Return the keys that a client uses."""
        prefix = "" if self.load.shared else f"{client}:"
        return [f"{prefix}k{number}" for number in range(1, self.load.keys + 1)]

    def phases(self) -> list[Phase]:
        """Divide the run wherever a fault begins or ends."""
        edges_s = {0.0, self.duration_s, *(at_s for event in self.events for at_s in (event.begin_s, event.end_s))}
        return [Phase(self._phase_at(begin_s), begin_s, end_s) for begin_s, end_s in pairwise(sorted(edges_s))]

    def _phase_at(self, at_s: float) -> str:
        ends_s = {str(number): event.end_s for number, event in enumerate(self.events, 1) if event.begin_s <= at_s}
        if not ends_s:
            return "before" if self.events else "no fault"
        active = [number for number, end_s in ends_s.items() if at_s < end_s]
        last = [number for number, end_s in ends_s.items() if end_s == at_s]
        word = "during" if active else "after"
        return f"{word} {'+'.join(active or last)}" if len(self.events) > 1 else word
