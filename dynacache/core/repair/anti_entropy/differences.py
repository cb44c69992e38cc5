"""What anti-entropy does about a key that differs between two owners.

"Ours" is the initiator's entry. After the action, both sides contribute the same to their trees, or a second visit
decides ``LEAVE``.

The newer of two records is sent. The receiver returns the merged record if that differs, so a missed update costs one
record and concurrent writes cost two. Eviction causes no traffic, because it leaves a ghost or a watermark. A value
that is newer than those was missed, so it is sent even to a full node. One that is older than a ghost is evicted.
"""

import struct
from collections.abc import Iterable

import attrs

from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.core.storage.eviction.ghost_shard import NEVER_S
from dynacache.core.storage.merkle.listing import GHOST, REAPED, RESIDENT, TOMBSTONE, Listed, ListedGhost

LEAVE, SEND, WANT, BOTH, TELL, WITNESS, EVICT = range(7)
"""Do nothing; send ours; request theirs; both; they store ours as a ghost; we store theirs as one; evict ours."""

_ENTRY = struct.Struct(">QQQIB")

ENTRY_BYTES = _ENTRY.size
"""Fingerprint, version hash, time in milliseconds, expiry second, kind."""


@attrs.frozen
class Entry:
    """One side's record or ghost of a key."""

    fingerprint: int
    version_hash: int
    time_ms: int
    expire_s: int
    kind: int

    @property
    def is_held(self) -> bool:
        """Whether there is a record to send."""
        return self.kind <= TOMBSTONE

    @property
    def ghost(self) -> ListedGhost:
        """The entry as a ghost for the other side."""
        deleted = self.kind in (TOMBSTONE, REAPED)
        return self.fingerprint, self.version_hash, timestamp_at(self.time_ms), self.expire_s, deleted

    @classmethod
    def of(cls, listed: Listed) -> "Entry":
        """Convert an entry that the store listed. An expiry after the year 2106 is cut to what a message holds."""
        _, fingerprint, version_hash, kind, time_ms, expire_ms, _ = listed
        return cls(fingerprint, version_hash, time_ms, min(expire_ms // 1000, NEVER_S), kind)


def pack_entries(entries: Iterable[Entry]) -> bytes:
    """Encode entries for a message."""
    pack = _ENTRY.pack
    return b"".join(pack(e.fingerprint, e.version_hash, e.time_ms, e.expire_s, e.kind) for e in entries)


def unpack_entries(packed: object) -> list[Entry]:
    """Decode entries from a message. Raises ValueError."""
    if type(packed) is not bytes or len(packed) % ENTRY_BYTES:
        raise ValueError(f"entries: got {packed!r:.80}, expected bytes in steps of {ENTRY_BYTES}")
    entries = [Entry(*fields) for fields in _ENTRY.iter_unpack(packed)]
    if any(entry.kind > REAPED for entry in entries):
        raise ValueError("entries: got a kind that does not exist")
    return entries


def decide(ours: Entry | None, theirs: Entry | None) -> int:
    """Return the action for a key that at least one side has."""
    if ours is None:
        assert theirs is not None
        return WANT if theirs.is_held else LEAVE
    if theirs is None:
        return SEND if ours.is_held else LEAVE
    if ours.version_hash == theirs.version_hash:
        return LEAVE
    if ours.is_held and theirs.is_held:
        if ours.time_ms == theirs.time_ms:
            return BOTH
        return SEND if ours.time_ms > theirs.time_ms else WANT
    if ours.kind == RESIDENT and theirs.kind == GHOST and ours.time_ms < theirs.time_ms:
        return EVICT
    if ours.is_held:
        return _against_ghost(ours, theirs, SEND, WITNESS)
    if theirs.is_held:
        return _against_ghost(theirs, ours, WANT, TELL)
    if ours.time_ms == theirs.time_ms:
        return LEAVE  # a store replaces a ghost only with a newer one
    return TELL if ours.time_ms > theirs.time_ms else WITNESS


def _against_ghost(held: Entry, ghost: Entry, send: int, drop: int) -> int:
    """Return the action for a record on one side and the ghost of another version on the other."""
    if held.time_ms >= ghost.time_ms:
        return send
    return drop if held.kind == RESIDENT and ghost.kind == REAPED else LEAVE
