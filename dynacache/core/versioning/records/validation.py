"""Validation of records received from peers.

Only canonical records are accepted, because two encodings of one state would have different digests, and anti-entropy
would exchange them forever. ``packed`` can process every accepted record.

A VALUE is the hot case, and needs only its header and clock checked. MANY is decoded and encoded again.
"""

import struct
from typing import Any, Final

import msgpack

from dynacache.common.versioning.actors import FLOOR
from dynacache.common.versioning.attachments import (
    ATTACHED,
    HAS_STAMP,
    STAMP_BYTES,
    is_well_formed_attachment,
    value_start,
)
from dynacache.common.versioning.kernel import COUNTER, STAMPED, Version
from dynacache.common.versioning.kernel import TOMBSTONE as TOMBSTONE_VERSION
from dynacache.common.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY,
    ENTRY_BYTES,
    FLOOR_MARK,
    HEADER,
    HEADER_BYTES,
    MANY,
    RECORD_FLAGS_AT,
    TOMBSTONE,
    VALUE,
    decode,
    encode,
)
from dynacache.core.versioning.collections.validation import (
    ALLOWED_FLAGS,
    is_collection,
    is_expired_cell,
    is_subtotal,
)
from dynacache.errors import DynacacheError

DOT_LIMIT: Final = 2048
"""The maximum number of versions in a record: 255 actors with 8 siblings each make 2,040."""

_TOMBSTONE_FLAGS: Final = ALLOWED_FLAGS[TOMBSTONE_VERSION]
_VALUE_FLAGS: Final = ALLOWED_FLAGS[VALUE]
_PACKED_VALUE_FLAGS: Final = _VALUE_FLAGS | HAS_STAMP
_COUNTER_FLAGS: Final = ALLOWED_FLAGS[COUNTER]
_FIELD_COUNTS: Final = (8, 9)
_U64: Final = 2**64


def is_well_formed(record: object) -> bool:
    """Return whether the bytes are a canonical record with byte 0 clear. Never raises."""
    if not isinstance(record, bytes) or len(record) < HEADER_BYTES + ENTRY_BYTES:
        return False
    local, kind, flags, count, index, _, expire_ms, _ = HEADER.unpack_from(record)
    end = HEADER_BYTES + ENTRY_BYTES * count
    if kind == MANY and flags & COLLECTED:
        is_long_enough = len(record) >= end + COLLECTED_HEAD.size
        return not local and is_long_enough and _is_canonical_clock(record[HEADER_BYTES:end]) and is_collection(record)
    if local or index >= count or len(record) < end or not _is_canonical_clock(record[HEADER_BYTES:end]):
        return False
    if kind != MANY and not index and record.startswith(FLOOR_MARK, HEADER_BYTES):
        return False
    if kind == VALUE:
        return not flags & ~_PACKED_VALUE_FLAGS and (not flags & ATTACHED or _has_attachments(record, end))
    if kind == TOMBSTONE:
        is_complete = len(record) == end or (len(record) == end + STAMP_BYTES and encode(decode(record), 0) == record)
        return not flags & ~_TOMBSTONE_FLAGS and expire_ms == 0 and is_complete
    return kind == MANY and _are_canonical_versions(record, count, end)


def _has_attachments(record: bytes, offset: int) -> bool:
    flags = record[RECORD_FLAGS_AT]
    return is_well_formed_attachment(flags, record, offset) and value_start(flags, record, offset) <= len(record)


def _is_canonical_clock(entries: bytes) -> bool:
    last = (-1, -1)
    for birth, writer, n in ENTRY.iter_unpack(entries):
        actor = (birth, writer) if birth else FLOOR
        if actor <= last or not (n or (writer and not birth)):
            return False
        last = actor
    return True


def _are_canonical_versions(record: bytes, count: int, end: int) -> bool:
    try:
        listed = msgpack.unpackb(record[end:], strict_map_key=False)
        if not isinstance(listed, list) or len(listed) > DOT_LIMIT:
            return False
        if not all(_is_version(fields, count) for fields in listed):
            return False
        state = decode(record)
        if any(actor == FLOOR or state.context[actor] < n for actor, n in state.dots):
            return False
        return encode(state, 0) == record
    except (ValueError, TypeError, RecursionError, OverflowError, struct.error):
        return False
    except (msgpack.UnpackException, DynacacheError):
        return False


def _is_version(fields: Any, count: int) -> bool:
    if not isinstance(fields, list) or len(fields) not in _FIELD_COUNTS or not isinstance(fields[7], bytes):
        return False
    if not all(type(number) is int and 0 <= number < _U64 for number in fields[:7] + fields[8:]):
        return False
    index, n, kind, flags, _, expire_ms, _, payload = fields[:8]
    if index >= count or n == 0:
        return False
    flags &= ~STAMPED
    if kind == TOMBSTONE_VERSION:
        has_valid_payload = not payload or is_expired_cell(Version(*fields[2:]))
        return not flags & ~_TOMBSTONE_FLAGS and expire_ms == 0 and has_valid_payload
    if kind == COUNTER:
        return not flags & ~_COUNTER_FLAGS and is_subtotal(flags, payload)
    return kind == VALUE and not flags & ~_VALUE_FLAGS and is_well_formed_attachment(flags, payload)
