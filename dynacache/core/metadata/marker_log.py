"""Tracks which invalidations a node has applied and which it has retired.

Each process numbers the markers that it creates; the number is the value of the catalogue entry. A node knows, per
author, up to which number it has applied them all. That is a version vector, and nodes exchange it when they pull each
other's catalogue.

A node *retires* a marker by dropping it once its own data has been swept. It remembers only the highest retired number
per author, and one *watermark* per namespace: the newest timestamp among the retired tags, and among the retired
patterns. A node whose applied number is below a peer's retired number has *missed* invalidations that nobody can name
any more, and must distrust what it holds below the watermarks.

Markers created by protocol version 1 have no number. They are never retired, and expire by age.
"""

import struct
from collections.abc import Mapping

import attrs

from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, parse_marker_name

_NUMBER = struct.Struct(">QQ")
"""The author's incarnation and the marker's number."""


@attrs.define
class Progress:
    """How far a node is with one author's markers."""

    applied: int = 0
    """All markers up to this number have been applied."""
    retired: int = 0
    """Some markers up to this number may have been dropped."""
    stamp: int = 0
    """The timestamp of the author's newest marker."""


Report = Mapping[int, Progress]
"""A node's progress by author."""

_UNKNOWN = Progress()


def author_and_number(value: bytes) -> tuple[int, int]:
    """Return the incarnation of a numbered marker's author, and its number."""
    return _NUMBER.unpack(value)


def parse_watermarks(pairs: list[tuple[bytes, int]]) -> dict[bytes, int]:
    """Parse a peer's watermarks. Raises ``TypeError`` or ``ValueError`` if they are malformed."""
    for name, stamp in pairs:
        if parse_marker_name(name)[0] not in (ALL_TAGS, FLUSH) or type(stamp) is not int:
            raise ValueError(f"watermark: got {name!r:.80} with {stamp!r:.40}")
    return dict(pairs)


@attrs.define(eq=False)
class MarkerLog:
    """One node's progress by author, and its watermarks by the name of the namespace-wide marker they stand for."""

    incarnation: int
    authors: dict[int, Progress] = attrs.field(factory=dict)
    watermarks: dict[bytes, int] = attrs.field(factory=dict)
    _issued: int = 0
    _horizon: int = 0
    """Retired markers older than this have expired."""

    def issue(self, stamp: int) -> bytes:
        """Return the catalogue value for a new marker of this node."""
        self._issued += 1
        own = self._progress(self.incarnation)
        own.applied = self._issued
        own.stamp = stamp
        return _NUMBER.pack(self.incarnation, self._issued)

    def receive(self, stamp: int, value: bytes) -> None:
        """Count a marker that came from a peer and has been merged."""
        if self.is_numbered(value):
            author, number = _NUMBER.unpack(value)
            progress = self._progress(author)
            progress.applied += number == progress.applied + 1
            progress.stamp = max(progress.stamp, stamp)

    def was_retired(self, value: bytes) -> bool:
        """Return whether a marker was applied before and may have been retired, so that it must not be merged again."""
        if not self.is_numbered(value):
            return False
        author, number = _NUMBER.unpack(value)
        progress = self.authors.get(author, _UNKNOWN)
        return bool(number <= min(progress.applied, progress.retired))

    @staticmethod
    def is_numbered(value: bytes) -> bool:
        """Return whether a marker's catalogue value holds a number."""
        return len(value) == _NUMBER.size

    def may_retire(self, value: bytes) -> bool:
        """Return whether all earlier markers of a numbered marker's author have been applied."""
        return self.has_applied(*author_and_number(value))

    def has_applied(self, author: int, number: int) -> bool:
        """Return whether all of an author's markers up to a number have been applied."""
        return number <= self.authors.get(author, _UNKNOWN).applied

    def retire(self, value: bytes, watermark: bytes, stamp: int) -> None:
        """Record that a numbered marker is dropped behind a watermark."""
        author, number = _NUMBER.unpack(value)
        progress = self._progress(author)
        progress.retired = max(progress.retired, number)
        self.watermarks[watermark] = max(stamp, self.watermarks.get(watermark, 0))

    def rows(self) -> list[list[int]]:
        """Return this node's report in its wire form."""
        return [[author, each.applied, each.retired, each.stamp] for author, each in self.authors.items()]

    def parse_report(self, rows: object) -> Report:
        """Parse a peer's ``rows`` without its expired markers. Raises ``TypeError`` or ``ValueError``."""
        if type(rows) is not list or not all(type(number) is int for row in rows for number in row):
            raise TypeError("the progress of invalidations is a list of lists of numbers")
        return {
            author: Progress(applied, retired if stamp >= self._horizon else 0, stamp)
            for author, applied, retired, stamp in rows
        }

    def has_missed(self, peer: Report) -> bool:
        """Return whether a peer has retired markers that this node has not applied."""
        return _lacks(self.authors, peer)

    def is_missed_by(self, peer: Report) -> bool:
        """Return whether this node has retired markers that a peer has not applied."""
        return _lacks(peer, self.authors)

    def adopt_retired(self, peer: Report, watermarks: Mapping[bytes, int]) -> None:
        """Take over what a peer has retired, so that third nodes learn of it here too."""
        for author, theirs in peer.items():
            ours = self._progress(author)
            ours.retired = max(ours.retired, theirs.retired)
            ours.stamp = max(ours.stamp, theirs.stamp)
        for name, stamp in watermarks.items():
            self.watermarks[name] = max(stamp, self.watermarks.get(name, 0))

    def adopt_applied(self, peer: Report) -> None:
        """Catch up with a peer whose whole catalogue has been pulled."""
        for author, theirs in peer.items():
            ours = self._progress(author)
            ours.applied = max(ours.applied, theirs.applied)
            ours.stamp = max(ours.stamp, theirs.stamp)

    def expire(self, now: int, retention: int) -> None:
        """Forget what is older than ``retention``, in hybrid time.

        An author's applied number is kept twice as long, so that no peer still holds a retired number against it.
        """
        self._horizon = now - retention
        self.watermarks = {name: stamp for name, stamp in self.watermarks.items() if stamp >= self._horizon}
        self.authors = {author: each for author, each in self.authors.items() if each.stamp >= now - 2 * retention}
        for progress in self.authors.values():
            if progress.stamp < self._horizon:
                progress.retired = 0

    def _progress(self, author: int) -> Progress:
        return self.authors.get(author) or self.authors.setdefault(author, Progress())


def _lacks(applier: Report, retirer: Report) -> bool:
    return any(each.retired > applier.get(author, _UNKNOWN).applied for author, each in retirer.items())
