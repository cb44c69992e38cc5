"""The catalogue: a small map that every node holds in full, with namespace settings and invalidation markers.

It maps a name to a hybrid timestamp and a value. The larger pair wins, so merges commute. The first byte of a name
gives its kind: ``N`` for settings, ``E`` for an invalidation marker. Each change gets the next sequence number of this
process, so a peer can pull only what it lacks. ``digest`` is an XOR over the entries, for comparing two maps.

The entries are not keys in the store because every node needs all of them, and they must never be evicted. A node adds
at most ``ENTRIES_LIMIT`` names. It accepts twice as many from peers, so that the sides of a partition can merge.
"""

from bisect import bisect_right
from collections.abc import Callable
from hashlib import blake2b
from typing import Final

import attrs

from dynacache.core.metadata.recent_markers import RecentMarkers
from dynacache.errors import InvalidRequest, Overloaded

ENTRIES_LIMIT: Final = 300_000
"""The most names that this node adds."""
NAME_LIMIT_BYTES: Final = 2_048
VALUE_LIMIT_BYTES: Final = 4_096

Entry = tuple[bytes, int, bytes]
"""Name, stamp (a hybrid timestamp), value."""

_HOLES_SHARE = 2
"""The journal is compacted when it is this many times longer than the map."""
_STAMP_LIMIT = 1 << 64


def check_entry(name: object, stamp: object, value: object) -> None:
    """Raise ``InvalidRequest`` for a malformed or oversized entry."""
    if type(name) is not bytes or not 0 < len(name) <= NAME_LIMIT_BYTES:
        raise InvalidRequest(f"catalogue name: got {name!r:.80}, expected 1 to {NAME_LIMIT_BYTES} bytes")
    if type(stamp) is not int or not 0 < stamp < _STAMP_LIMIT:
        raise InvalidRequest(f"catalogue stamp: got {stamp!r:.80}, expected a hybrid timestamp")
    if type(value) is not bytes or len(value) > VALUE_LIMIT_BYTES:
        raise InvalidRequest(f"catalogue value: got {value!r:.80}, expected at most {VALUE_LIMIT_BYTES} bytes")


@attrs.define(eq=False)
class Catalogue:
    """The map and its journal.

    An entry is merged only if all of ``accepts`` return True for it. ``listeners`` are then called with it.
    """

    entries: dict[bytes, tuple[int, bytes]] = attrs.field(factory=dict)
    sequence: int = 0
    """The number of the newest change, or 0."""
    digest: int = 0
    listeners: list[Callable[[bytes, int, bytes], None]] = attrs.field(factory=list)
    dropped: list[Callable[[bytes], None]] = attrs.field(factory=list)
    """Called with each name that was dropped here."""
    accepts: list[Callable[[bytes, int, bytes], bool]] = attrs.field(factory=list)
    recent: RecentMarkers = attrs.field(factory=RecentMarkers)
    _changed_at: dict[bytes, int] = attrs.field(factory=dict)
    _journal: list[tuple[int, bytes]] = attrs.field(factory=list)

    def get(self, name: bytes) -> tuple[int, bytes] | None:
        """Return (stamp, value), or None."""
        return self.entries.get(name)

    def require_room(self, count: int) -> None:
        """Raise ``Overloaded`` if ``count`` more names would exceed the limit."""
        if len(self.entries) + count > ENTRIES_LIMIT:
            raise Overloaded(f"the catalogue holds {len(self.entries)} names, and its limit is {ENTRIES_LIMIT}")

    def merge(self, name: bytes, stamp: int, value: bytes) -> bool:
        """Store an entry if it wins, and return whether it did. Raises ``Overloaded``."""
        known = self.entries.get(name)
        if known is not None and known >= (stamp, value):
            return False
        for accepts in self.accepts:
            if not accepts(name, stamp, value):
                return False
        if known is None and len(self.entries) >= 2 * ENTRIES_LIMIT:
            raise Overloaded(f"the catalogue holds {len(self.entries)} names, twice its limit")
        if known is not None:
            self.digest ^= _digest(name, *known)
        self.digest ^= _digest(name, stamp, value)
        self.entries[name] = (stamp, value)
        self.sequence = sequence = self.sequence + 1
        self._changed_at[name] = sequence
        self._journal.append((sequence, name))
        self.recent.add(sequence, name, value)
        if len(self._journal) > _HOLES_SHARE * len(self.entries) + 64:
            self._compact()
        for listener in self.listeners:
            listener(name, stamp, value)
        return True

    def drop(self, name: bytes) -> None:
        """Remove a name from this node only. Each node decides by itself when an entry is no longer needed."""
        known = self.entries.pop(name, None)
        if known is not None:
            self.digest ^= _digest(name, *known)
            del self._changed_at[name]
            for listener in self.dropped:
                listener(name)

    def after(self, sequence: int, limit_bytes: int) -> tuple[int, list[Entry]]:
        """Return the position reached and about ``limit_bytes`` of the entries that changed after ``sequence``."""
        found: list[Entry] = []
        size_bytes = 0
        journal = self._journal
        changed_at = self._changed_at
        entries = self.entries
        for position in range(bisect_right(journal, sequence, key=lambda change: change[0]), len(journal)):
            number, name = journal[position]
            if changed_at.get(name) != number:
                continue
            if found and size_bytes >= limit_bytes:
                return number - 1, found
            stamp, value = entries[name]
            found.append((name, stamp, value))
            size_bytes += len(name) + len(value) + 16
        return self.sequence, found

    def _compact(self) -> None:
        changed_at = self._changed_at
        self._journal = [change for change in self._journal if changed_at.get(change[1]) == change[0]]


def _digest(name: bytes, stamp: int, value: bytes) -> int:
    content = b"%d:%b%d:%b" % (len(name), name, stamp, value)
    return int.from_bytes(blake2b(content, digest_size=8).digest(), "big")
