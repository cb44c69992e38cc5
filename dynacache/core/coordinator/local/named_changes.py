"""The changes that a ``TRACK`` with ``names`` receives: a list of subjects, and a list of their digests.

A subject is a qualified key, a namespace in which any key may have changed, or None for all namespaces. A key's digest
identifies its states before and after the change. The reply to a request with ``FLAG_STATES`` names the same states,
so a writer can recognize its own change on any replica.
"""

from typing import Any, Final

from dynacache.common.namespaces.names import without_factor
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.versioning.layout import (
    COLLECTED_HEAD,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER_BYTES,
    KIND_AT,
    MANY,
    TOMBSTONE,
)
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning.collections.record import is_collected

Subject = bytes | str | None

UNKNOWN: Final = -1
"""The digest of a subject that is not a key."""
FLUSHED: Final = -2
"""The digest of a namespace that was flushed."""
UNCHANGED: Final = 0
"""The digest of a change that no reader can observe."""
ABSENT: Final = 0
"""The state of a missing or deleted key."""

_TIME_AND_EXPIRY: Final = slice(5, 21)


def state_of(record: bytes | None) -> int:
    """Return a hash of a key's version and TTL. It ignores the mark that precedes a TTL extension."""
    # Bytes 1 and 3 of a record are its kind and the length of its clock (``versioning.layout``).
    if record is None or record[KIND_AT] == TOMBSTONE:
        return ABSENT
    clock_end = HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]
    state = record[_TIME_AND_EXPIRY] + record[HEADER_BYTES:clock_end]
    if is_collected(record):
        *_, members_digest = COLLECTED_HEAD.unpack_from(record, clock_end)
        state += members_digest
    elif record[KIND_AT] == MANY:  # a counter can change without its clock
        state += read(record, now_ms=0).payload
    return fingerprint(state)


def change_digest(before: int, after: int) -> int:
    """Return the digest of a change from one state to another."""
    return (after - before) % 2**64


def key_states(key: bytes, found: bytes | None, stored: bytes | None = None) -> list[Any]:
    """Return ``[key, state before, state after]`` for a request that has found one record and may store another."""
    return [key if key[0] else without_factor(key), state_of(found), state_of(stored or found)]
