"""Active defragmentation: copies each record once, in slices, so that gaps in the heap close.

Eviction leaves entry-sized gaps that neither fit a larger value nor return to the operating system. The allocator puts
each copy into such a gap, so some pages fill up and others empty. Only addresses change. Keys are not copied, because
the expiry wheel and the eviction queues refer to them too.
"""

import attrs

from dynacache.storage.tables import Table

__all__ = ["LARGEST_BYTES", "SLICE_BYTES", "SLICE_COUNT", "Compaction"]

SLICE_COUNT = 1_000
SLICE_BYTES = 1024 * 1024

LARGEST_BYTES = 16 * 1024
"""Larger records stay: the gaps that such leave are whole pages."""


@attrs.define(eq=False)
class Compaction:
    """One pass. ``tables`` are those that it has not come to yet."""

    tables: list[Table[bytes]]
    _table: Table[bytes] = attrs.field(init=False, factory=Table)
    _keys: list[bytes] = attrs.field(init=False, factory=list)

    def step(self) -> bool:
        """Do a slice; return whether there is more."""
        keys, entries, copied_bytes = self._keys, self._table.entries, 0
        for _ in range(SLICE_COUNT):
            if keys:
                key = keys.pop()
                record = entries.get(key)
                if type(record) is bytes and len(record) <= LARGEST_BYTES:  # not a collection that is kept in pages
                    entries[key] = b"".join((record, b""))
                    copied_bytes += len(record)
                    if copied_bytes >= SLICE_BYTES:
                        break
            elif self.tables:
                self._table = self.tables.pop()
                entries = self._table.entries
                keys += entries
            else:
                return False
        return True
