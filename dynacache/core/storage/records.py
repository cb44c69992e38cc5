"""Reads the few fields that storage needs straight from a packed record (see ``versioning.layout``)."""

import struct

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.kernel import EXPIRED, MAY_BE_OUTLIVED
from dynacache.common.versioning.kernel import TOMBSTONE as TOMBSTONE_VERSION
from dynacache.common.versioning.layout import (
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER_BYTES,
    KIND_AT,
    MANY,
    RECORD_FLAGS_AT,
    TIME_AT,
    TOMBSTONE,
    VALUE,
    decode,
    stamp_of,
)
from dynacache.core.datatypes.emptiness import is_emptied
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.primitives import read_expiry, read_times
from dynacache.core.versioning.collections.packed_pages import is_packed
from dynacache.core.versioning.collections.record import member_count, pages_in
from dynacache.core.versioning.records.fast_merge import is_live_counter
from dynacache.core.versioning.records.packed import clean, has_one_live_version

_unpack_times = struct.Struct(">QQQ").unpack_from


def expired_before(record: bytes, successor: bytes) -> bool:
    """Tell whether a record had expired altogether when its successor was written: clean-up comes up to two
    seconds later, and a key in demand is filled again sooner."""
    left = clean(record, read_times(successor)[0] >> COUNTER_BITS)
    return left is None or is_tombstone(left)


def due_of(record: bytes) -> int:
    """Return the second at which a record goes by itself, the first that begins when it has expired; 0 if it has no
    expiry. It is the same on every replica, whenever that took the record."""
    (expire_ms,) = read_expiry(record)
    second: int = -(-expire_ms // 1000)
    return second


def leaves_nothing(record: bytes) -> bool:
    """Tell of a record with an expiry whether it is a plain value that no older version can outlive."""
    return record[KIND_AT] == VALUE and not record[RECORD_FLAGS_AT] & MAY_BE_OUTLIVED


def is_tombstone(record: bytes) -> bool:
    """Return whether no version in the record is a value."""
    kind = record[KIND_AT]
    if kind != MANY:
        return kind == TOMBSTONE
    if has_one_live_version(record):
        return False  # without a version that may have members it would be a plain record
    if is_live_counter(record):
        return False
    return all(version.kind == TOMBSTONE_VERSION for version in decode(record).dots.values())


def is_hidden(record: bytes) -> bool:
    """Return whether a record that is no tombstone reads as missing, even before anything in it expires."""
    if record[KIND_AT] != MANY:
        return False
    if has_one_live_version(record):
        return is_emptied(record)
    return not is_live_counter(record) and not read(record, now_ms=0).found


def deleted_ms(record: bytes) -> int:
    """Return when a tombstone came to be: the delete, or the expiry that left it; the latest if there are several."""
    if record[KIND_AT] != MANY:
        time, _, created_ms = _unpack_times(record, TIME_AT)
        deleted: int = (
            max(time >> COUNTER_BITS, created_ms) if record[RECORD_FLAGS_AT] & EXPIRED else time >> COUNTER_BITS
        )
        return deleted
    latest_ms = 0
    for version in decode(record).dots.values():
        latest_ms = max(latest_ms, version.time >> COUNTER_BITS, version.created_ms if version.flags & EXPIRED else 0)
    return latest_ms


def deleted_s(record: bytes) -> int:
    """Return the second from which the grace of a tombstone counts, the first that begins when it was there. For an
    expiry it is the second at which the value went, since that is all that a ghost of the value knows."""
    return -(-deleted_ms(record) // 1000)


def only_removes_members(old: bytes, record: bytes) -> bool:
    """Return whether a write takes members from a packed collection, and adds or changes none.

    A full store accepts it even if the record grows: a packed member can be smaller than its remover's clock entry.
    """
    if not (is_packed(old) and is_packed(record) and member_count(record) < member_count(old)):
        return False
    before = dict(pages_in(old).items())
    return all(before.get(member) == cells for member, cells in pages_in(record).items())


def value_bytes(record: bytes) -> int:
    """Return the length of a single value; 0 for anything else, whose parts were checked when they were single."""
    if record[KIND_AT] != VALUE:
        return 0
    return len(record) - HEADER_BYTES - ENTRY_BYTES * record[ENTRY_COUNT_AT] - len(stamp_of(record))
