"""What a played scenario leaves behind. Times are seconds since its load began."""

from collections.abc import Mapping, Sequence

import attrs

from ..recording.history import StoreEvent

_PADDING = b"."


@attrs.define(eq=False)
class Call:
    """One get or set, with its retries."""

    client: str
    """Empty for the write of a key's initial value."""
    key: str
    is_write: bool
    begin_s: float
    end_s: float = 0.0
    value: int | None = None
    """The number of the value that was written or read, counted for each key from 0. None is a miss."""
    error: str = ""
    is_refused: bool = False
    """Its error said that nothing was changed."""

    @property
    def is_acknowledged(self) -> bool:
        """Whether it is a write that succeeded."""
        return self.is_write and not self.error


@attrs.frozen
class History:
    """Every call, and every change to a replica or hint."""

    calls: Sequence[Call]
    """In the order in which they began."""
    changes: Sequence[StoreEvent]
    owners: Mapping[str, Sequence[str]]
    """By key, at the end."""
    hints: int = 0
    """As the nodes counted them. Hints that hold only a key are not among the changes."""
    unfinished: str = ""
    """What the cluster still had to do when the wait for it ended."""
    had_hot_keys: bool = False
    trace: str = ""


def encode_value(number: int, size: int) -> bytes:
    """Return the bytes that a client stores."""
    return (b"v%d" % number).ljust(size, _PADDING)


def decode_value(stored: bytes) -> int:
    """Return the number of a stored value."""
    return int(stored.rstrip(_PADDING).rpartition(b"v")[2])
