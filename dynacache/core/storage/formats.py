"""The binary formats of an entry's header and of its slot in the index. ``primitives`` reads and writes them."""

import struct
from typing import Final

HEADER: Final = struct.Struct(">BHHI")
"""Whether the entry is live, its shard, and the lengths of its key and record."""

HEADER_BYTES: Final = HEADER.size

ENTRY_SEGMENT_AT: Final = 0
ENTRY_SHARD_AT: Final = 2
ENTRY_KEY_AT: Final = 3
ENTRY_LENGTH_AT: Final = 4
"""The fields of a ``segments.Entry``, which is a plain tuple because a named one is slow to create."""

SLOT: Final = struct.Struct("<III")
"""A key's hash, and the segment number and offset of its entry."""

SLOT_BYTES: Final = SLOT.size
