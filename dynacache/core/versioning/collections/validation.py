"""Validation of collection records, after ``validation`` has checked the clock.

``record`` and ``merge`` can process every accepted record. Page digests are combined but not recomputed, which
would cost half a microsecond per member. A wrong digest only makes replicas differ.
"""

import math
import struct
from typing import Any, Final

import msgpack

from dynacache.common.versioning.actors import INCARNATION_LIMIT, WRITER_LIMIT
from dynacache.common.versioning.attachments import ATTACHED, is_well_formed_attachment, value_start
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.kernel import (
    BLIND,
    COLLECTION,
    COMPRESSED,
    COUNTER,
    EXPIRED,
    FILL,
    LEGACY,
    LOST_MEMBERS,
    MAY_BE_OUTLIVED,
    RAW,
    REGISTER,
    SLIDING,
    STAMPED,
    TAGGED,
    TOMBSTONE,
    UNEVEN,
    Version,
)
from dynacache.common.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    DOT_INDEX_AT,
    ENTRY,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER_BYTES,
    N_LIMIT,
    RECORD_FLAGS_AT,
)
from dynacache.core.versioning.collections.cells import is_cell
from dynacache.core.versioning.collections.packed_pages import is_packed
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, END, unpack_page
from dynacache.core.versioning.collections.record import (
    PARTIAL,
    SLIDES,
    Collection,
    decode_collection,
    encode_collection,
    flat,
)
from dynacache.errors import DynacacheError

ALLOWED_FLAGS: Final = {
    REGISTER: RAW | MAY_BE_OUTLIVED | FILL | TAGGED | SLIDING | COMPRESSED,
    TOMBSTONE: MAY_BE_OUTLIVED | BLIND | EXPIRED | LEGACY,
    COUNTER: MAY_BE_OUTLIVED | TAGGED,
    COLLECTION: MAY_BE_OUTLIVED | TAGGED | SLIDING | LOST_MEMBERS | UNEVEN,
}
"""The flags that each kind of version may have, besides STAMPED."""

_VERSIONS_LIMIT: Final = 2048
_CLOUD_LIMIT: Final = 1_000_000


def is_collection(record: bytes) -> bool:
    """Return whether the bytes are a collection record in wire form. Never raises."""
    if record[RECORD_FLAGS_AT] & ~(COLLECTED | PARTIAL | SLIDES) or record[DOT_INDEX_AT]:
        return False
    try:
        start = HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]
        length = COLLECTED_HEAD.unpack_from(record, start)[2]
        start += COLLECTED_HEAD.size
        if is_packed(record) or not _are_versions(msgpack.unpackb(record[start : start + length])):
            return False
        collection = decode_collection(record)
        return _are_pages(collection) and flat(encode_collection(collection, 0)) == record
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError, OverflowError, struct.error):
        return False
    except (msgpack.UnpackException, DynacacheError):
        return False


def _are_versions(listed: Any) -> bool:
    cloud, versions = listed
    return (
        len(versions) <= _VERSIONS_LIMIT
        and len(cloud) <= _CLOUD_LIMIT * ENTRY_BYTES
        and all(birth and n for birth, _, n in ENTRY.iter_unpack(cloud))
        and all(_is_dot(*fields[:3]) and _is_version(Version(*fields[3:])) for fields in versions)
    )


def _is_dot(birth: object, writer: object, n: object) -> bool:
    """Return whether a dot fits in a clock, where a merge may put it."""
    return (
        type(birth) is type(writer) is type(n) is int
        and 0 < birth <= INCARNATION_LIMIT
        and 0 <= writer <= WRITER_LIMIT
        and 0 < n <= N_LIMIT
    )


def _is_version(version: Version) -> bool:
    numbers = (version.kind, version.flags, version.time, version.expire_ms, version.created_ms, version.ttl_time)
    if not all(type(number) is int and number >= 0 for number in numbers) or type(version.payload) is not bytes:
        return False
    if version.kind not in ALLOWED_FLAGS or version.flags & ~(ALLOWED_FLAGS[version.kind] | STAMPED):
        return False
    if version.kind == TOMBSTONE:
        return not version.expire_ms and (not version.payload or is_expired_cell(version))
    if version.flags & ATTACHED and not is_well_formed_attachment(version.flags, version.payload):
        return False
    return version.kind != COLLECTION or _is_type_at_end(version)


def is_expired_cell(tombstone: Version) -> bool:
    """Return whether a tombstone's payload is that of a subtotal. May raise as msgpack does."""
    if tombstone.flags & ~MAY_BE_OUTLIVED != EXPIRED | STAMPED:
        return False
    tagged, created_ms, payload = msgpack.unpackb(tombstone.payload)
    if type(tagged) is not int or tagged not in (0, TAGGED) or type(payload) is not bytes:
        return False
    is_canonical = (
        type(created_ms) is int and created_ms >= 0 and pack([tagged, created_ms, payload]) == tombstone.payload
    )
    return is_canonical and is_subtotal(tagged, payload)


def is_subtotal(flags: int, payload: bytes) -> bool:
    """Return whether a payload is that of a subtotal. May raise as msgpack does."""
    if not is_well_formed_attachment(flags, payload):
        return False
    number = msgpack.unpackb(payload[value_start(flags, payload, 0) :])
    if type(number) is float:
        return math.isfinite(number)
    return type(number) is int and -(2**63) <= number < 2**63


def _is_type_at_end(version: Version) -> bool:
    """Return whether a collection's tags are followed by its type, or by its initial tags and its type."""
    begun = version.payload[value_start(version.flags, version.payload, 0) : -1]
    if not begun or not version.flags & UNEVEN:
        return not begun and len(version.payload) > value_start(version.flags, version.payload, 0)
    return is_well_formed_attachment(TAGGED, begun) and value_start(TAGGED, begun, 0) == len(begun)


def _are_pages(collection: Collection) -> bool:
    pages = collection.pages
    count = 0
    digest = 0
    for page in pages.pages:
        members = unpack_page(page)
        count += len(members)
        digest ^= int.from_bytes(page[:DIGEST_BYTES], "big")
        if set(map(type, members)) - {bytes} or not all(map(_are_cells, members.values())):
            return False
        if not collection.is_partial and not all(members.values()):
            return False  # only a delta lists removed members
    starts = pages.starts
    if any(type(start) is not bytes for start in starts) or starts[0] or starts[-1] >= END:
        return False
    return list(starts) == sorted(set(starts)) and (count, digest) == (pages.count, pages.digest)


def _are_cells(cells: object) -> bool:
    return is_cell(cells) or (type(cells) is list and all(map(is_cell, cells)))
