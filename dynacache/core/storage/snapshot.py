"""A partition, read in pages by the source of a state transfer while it changes.

Pages follow the order of fingerprints, and each has the records and ghosts of its range as they are when it is
requested. So a key that stays held or remembered appears in exactly one page, and nothing is copied in advance. Cursors
stay valid, so a lost page can be requested again.
"""

import struct
from collections.abc import Callable, Sequence
from itertools import starmap
from operator import itemgetter
from typing import Any, Final

from dynacache.common.versioning.layout import KIND_AT, LOCAL_AT, MANY
from dynacache.core.storage.eviction.ghost_shard import GHOST_CONTRIBUTION_AT, GHOST_FINGERPRINT_AT, Ghost
from dynacache.core.storage.inventory import Inventory
from dynacache.core.storage.merkle.contributions import DELETED, REST_BITS
from dynacache.core.storage.store import Store
from dynacache.core.storage.tables import PREFIX_END, Table
from dynacache.core.versioning.collections.record import unpacked_bytes
from dynacache.core.versioning.records.packed import wire

_GHOST: Final = struct.Struct(">QQQI")
PACKED_GHOST_BYTES: Final = _GHOST.size
"""Bytes of one ghost on the wire: fingerprint, hybrid time, contribution, second."""

PAGE_LOOKS_COUNT: Final = 2_048
"""Keys and ghosts examined for one page, wanted or not."""

_STEP_COUNT: Final = 64
"""Keys and ghosts that are listed at a time. Those beyond the end of a page are listed again for the next."""

_HASH_MASK: Final = (1 << 64) - 1 - DELETED
_fingerprint_of: Final = itemgetter(0)

_PAIR_BYTES: Final = 10
"""What a key and a record cost in a message beside their bytes."""

HasRoom = Callable[[int], bool]
"""Reserves memory to send a record of this size, and returns whether the room has been made."""


def pack_ghosts(ghosts: list[Ghost]) -> bytes:
    """Return ghosts as they travel."""
    return b"".join(starmap(_GHOST.pack, ghosts))


def unpack_ghosts(content: object) -> list[Ghost]:
    """Return the ghosts of a page. Raises ValueError unless ``content`` is a whole number of them."""
    if type(content) is not bytes or len(content) % PACKED_GHOST_BYTES:
        raise ValueError(f"ghosts: got {content!r:.60}, expected bytes in multiples of {PACKED_GHOST_BYTES}")
    return list(_GHOST.iter_unpack(content))


def fingerprints_of(store: Store, keys: Sequence[bytes]) -> list[int]:
    """As ``Store.fingerprint`` for each key."""
    return [store.index.fingerprint(key) for key in keys]


def inventory_of(store: Store, partition: int, first: int, count: int) -> Inventory:
    """List about ``count`` entries from a tree position on."""
    span = PREFIX_END * count // max(1, store.count_of(partition))
    end = min(PREFIX_END, first + max(1, span))
    records = []
    for table in (store.live, store.tombstones):
        for entry in table.entries(partition, first, end):
            _, _, _, key, _ = entry
            records.append(store.index.contribution(key, table.versions(entry)))
    ghosts = [ghost[GHOST_CONTRIBUTION_AT] & _HASH_MASK for ghost in store.ghosts.between(partition, first, end)]
    return Inventory(end, frozenset(records), frozenset(ghosts))


class _Page:
    """The content of a page, and its budget: the bytes and the looks that it has left."""

    records: list[bytes]
    ghosts: list[Ghost]
    looks_left: int
    _bytes_left: int
    _has_room: HasRoom

    def __init__(self, limit_bytes: int, has_room: HasRoom) -> None:
        self.records = []
        self.ghosts = []
        self.looks_left = PAGE_LOOKS_COUNT
        self._bytes_left = limit_bytes
        self._has_room = has_room

    def add_ghost(self, ghost: Ghost) -> bool:
        """Add a ghost if it fits, and return whether it did."""
        if not self._spend(PACKED_GHOST_BYTES):
            return False
        self.ghosts.append(ghost)
        return True

    def add_record(self, table: Table, entry: Any) -> bool:
        """Add an entry's key and record if they fit, and return whether they did."""
        _, _, _, key, size = entry
        if size > self._bytes_left and not self._has_room(size):
            return False
        record = table.record(entry)
        is_many = record[KIND_AT] == MANY
        if not self._spend(len(key) + (unpacked_bytes(record) if is_many else len(record)) + _PAIR_BYTES):
            return False
        self.records.append(key)
        self.records.append(wire(record) if is_many or record[LOCAL_AT] else record)
        return True

    def _spend(self, size_bytes: int) -> bool:
        """Return whether something of this size fits. The first item of a page always does."""
        self._bytes_left -= size_bytes
        return self._bytes_left >= 0 or not (self.records or self.ghosts)


class Snapshot:
    """One partition. The first page's cursor is 0."""

    _store: Store
    _partition: int
    _settle_range: Callable[[int, int, int], int]
    is_wanted: Callable[[int], bool] | None
    """Selects keys and ghosts by fingerprint."""

    inventory: Inventory | None
    """What the receiver of the next page has. The page leaves that out, and ends where the inventory does."""

    known: list[int]
    """The fingerprints that the last page left out for its inventory."""

    _starts: list[int]
    """By cursor, the first fingerprint of its page."""

    def __init__(self, store: Store, partition: int, settle_range: Callable[[int, int, int], int]) -> None:
        self._store = store
        self._partition = partition
        self._settle_range = settle_range
        self.is_wanted = None
        self.inventory = None
        self.known = []
        self._starts = [0]

    def page(self, cursor: int, limit_bytes: int, has_room: HasRoom) -> tuple[list[bytes], bytes, int | None]:
        """Return ([key, record, key, record, ...], packed ghosts, cursor of the next page or None after the last).

        Pages end before a large record, and may be empty, until ``has_room`` allows it.

        Raises ValueError for a cursor that no page returned.
        """
        if not 0 <= cursor < len(self._starts):
            raise ValueError(f"cursor: got {cursor}, expected 0 to {len(self._starts) - 1}")
        page = _Page(limit_bytes, has_room)
        self.known = []
        following = self._fill(page, cursor)
        if following is None:
            return page.records, pack_ghosts(page.ghosts), None
        self._starts.append(following)
        return page.records, pack_ghosts(page.ghosts), len(self._starts) - 1

    def position_of(self, cursor: int) -> int:
        """Return the tree position at which a page begins."""
        return self._starts[cursor] >> REST_BITS

    def _fill(self, page: _Page, cursor: int) -> int | None:
        """Fill a page, and return the first fingerprint of the next, or None after the last."""
        start = self._starts[cursor]
        step = max(1, PREFIX_END * _STEP_COUNT // max(1, self._store.count_of(self._partition)))
        stop = PREFIX_END if self.inventory is None else max(self.inventory.end, self.position_of(cursor) + 1)
        for first in range(start >> REST_BITS, stop, step):
            end = min(stop, first + step)
            if page.looks_left <= 0:
                return first << REST_BITS
            settled = self._settle_range(self._partition, first, end)
            for number, table, item in self._between(first, end, start):
                if page.looks_left <= 0 or not self._examine(page, number, table, item):
                    return number
            page.looks_left -= settled
        return stop << REST_BITS if stop < PREFIX_END else None

    def _examine(self, page: _Page, number: int, table: Table | None, item: Any) -> bool:
        """Add an item of `_between` to a page, unless it is left out. Return False if the page must end before it."""
        page.looks_left -= 1
        if self.is_wanted is not None and not self.is_wanted(number):
            return True
        if self.inventory is not None and self._is_in(self.inventory, table, item):
            self.known.append(number)
            return True
        return page.add_ghost(item) if table is None else page.add_record(table, item)

    def _is_in(self, inventory: Inventory, table: Table | None, item: Any) -> bool:
        if table is None:
            contribution = item[GHOST_CONTRIBUTION_AT] & _HASH_MASK
            return contribution in inventory.ghosts or contribution in inventory.records
        _, _, _, key, _ = item
        return self._store.index.contribution(key, table.versions(item)) in inventory.records

    def _between(self, first: int, end: int, start: int) -> list[tuple[int, Table | None, Any]]:
        """List a range of tree positions, in order and from a fingerprint on.

        The items are (fingerprint, table, entry) or (fingerprint, None, ghost).
        """
        store = self._store
        shard = self._partition
        found: list[tuple[int, Table | None, Any]] = []
        for table in (store.live, store.tombstones):
            for entry in table.entries(shard, first, end):
                _, _, _, key, _ = entry
                number = store.index.fingerprint(key)
                if number >= start:
                    found.append((number, table, entry))
        ghosts = store.ghosts.between(shard, first, end)
        found += [
            (ghost[GHOST_FINGERPRINT_AT], None, ghost) for ghost in ghosts if ghost[GHOST_FINGERPRINT_AT] >= start
        ]
        found.sort(key=_fingerprint_of)
        return found
