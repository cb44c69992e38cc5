"""Keeps a version whose TTL is extended from outliving the write that replaces it.

A value normally expires without a tombstone. If a disconnected replica had extended the version before it, that one
would then come back. So a quorum first marks a version MAY_BE_OUTLIVED, and only then may any replica extend it. Every
later write meets the mark, at its coordinator or at a replica, inherits it, and leaves a tombstone when it expires.
"""

from dataclasses import replace

from dynacache.versioning import packed
from dynacache.versioning.collected import is_collected, opened, sealed
from dynacache.versioning.kernel import MAY_BE_OUTLIVED, Version
from dynacache.versioning.layout import HEADER, MANY, VALUE, decode, encode


def lacks_mark(record: bytes) -> bool:
    """Return whether some version of a record would expire without a tombstone."""
    if record[1] == MANY:
        return any(map(_lacks_mark, decode(record).dots.values()))
    return not record[2] & MAY_BE_OUTLIVED and HEADER.unpack_from(record)[6] != 0


def marked(record: bytes) -> bytes:
    """Return a record in which every version that expires is marked. A merge prefers the marked form."""
    if not lacks_mark(record):
        return record
    if record[1] != MANY:
        return record[:2] + bytes([record[2] | MAY_BE_OUTLIVED]) + record[3:]
    state = decode(record)
    dots = {
        dot: replace(version, flags=version.flags | MAY_BE_OUTLIVED) if _lacks_mark(version) else version
        for dot, version in state.dots.items()
    }
    state = replace(state, dots=dots)
    return sealed(replace(opened(record), state=state), record[0]) if is_collected(record) else encode(state, record[0])


def missed_mark(newer: bytes, older: bytes) -> bool:
    """Return whether ``newer`` is a plain value whose coordinator had not seen the mark on ``older``."""
    if newer[1] != VALUE or (older[1] != MANY and not older[2] & MAY_BE_OUTLIVED) or not lacks_mark(newer):
        return False
    time = packed.time_of(newer)
    return any(version.flags & MAY_BE_OUTLIVED and version.time < time for version in decode(older).dots.values())


def _lacks_mark(version: Version) -> bool:
    return version.expire_ms != 0 and not version.flags & MAY_BE_OUTLIVED
