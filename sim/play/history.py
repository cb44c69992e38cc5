"""What a played scenario leaves behind. Times are seconds since its load began."""

from collections.abc import Mapping, Sequence

import attrs

from ..recording.history import StoreEvent
from ..report.recording import Recording
from .load import Call
from .ring_changes import RingChange

_PADDING = b"."


@attrs.frozen
class Remains:
    """What a client read after the run."""

    at_rest: set[str]
    """The keys at rest that still had their value."""
    counters: Mapping[str, int]
    members: Mapping[str, set[int]]
    queues: Mapping[str, Sequence[int]] = attrs.field(factory=dict)


@attrs.frozen
class Hints:
    """As the nodes counted them. Those that hold only a key are not among the changes."""

    stored: int = 0
    """Counts each write, although the writes of one key share a hint."""
    delivered: int = 0
    dropped: int = 0


@attrs.frozen
class History:
    """Every call, and every change to a replica or hint."""

    calls: Sequence[Call]
    """In the order in which they began."""
    changes: Sequence[StoreEvent]
    owners: Mapping[str, Sequence[str]]
    """At the end, for each key in the replicated store. Locks and tags are elsewhere."""
    remains: Remains
    hints: Hints = attrs.field(factory=Hints)
    unfinished: str = ""
    """What the cluster still had to do when the wait for it ended."""
    had_hot_keys: bool = False
    trace: str = ""
    zero_s: float = 0.0
    """The world's time when the load began."""
    ring_changes: Sequence[RingChange] = ()
    warnings: Sequence[str] = ()
    """About faults that probably do not test what the file means."""
    recording: Recording | None = None
    """If one was asked for."""


def encode_value(number: int, size: int) -> bytes:
    """Return the bytes that a client stores."""
    return (b"v%d" % number).ljust(size, _PADDING)


def name_value(_flags: int, stored: bytes) -> str:
    """Name a stored value, for a report."""
    return f"v{decode_value(stored)}"


def decode_value(stored: bytes) -> int:
    """Return the number of a stored value."""
    return int(stored.rstrip(_PADDING).rpartition(b"v")[2])
