"""Lets the acknowledgements of an addition replace a quorum read.

An addition and its TTL build on the versions that their coordinator holds, so both can be lost if that node has missed
a set or delete. An owner that holds such an overwrite reports its record, as it would have answered the read. The
coordinator then corrects the write (``transaction.checked_writes``).

For an addition that changes the TTL, an owner reports any missed write, and also a later TTL change. A fallback node
cannot check that, so a majority of the owners themselves must acknowledge it.
"""

from collections.abc import Sequence
from typing import Final

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import State, Version
from dynacache.common.versioning.layout import KIND_AT, decode
from dynacache.common.versioning.ttl_changes import date_of_ttl, has_change_after
from dynacache.core.versioning.records import packed

REPORTS_LIMIT_BYTES: Final = 256 * 1024
"""The records in one acknowledgement. The coordinator compares all their members in one turn."""
LATER_TTL: Final = b"\x01"
"""Reported in place of a record that has only a later TTL change."""
TOO_LARGE: Final = b"\x02"
"""Reported in place of a record that does not fit."""


def newest_dot(written: State) -> Dot:
    """Return the dot of the version that a write has made."""
    return max(written.dots, key=lambda dot: written.dots[dot].time)


def writer_of(dot: Dot) -> int:
    """Return the number of the process that made a version."""
    (_, writer), _ = dot
    return writer


def missed_versions(held: State, known: State, own_writer: int) -> dict[Dot, Version]:
    """Return the writes of other processes that ``known`` lacks. A coordinator's own may arrive in any order."""

    def is_missed(dot: Dot, version: Version) -> bool:
        if dot in known.dots:  # an increment keeps the dot of its cell
            return version.time > known.dots[dot].time
        return not kernel.covers(known, dot)

    return {dot: each for dot, each in held.dots.items() if writer_of(dot) != own_writer and is_missed(dot, each)}


def find_ttl_conflict(held: bytes | None, written: bytes, reported: Sequence[tuple[int, bytes]]) -> bytes | None:
    """Return what a replica reports about an arriving write, or None. ``reported`` are its message's earlier ones."""
    arrived = decode(written)
    if held is None or not arrived.dots:
        return None
    state = decode(held)
    changed_at = max(map(date_of_ttl, arrived.dots.values()))
    if not missed_versions(state, arrived, writer_of(newest_dot(arrived))):
        return LATER_TTL if has_change_after(state.dots.values(), changed_at) else None
    return _report_of(held, reported)


def has_missed_overwrite(held: State, known: State) -> bool:
    """Return whether the writer of ``known`` lacks a set or delete. Removing a collection's last member is neither."""
    if not known.dots:
        return False
    own_dot = newest_dot(known)
    is_counter = known.dots[own_dot].kind == kernel.COUNTER

    def is_overwrite(version: Version) -> bool:
        if version.kind != kernel.TOMBSTONE:
            return version.kind == kernel.REGISTER
        return bool(version.flags & kernel.BLIND) or (is_counter and not version.flags & kernel.EXPIRED)

    return any(map(is_overwrite, missed_versions(held, known, writer_of(own_dot)).values()))


def find_missed_overwrite(held: bytes | None, written: bytes, reported: Sequence[tuple[int, bytes]]) -> bytes | None:
    """Like `find_ttl_conflict`, for a write that changes no TTL. Concurrent additions are not reported."""
    if held is None or written[KIND_AT] != packed.MANY:
        return None
    state = decode(held)
    if all(version.kind >= kernel.COUNTER for version in state.dots.values()):
        return None
    return _report_of(held, reported) if has_missed_overwrite(state, decode(written)) else None


def _report_of(held: bytes, reported: Sequence[tuple[int, bytes]]) -> bytes:
    room_bytes = REPORTS_LIMIT_BYTES - sum(len(report) for _, report in reported)
    return packed.wire(held) if len(held) <= room_bytes else TOO_LARGE
