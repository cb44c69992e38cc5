"""Invalidation of packed records.

The result depends only on the record and the invalidations, never on the current time. A tombstone keeps the timestamp
of its version, because it only has to hide what that version superseded. Replicas therefore end with equal bytes,
whichever invalidation removed the version.
"""

from typing import Final

from dynacache.common.versioning import kernel
from dynacache.common.versioning.kernel import BLIND, EXPIRED, MAY_BE_OUTLIVED
from dynacache.common.versioning.layout import (
    CREATED_AT,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    EXPIRY_AT,
    HEADER_BYTES,
    LOCAL_AT,
    RECORD_FLAGS_AT,
    TOMBSTONE,
    decode,
    encode,
    stamp_of,
)
from dynacache.core.versioning import invalidation_rules
from dynacache.core.versioning.collections.invalidation import CheckedPages
from dynacache.core.versioning.collections.invalidation import invalidate as invalidate_collection
from dynacache.core.versioning.collections.record import decode_collection, encode_collection, is_collected
from dynacache.core.versioning.invalidation_rules import Fate

_REMAINS: Final = bytes((TOMBSTONE, MAY_BE_OUTLIVED | EXPIRED | BLIND))
_NEVER: Final = bytes(8)


def remains(record: bytes, guarded: bool = False) -> bytes | None:
    """Return the tombstone of a removed VALUE, or None if no older version can outlive it and it is not ``guarded``."""
    if not (guarded or record[RECORD_FLAGS_AT] & MAY_BE_OUTLIVED):
        return None
    clock = record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]]
    stamp = stamp_of(record)
    return b"".join(
        (record[:1], _REMAINS, record[ENTRY_COUNT_AT:EXPIRY_AT], _NEVER, record[EXPIRY_AT:CREATED_AT], clock, stamp)
    )


def invalidate(record: bytes, fate: Fate, outlasting: CheckedPages | None = None) -> bytes | None:
    """Apply ``fate`` to a record. Returns the argument if nothing changes, or None if no tombstone is needed."""
    if is_collected(record):
        collection = decode_collection(record)
        remaining = invalidate_collection(collection, fate, outlasting)
        if remaining is collection:
            return record
        return None if kernel.is_spent(remaining.state) else encode_collection(remaining, record[LOCAL_AT])
    state = decode(record)
    left = invalidation_rules.invalidate(state, fate)
    if left is state:
        return record
    return None if kernel.is_spent(left) else encode(left, record[LOCAL_AT])
