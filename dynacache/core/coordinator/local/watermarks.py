"""How a replica reports its watermark (``storage.eviction.watermarks``) in the answers to reads and writes."""

from dynacache.common.versioning.layout import KIND_AT, RECORD_FLAGS_AT
from dynacache.common.wire.peers import BELOW_WATERMARK
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records import packed


def absence(store: Engine, partition: int, key: bytes) -> int | None:
    """Answer a read of a missing key: the timestamp of its ghost entry, the negated watermark, or None."""
    evicted = store.absence.missing(partition, key)
    if evicted:
        return evicted
    watermark = store.absence.watermark_of(partition, key)
    return -watermark if watermark else None


def refusal(record: bytes) -> int | None:
    """Return the WRITE_ACK code for a record below the watermark, or None to acknowledge it.

    The watermark already hides all that such a tombstone would hide, and a cache fill may always be dropped.
    """
    kind, flags = record[KIND_AT], record[RECORD_FLAGS_AT]
    is_fill = kind == packed.VALUE and flags & packed.FILL
    if kind == packed.TOMBSTONE or is_fill:
        return None
    return BELOW_WATERMARK
