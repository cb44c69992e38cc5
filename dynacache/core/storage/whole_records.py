"""A *whole* record is the result of an addition to a counter or a small collection, as its coordinator holds it.

::

    0xFF in place of byte 0 | the rest of the record, packed or not | base 8 B | checksum 8 B

The base identifies the state that the record has replaced. A replica in that state stores it without decoding it, so it
repeats none of the coordinator's work. Any other replica *opens* it, and merges it like the record of any write.
Damaged bytes keep the mark, which no validation accepts. Only the ``WRITE`` of a flight has whole records.
"""

from typing import Any, Final

from dynacache.common.versioning.encoding import part, read_counts, with_part
from dynacache.common.versioning.layout import COLLECTED, COLLECTED_HEAD, ENTRY_BYTES, EXPIRY_END, HEADER_BYTES
from dynacache.core.storage import primitives
from dynacache.core.versioning.collections import record as collection_records
from dynacache.core.versioning.collections.packed_pages import is_packed

LIMIT_BYTES: Final = 1536
"""A larger collection replicates as a delta."""
ZONES_LIMIT_BYTES: Final = 320
"""The same in a cluster with zones, where traffic costs more than the CPU time that a whole record would save."""

_MARK: Final = b"\xff"
_HASH_BYTES: Final = 8
_HASH_MASK: Final = 2**64 - 1
"""Only these bits of a digest are the same in both builds."""
_NO_BASE: Final = bytes(_HASH_BYTES)
_NOT_OWN: Final = bytes(4)
"""The field ``own`` of a collection to which this process has not written."""
_COUNTS_BYTES: Final = COLLECTED_HEAD.size


def is_whole(record: Any) -> bool:
    """Return whether unchecked input has the mark and the least length."""
    return type(record) is bytes and len(record) > HEADER_BYTES + 2 * _HASH_BYTES and record.startswith(_MARK)


def as_whole(old: bytes | None, record: bytes) -> bytes:
    """Return the whole form of the record that has replaced ``old``. Both are of kind MANY."""
    body = with_part(record, 0, 1, _MARK) + _base_of(old)
    return body + _hash_of(body)


def adopted(old: bytes | None, arrived: bytes) -> bytes | None:
    """Return what to store in place of ``old``, or None unless that is the state which a whole record has replaced."""
    base_at = len(arrived) - 2 * _HASH_BYTES
    if not (arrived.startswith(_base_of(old), base_at) and _is_intact(arrived)):
        return None
    record = _with_local_fields(part(arrived, 0, base_at), old)
    if _own_at(record) and is_packed(record) != collection_records.packs:
        return collection_records.held(collection_records.flat(record))
    return record


def opened(record: Any) -> Any:
    """Return a whole record in wire form. Any other input is returned as it is."""
    if not (is_whole(record) and _is_intact(record)):
        return record
    return collection_records.flat(_with_local_fields(part(record, 0, len(record) - 2 * _HASH_BYTES), None))


def open_all(payload: list[Any]) -> None:
    """Open the records of an unchecked ``WRITE`` in place."""
    for at in range(1, len(payload), 2):
        if is_whole(payload[at]):
            payload[at] = opened(payload[at])


def _is_intact(record: bytes) -> bool:
    return record.endswith(_hash_of(part(record, 0, len(record) - _HASH_BYTES)))


def _hash_of(text: bytes) -> bytes:
    return int.to_bytes(primitives.digest(text, 0) & _HASH_MASK, _HASH_BYTES)


def _base_of(record: bytes | None) -> bytes:
    """Return bytes that are equal on two replicas if their states are. A collection's head has its members' digest."""
    if record is None:
        return _NO_BASE
    own_at = _own_at(record)
    if not own_at:
        return _hash_of(part(record, 1, len(record)))
    _, _, length = read_counts(record, own_at)
    rest = part(record, own_at + len(_NOT_OWN), own_at + _COUNTS_BYTES + length)
    return _hash_of(part(record, 1, EXPIRY_END) + part(record, HEADER_BYTES, own_at) + rest)


def _own_at(record: bytes) -> int:
    """Return where a collection has its field ``own``, or 0 for a counter."""
    _, _, flags, actor_count, _, _ = primitives.read_head(record, 0)
    return HEADER_BYTES + ENTRY_BYTES * actor_count if flags & COLLECTED else 0


def _with_local_fields(body: bytes, old: bytes | None) -> bytes:
    """Return a record with byte 0 and the ``own`` of ``old``, or with both clear."""
    record = with_part(body, 0, 1, b"\0" if old is None else part(old, 0, 1))
    own_at = _own_at(record)
    if not own_at:
        return record
    old_at = 0 if old is None else _own_at(old)
    own = part(old, old_at, old_at + len(_NOT_OWN)) if old is not None and old_at else _NOT_OWN
    return with_part(record, own_at, own_at + len(_NOT_OWN), own)
