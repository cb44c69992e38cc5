"""Summarizes the end of a catalogue's journal, so that a peer can prove that it has those changes without a pull.

An invalidation marker is pushed by its author, so a replica's journal grows by changes that the coordinator of a read
has received too. A *summary* is ``[position, author, number, author, number, ...]``. It says that the journal after
``position`` holds only markers of these authors, up to these numbers (``marker_log``). A node that has the journal up
to ``position``, and has applied those markers, has all of it.

A summary is true whoever receives it and whatever was lost before. Each continues the last one on its connection only
to keep it short.
"""

from typing import Final

import attrs

from dynacache.common.wire.marker_names import MARKER_PREFIX
from dynacache.core.metadata.marker_log import MarkerLog, author_and_number

AUTHORS_LIMIT: Final = 256
_CONNECTIONS_LIMIT: Final = 2_048


@attrs.frozen
class _Author:
    number: int
    """The highest number among its markers."""
    sequence: int
    """The journal position of the one that was merged last."""


@attrs.define(eq=False)
class RecentMarkers:
    """The markers at the end of one journal, by author."""

    _start: int = 0
    """After this position, the journal holds only markers of ``_authors``."""
    _end: int = 0
    _authors: dict[int, _Author] = attrs.field(factory=dict)
    """In the order of their positions."""
    _reported: dict[int, int] = attrs.field(factory=dict)
    """By connection, the position up to which its last summary reached."""

    def add(self, sequence: int, name: bytes, value: bytes) -> None:
        """Record the journal's next change."""
        self._end = sequence
        if not name.startswith(MARKER_PREFIX) or not MarkerLog.is_numbered(value):
            self._start = sequence
            self._authors.clear()
            return
        author, number = author_and_number(value)
        if earlier := self._authors.pop(author, None):
            number = max(number, earlier.number)
        self._authors[author] = _Author(number, sequence)
        if len(self._authors) > AUTHORS_LIMIT:
            oldest = next(iter(self._authors))
            self._start = self._authors.pop(oldest).sequence

    def summary_for(self, connection: int) -> list[int] | None:
        """Return a summary of what is new since the last call for a connection, or None if no marker is."""
        position = max(self._start, self._reported.get(connection, 0))
        if position == self._end:
            return None
        if len(self._reported) >= _CONNECTIONS_LIMIT:  # most of them have closed
            self._reported.clear()
        self._reported[connection] = self._end
        summary = [position]
        for author, latest in reversed(self._authors.items()):
            if latest.sequence <= position:
                break
            summary += (author, latest.number)
        return summary


def is_covered(summary: object, known_position: int, log: MarkerLog) -> bool:
    """Return whether a node has all of a peer's journal, given an unchecked summary and how much of it is known."""
    if type(summary) is not list or len(summary) % 2 == 0 or set(map(type, summary)) != {int}:
        return False
    position, *markers = summary
    return position <= known_position and all(map(log.has_applied, markers[::2], markers[1::2]))
