"""The node's side of ``RESTORE``: whether an entry may be written, and with which timestamp.

A restore is an update after a quorum read. With ``since``, it must not undo anything that happened after the backup
began. It is skipped if the key has a tombstone or an invalidation from that period, or if a replica may have forgotten
one. Otherwise it is dated at ``since``, so it also loses to any write, delete or invalidation that is still on its way.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.core.backup.entries import Entry
from dynacache.core.datatypes.reading import View

RESTORED: Final = "restored"
KEPT: Final = "kept"
EXPIRED: Final = "expired"
DELETED: Final = "deleted"
INVALIDATED: Final = "invalidated"
UNSURE: Final = "unsure"


class Absence(NamedTuple):
    """What a quorum knows about a key that has no value. Times are hybrid timestamps, or 0."""

    view: View | None
    """Its tombstone or expired value."""
    deleted: int
    """The time of a tombstone that was collected and left a ghost."""
    forgotten: int
    """The newest time that an evicted value or tombstone may have had."""
    invalidated_until: Callable[[tuple[bytes, ...]], int]


def alive(entry: Entry, now_ms: int, maximum_ttl_ms: int) -> Entry | None:
    """Return an entry without its expired siblings and within its namespace's maximum TTL; None if all have expired.

    An expired first value stays, so that an older sibling does not take its place.
    """
    if all(value.has_expired(now_ms) for value in entry.values):
        return None
    first, *siblings = entry.values
    values = [first, *(value for value in siblings if not value.has_expired(now_ms))]
    if maximum_ttl_ms:
        latest_ms = now_ms + maximum_ttl_ms
        values = [
            value._replace(
                expire_ms=min(value.expire_ms or latest_ms, latest_ms), sliding_ms=min(value.sliding_ms, maximum_ttl_ms)
            )
            for value in values
        ]
    return entry._replace(values=values)


def obstacle(entry: Entry, time: int, absence: Absence) -> str | None:
    """Return why an entry that was current at ``time`` must not be restored, or None."""
    view = absence.view
    # A shortened TTL keeps the value's timestamp. Its tombstone was created when the value expired.
    deleted = absence.deleted if view is None else max(view.time, timestamp_at(view.created_ms))
    if absence.invalidated_until(entry.tags()) >= time:
        return INVALIDATED
    if deleted and deleted >= min(entry.written, time):
        return DELETED
    return UNSURE if absence.forgotten > time else None
