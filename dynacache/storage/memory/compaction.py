"""Compaction: every record is copied once, so that the gaps between records close.

What: a ``Compaction`` is one pass over some tables, in slices. It puts an equal record in the place of each.

Invariant: nothing changes but addresses: no key, no order, no byte of the account. A slice copies ``SLICE_COUNT``
records or ``SLICE_BYTES``, whichever comes first.

Why that helps: eviction leaves gaps all over the heap, each as large as one entry, which neither take a larger value
nor go back to the system. An allocator puts each copy into such a gap, so some pages fill up and the others empty.
Redis calls it active defragmentation. Keys stay where they are, as wheel and queues hold them too.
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
