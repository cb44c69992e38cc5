"""What a played scenario leaves behind. Times are seconds since its load began."""

from collections.abc import Mapping, Sequence

import attrs

from dynacache.common.versioning.records import packed
from dynacache.common.versioning.records.ttl_extension import marked

from ..recording.history import KeyHint, StoreEvent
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
class History:
    """Every call, and every change to a replica or hint."""

    calls: Sequence[Call]
    """In the order in which they began."""
    changes: Sequence[StoreEvent]
    owners: Mapping[str, Sequence[str]]
    """At the end, for each key of a plain value."""
    remains: Remains
    hints: int = 0
    """As the nodes counted them. Those that hold only a key are in ``key_hints``, and not among the changes."""
    unfinished: str = ""
    """What the cluster still had to do when the wait for it ended."""
    had_hot_keys: bool = False
    trace: str = ""
    ring_changes: Sequence[RingChange] = ()
    warnings: Sequence[str] = ()
    """About faults that probably do not test what the file means."""
    key_hints: Sequence[KeyHint] = ()


def is_visible(change: StoreEvent) -> bool:
    """Return whether a change does more than set local flags, or the mark that allows the extension of a TTL."""
    before = change.before
    return before is None or not (packed.same(before, change.after) or packed.same(marked(before), change.after))


def encode_value(number: int, size: int) -> bytes:
    """Return the bytes that a client stores."""
    return (b"v%d" % number).ljust(size, _PADDING)


def decode_value(stored: bytes) -> int:
    """Return the number of a stored value."""
    return int(stored.rstrip(_PADDING).rpartition(b"v")[2])
