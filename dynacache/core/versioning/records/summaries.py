"""What the store needs to know at every write of a record of kind MANY, read without decoding it."""

import hashlib
from typing import Final

from dynacache.common.versioning.attachments import packed_tags
from dynacache.common.versioning.encoding import part, read_counts, read_header, unpack
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.kernel import COUNTER, TAGGED, TOMBSTONE, Version
from dynacache.common.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY_BYTES,
    EXPIRY_END,
    HEADER_BYTES,
    KIND_AT,
    RECORD_FLAGS_AT,
    TIME_AT,
)
from dynacache.common.versioning.ttl_changes import unexpired

_COUNTS_BYTES: Final = COLLECTED_HEAD.size
_COUNT_AT: Final = 4
_FIELD_COUNT: Final = 6
"""A listed version's fields from its kind to its payload."""
_new_hash = hashlib.blake2b(digest_size=16).copy


def packed_head(record: bytes) -> bytes:
    """Return a digest that identifies the record's state, whatever its local fields."""
    _, _, flags, actor_count, _, _, _, _ = read_header(record)
    digest = _new_hash()
    if not flags & COLLECTED:
        digest.update(part(record, KIND_AT, len(record)))
        return b"M" + digest.digest()
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    _, _, length = read_counts(record, clock_end)
    header = part(record, KIND_AT, RECORD_FLAGS_AT) + part(record, TIME_AT, EXPIRY_END)
    rest = part(record, clock_end + _COUNT_AT, clock_end + _COUNTS_BYTES + length)
    digest.update(header + part(record, HEADER_BYTES, clock_end) + rest)
    return b"C" + digest.digest()


def age_and_tags(record: bytes) -> tuple[int, list[bytes]]:
    """Return a time that nothing in the record precedes, and the packed tags of its tagged versions.

    Only a marker from that time on can affect the record. The header of a collection has the time of its oldest member,
    and its versions have the tags of all members.
    """
    _, _, record_flags, actor_count, _, oldest, _, oldest_member = read_header(record)
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    if record_flags & COLLECTED:
        _, _, length = read_counts(record, clock_end)
        start = clock_end + _COUNTS_BYTES
        versions = unpack(record, start, start + length)[1]
        dot_fields = 3
        oldest = oldest_member
    else:
        versions = unpack(record, clock_end, len(record))
        dot_fields = 2
    blocks = []
    for version in versions:
        fields = version[dot_fields : dot_fields + _FIELD_COUNT]
        kind, flags, time, _expire_ms, created_ms, payload = fields
        if kind == TOMBSTONE and payload:  # it has the subtotal of an expired cell
            kind, flags, time, _expire_ms, created_ms, payload = unexpired(Version(*fields)).fields()
        if kind == COUNTER and created_ms << COUNTER_BITS < time:
            time = created_ms << COUNTER_BITS
        if time < oldest:
            oldest = time
        if flags & TAGGED:
            blocks.append(packed_tags(flags, payload))
    return oldest, blocks
