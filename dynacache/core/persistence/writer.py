"""Writes batches to a data directory. The server runs this in a thread, one batch at a time.

The manifest changes only after what it names is synced, and a file is removed only after the manifest has stopped
naming it. So a crash at any point leaves a readable log.

A file is never written again after an error, because a repeated ``fsync`` may report success for data that the kernel
has dropped. The next batch starts a new log instead, which replaces the old one once its snapshot is complete.
"""

import enum
from contextlib import suppress

import attrs

from dynacache.core.persistence.directory import Directory
from dynacache.core.persistence.layout import (
    DAMAGED_SUFFIX,
    MANIFEST,
    Frame,
    Kind,
    Manifest,
    segment_name,
    segment_number,
)
from dynacache.core.persistence.reader import Stored


class Start(enum.Enum):
    """Where a batch is written."""

    RESUME = enum.auto()
    """After the last valid frame that was found at startup."""
    SEGMENT = enum.auto()
    """In a new segment of the log, in which a snapshot begins."""
    LOG = enum.auto()
    """In a new log. It counts only once its snapshot is complete."""


@attrs.define(eq=False)
class Batch:
    """Work for the writer, in the order of the fields."""

    start: Start | None = None
    frames: list[Frame] = attrs.field(factory=list)
    sync: bool = False
    ends_snapshot: bool = False
    """The current segment now holds everything, so the others are removed."""
    is_last: bool = False
    """The process stops. The final size is recorded, so that a truncated file is noticed."""


@attrs.define(eq=False)
class LogWriter:
    """The only code that changes a data directory."""

    directory: Directory
    node: str
    stored: Stored
    _segments: dict[int, int] = attrs.field(init=False)
    """The size of each segment of the log that is being written. The last is the current one."""
    _unlisted: int | None = attrs.field(init=False, default=None)
    """The segment of a new log that the manifest does not name yet."""
    _has_started: bool = attrs.field(init=False, default=False)

    def __attrs_post_init__(self) -> None:
        self._segments = dict(self.stored.segments)

    @property
    def size_bytes(self) -> int:
        """The size of the log."""
        return sum(self._segments.values())

    def perform(self, batch: Batch) -> None:
        """Write a batch. Raises ``OSError``, after which the next batch must start a new log."""
        try:
            self._perform(batch)
        except OSError:
            self.abandon()
            raise
        finally:
            self._has_started = True

    def abandon(self) -> None:
        """Remove a new log whose snapshot will not be completed."""
        with suppress(OSError):
            self._drop_unlisted()

    def _perform(self, batch: Batch) -> None:
        if batch.start is Start.RESUME:
            self._resume()
        elif batch.start is Start.SEGMENT:
            self._add_segment()
        elif batch.start is Start.LOG:
            self._start_log()
        number = max(self._segments)
        self._append(number, batch.frames)
        if not batch.sync:
            return
        self.directory.sync(segment_name(number))
        if batch.ends_snapshot:
            self._segments = {number: self._segments[number]}
            self._unlisted = None
            self._write_manifest()
            self._remove_others()
        elif batch.is_last:
            self._write_manifest()
        else:
            self._append(number, [Frame(Kind.SYNCED)])

    def _append(self, number: int, frames: list[Frame]) -> None:
        for frame in frames:
            pieces = frame.encode(number, self._segments[number])
            self.directory.append(segment_name(number), *pieces)
            self._segments[number] += sum(map(len, pieces))

    def _resume(self) -> None:
        number = max(self._segments)
        self.directory.truncate(segment_name(number), self._segments[number])
        self.directory.sync(segment_name(number))
        self._remove_others()

    def _add_segment(self) -> None:
        number = max(self._segments)
        self.directory.sync(segment_name(number))
        self.directory.replace(segment_name(number + 1), b"")
        self._segments[number + 1] = 0
        self._write_manifest()

    def _start_log(self) -> None:
        """The new log skips a number, which keeps it apart from the old one even if the manifest is lost."""
        self._drop_unlisted()
        sizes = self.directory.sizes()
        numbers = [number for name in sizes if (number := segment_number(name.partition(DAMAGED_SUFFIX)[0]))]
        if MANIFEST not in sizes and not numbers:
            self.directory.replace(MANIFEST, Manifest(self.node, {}).encode())
        number = max([*numbers, *self._segments], default=-1) + 2
        if not self._has_started and MANIFEST not in self.stored.damaged:
            self._remove_unfinished()
        self.directory.replace(segment_name(number), b"")
        self._segments = {number: 0}
        self._unlisted = number

    def _remove_unfinished(self) -> None:
        """Remove the new logs that earlier processes did not complete, because this one needs their room."""
        for name in sorted(self.directory.sizes()):
            number = segment_number(name)
            if number is not None and number not in self.stored.segments:
                self.directory.remove(name)

    def _drop_unlisted(self) -> None:
        number = self._unlisted
        self._unlisted = None
        if number is not None:
            self.directory.remove(segment_name(number))

    def _write_manifest(self) -> None:
        self.directory.replace(MANIFEST, Manifest(self.node, self._segments).encode())

    def _remove_others(self) -> None:
        for name in sorted(self.directory.sizes()):
            number = segment_number(name)
            if name in self.stored.damaged and number is not None:
                self.directory.rename(name, name + DAMAGED_SUFFIX)
            elif number is not None and number not in self._segments:
                self.directory.remove(name)
