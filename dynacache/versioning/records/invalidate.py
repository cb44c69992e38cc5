"""Invalidation of packed records.

The result depends only on the record and the invalidations, never on the current time. A tombstone keeps the timestamp
of its version, because it only has to hide what that version superseded. Replicas therefore end with equal bytes,
whichever invalidation removed the version.
"""

from typing import Final

import msgpack

from dynacache.versioning import invalidation_rules, kernel
from dynacache.versioning.attachments import packed_tags
from dynacache.versioning.collections.merge import CheckedPages
from dynacache.versioning.collections.merge import invalidate as invalidate_collection
from dynacache.versioning.collections.record import decode_collection, encode_collection, is_collected
from dynacache.versioning.hybrid_clock import COUNTER_BITS
from dynacache.versioning.invalidation_rules import Fate
from dynacache.versioning.kernel import BLIND, COUNTER, EXPIRED, MAY_BE_OUTLIVED, TAGGED, Version
from dynacache.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    CREATED_AT,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    EXPIRY_AT,
    HEADER,
    HEADER_BYTES,
    LOCAL_AT,
    RECORD_FLAGS_AT,
    TOMBSTONE,
    decode,
    encode,
    stamp_of,
)
from dynacache.versioning.ttl_changes import unexpired

_REMAINS: Final = bytes((TOMBSTONE, MAY_BE_OUTLIVED | EXPIRED | BLIND))
_NEVER: Final = bytes(8)
_FIELDS: Final = slice(2, 8)
_COLLECTED_FIELDS: Final = slice(3, 9)
"""A listed version's fields from its kind to its payload. A collection has longer dots before them."""


def remains(record: bytes, guarded: bool = False) -> bytes | None:
    """Return the tombstone of a removed VALUE, or None if no older version can outlive it and it is not ``guarded``."""
    if not (guarded or record[RECORD_FLAGS_AT] & MAY_BE_OUTLIVED):
        return None
    clock = record[HEADER_BYTES : HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]]
    stamp = stamp_of(record)
    return b"".join(
        (record[:1], _REMAINS, record[ENTRY_COUNT_AT:EXPIRY_AT], _NEVER, record[EXPIRY_AT:CREATED_AT], clock, stamp)
    )


def age_and_tags(record: bytes) -> tuple[int, list[bytes]]:
    """Return a time that nothing in a record of kind MANY precedes, and the packed tags of its tagged versions.

    Only a marker from that time on can affect the record. Neither the clock nor the members are decoded: the header of
    a collection has the time of its oldest member, and its versions have the tags of all members.
    """
    _, _, record_flags, actor_count, _, oldest, _, oldest_member = HEADER.unpack_from(record)
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    if record_flags & COLLECTED:
        _, _, length, _ = COLLECTED_HEAD.unpack_from(record, clock_end)
        start = clock_end + COLLECTED_HEAD.size
        _, versions = msgpack.unpackb(record[start : start + length])
        fields = _COLLECTED_FIELDS
        oldest = oldest_member
    else:
        versions = msgpack.unpackb(record[clock_end:])
        fields = _FIELDS
    blocks = []
    for version in versions:
        kind, flags, time, _, created_ms, payload = version[fields]
        if kind == TOMBSTONE and payload:  # it has the subtotal of an expired cell
            kind, flags, time, _, created_ms, payload, *_ = unexpired(Version(*version[fields])).fields()
        if kind == COUNTER and created_ms << COUNTER_BITS < time:
            time = created_ms << COUNTER_BITS
        if time < oldest:
            oldest = time
        if flags & TAGGED:
            blocks.append(packed_tags(flags, payload))
    return oldest, blocks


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
