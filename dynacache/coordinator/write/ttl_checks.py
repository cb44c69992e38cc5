"""Lets the acknowledgements of an addition replace the quorum read of the TTL change that it carries.

A TTL is set on the versions that its coordinator holds, so it is lost if that node has missed an overwrite. Such a
change is therefore acknowledged by a majority of the owners themselves. Each reports whether it holds a version or a
later TTL change that the coordinator had not seen, and the change is then repeated (``transaction.ttl_repeats``).
"""

from typing import Final

from dynacache.versioning import kernel
from dynacache.versioning.actors import ActorIssuer
from dynacache.versioning.layout import decode
from dynacache.versioning.records import packed

_DATE_BYTES: Final = 8


def date_of_ttl(version: kernel.Version) -> int:
    """Return the hybrid time at which a version's TTL was decided: by a dated change, or else by its own write."""
    return version.ttl_time or version.time


def find_ttl_conflict(held: bytes | None, written: bytes) -> bytes | None:
    """Return the date of the latest thing that a replica holds and an arriving change has missed, or None."""
    if held is None:
        return None
    arrived = decode(written)
    changed_at = max(map(date_of_ttl, arrived.dots.values()), default=0)
    is_delta = packed.is_partial(written)
    dates = []
    for dot, version in decode(held).dots.items():
        if is_delta and version.kind == kernel.TOMBSTONE:  # a delta does not name those that its collection keeps
            continue
        if version.ttl_time > changed_at or not kernel.covers(arrived, dot):
            dates.append(date_of_ttl(version))
    return max(dates).to_bytes(_DATE_BYTES) if dates else None


def intended_expiry_ms(written: bytes, current: bytes | None, conflict: bytes, issuer: ActorIssuer) -> int | None:
    """Return the expiry of a change, or of a later one in its coordinator's ``current`` record. None after a delete.

    That record may have received the missed write by now, which clock skew can make look like a later one. But what
    a replica reports can also be a later change by this coordinator, whose message has overtaken that of the addition.
    """
    versions = list(decode(written).dots.values())
    if current is not None:
        missed_at = int.from_bytes(conflict)
        held = decode(current).dots
        own_writers = (issuer.writer, issuer.member_writer)
        was_missed = any(
            each.time == missed_at and writer not in own_writers for ((_, writer), _), each in held.items()
        )
        versions += [each for each in held.values() if not (was_missed and date_of_ttl(each) == missed_at)]
    latest = max(versions, key=date_of_ttl)
    is_deleted = latest.kind == kernel.TOMBSTONE and not latest.flags & kernel.EXPIRED
    return None if is_deleted else kernel.end_of(latest)
