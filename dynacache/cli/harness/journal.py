"""A compact record of every write that a workload makes.

A write is recorded before it is sent. Its end time is infinity until it is acknowledged, and NaN if it was definitely
refused. Each value carries its key, writer and sequence number, so a read identifies the write it came from.
"""

import math
from array import array

import attrs


@attrs.frozen
class Stamp:
    """Identifies the write that a value comes from."""

    key: bytes
    writer: int
    sequence: int


@attrs.frozen
class Write:
    """One write, with its start and end times."""

    writer: int
    sequence: int
    began_at: float
    ended_at: float

    @property
    def acknowledged(self) -> bool:
        """Whether the write was acknowledged."""
        return math.isfinite(self.ended_at)

    @property
    def refused(self) -> bool:
        """Whether the write was definitely not applied."""
        return math.isnan(self.ended_at)


@attrs.define(eq=False)
class Journal:
    """The writes of one writer, by sequence number."""

    writer: int
    key_positions: "array[int]" = attrs.field(factory=lambda: array("L"))
    began: "array[float]" = attrs.field(factory=lambda: array("d"))
    ended: "array[float]" = attrs.field(factory=lambda: array("d"))

    def begin(self, key_position: int, now: float) -> int:
        """Record a write that is about to be sent; return its sequence number."""
        self.key_positions.append(key_position)
        self.began.append(now)
        self.ended.append(math.inf)
        return len(self.began) - 1

    def acknowledge(self, sequence: int, now: float) -> None:
        """Record that a write was acknowledged."""
        self.ended[sequence] = now

    def refuse(self, sequence: int) -> None:
        """Record that a write was definitely not applied."""
        self.ended[sequence] = math.nan

    def write(self, sequence: int) -> Write:
        """Return one write."""
        return Write(self.writer, sequence, self.began[sequence], self.ended[sequence])


def stamp(key: bytes, writer: int, sequence: int, size: int) -> bytes:
    """Return a value that identifies its write, padded to `size` bytes."""
    head = b"%d %d %b\n" % (writer, sequence, key)
    return head + b"." * (size - len(head))


def read_stamp(value: object) -> Stamp | None:
    """Return a value's stamp, or None if it has none."""
    if not isinstance(value, bytes):
        return None
    head, newline, _ = value.partition(b"\n")
    fields = head.split(b" ", 2)
    if not newline or len(fields) < 3 or not (fields[0].isdigit() and fields[1].isdigit()):
        return None
    return Stamp(fields[2], int(fields[0]), int(fields[1]))
