# cython: annotation_typing=False, binding=False
"""Cells: one write of one collection member.

::

    birth 8 B | writer 4 B | n 4 B | hybrid time 8 B | [origin] | payload
    origin: [oldest time 8 B] [tags, as in ``attachments``] [the time each tag was added, 8 B each]

The top three bits of the hybrid time say which parts of the origin are present. Most cells have none.

A write replaces a cell under a new dot. Only increments and pruning change one, and its latest form wins a merge. That
form keeps the tags of earlier ones, so replicas agree in whatever order they merge and learn of invalidations.

A write such as an increment builds on the member's previous payload. The oldest time dates that content, which would
otherwise escape an invalidation that the writer had not seen. Each tag has its own time, so that a tag added later does
not match an invalidation from before it was added.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import mmh3

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.attachments import (
    ANY_TAG,
    is_well_formed_attachment,
    join_tags,
    tags_of,
    union_tags,
    value_start,
)
from dynacache.common.versioning.encoding import read_stamp_time
from dynacache.common.versioning.kernel import TAGGED

_HEAD: Final = struct.Struct(">QIIQ")
CELL_BYTES: Final = _HEAD.size
"""The size of the dot and the hybrid time."""

TIME_LIMIT: Final = 1 << 61
"""Greater than every hybrid time."""

_HAS_TAGS: Final = 4 * TIME_LIMIT
_HAS_OLDEST: Final = 2 * TIME_LIMIT
_HAS_SINCE: Final = TIME_LIMIT
MARKS_AT: Final = 16
"""The offset of the byte that holds the origin flags."""
_TAGS_MARK: Final = 0x80
_OLDEST_MARK: Final = 0x40
_SINCE_MARK: Final = 0x20
LEAST_MARK: Final = _SINCE_MARK
"""The smallest value of that byte with any flag set."""
_TIME: Final = struct.Struct(">Q")

Cells = bytes | list[bytes]
"""A member's cells: one, or several sorted by dot. In a delta, an empty list removes the member."""

NEVER_OLD: Final = 2**64 - 1
"""The oldest time of an empty collection."""

Change = Callable[[bytes, Cells | None], Cells | None]
"""Returns the new cells of a member, given those that it has. None means that it is absent."""

_digest: Callable[[bytes, int], int] = mmh3.mmh3_x64_128_uintdigest


def make_cell(
    dot: Dot, time: int, payload: bytes, tags: bytes = b"", oldest: int | None = None, since: Sequence[int] = ()
) -> bytes:
    """Pack a cell.

    ``tags`` are packed. ``oldest`` is the time of the oldest content that the payload builds on. ``since`` has the time
    of each tag, unless all date from ``oldest``.
    """
    origin = tags
    if tags:
        time |= _HAS_TAGS
    if oldest is not None and oldest < time % TIME_LIMIT:
        time |= _HAS_OLDEST
        origin = _TIME.pack(oldest) + tags
        if since and max(since) > oldest:
            time |= _HAS_SINCE
            origin += b"".join(map(_TIME.pack, since))
    return b"".join((_HEAD.pack(dot[0][0], dot[0][1], dot[1], time), origin, payload))


def continued_cell(dot: Dot, time: int, payload: bytes, tags: bytes, previous: Sequence[bytes]) -> bytes:
    """Pack a cell that builds on others. It keeps their oldest time, and the earliest time of each tag."""
    origins = [cell_origin(cell) for cell in previous]
    oldest = min([each for each, _ in origins], default=time)
    tags = union_tags([tags, *(each for _, each in origins)])
    first = dict.fromkeys(tags_of(TAGGED, tags) if tags else (), time)
    for cell in previous if tags else ():
        for tag, since in _tags_since(cell):
            name = ANY_TAG if ANY_TAG in first else tag
            first[name] = min(first[name], since)
    return make_cell(dot, time, payload, tags, oldest, list(first.values()))


def cell_dot(cell: bytes) -> Dot:
    """Return the dot of a cell."""
    birth, writer, n, _ = _HEAD.unpack_from(cell)
    return (birth, writer), n


def cell_head(cell: bytes) -> tuple[int, Dot]:
    """Return the hybrid time and the dot of a cell."""
    birth, writer, n, time = _HEAD.unpack_from(cell)
    return time % TIME_LIMIT, ((birth, writer), n)


def cell_time(cell: bytes) -> int:
    """Return the hybrid time of a cell."""
    time: int = read_stamp_time(cell)[0]
    return time % TIME_LIMIT


def cell_payload(cell: bytes) -> bytes:
    """Return the payload of a cell."""
    return cell[CELL_BYTES:] if cell[MARKS_AT] < LEAST_MARK else cell[_payload_start(cell) :]


def cell_origin(cell: bytes) -> tuple[int, bytes]:
    """Return the time of a cell's oldest content, and its packed tags."""
    time: int = read_stamp_time(cell)[0]
    if time < TIME_LIMIT:
        return time, b""
    start = CELL_BYTES
    oldest = time % TIME_LIMIT
    if time & _HAS_OLDEST:
        (oldest,) = _TIME.unpack_from(cell, start)
        start += _TIME.size
    return oldest, cell[start : _tags_end(cell)]


def cell_dated_tags(cell: bytes) -> list[tuple[int, bytes]]:
    """Return (time, packed tags) pairs. The cell is invalidated if a value with any of these pairs would be."""
    if not cell[MARKS_AT] & _SINCE_MARK:
        return [cell_origin(cell)]
    return [(cell_origin(cell)[0], b""), *[(since, join_tags((tag,))) for tag, since in _tags_since(cell)]]


def is_cell(cell: object) -> bool:
    """Return whether untrusted input is a cell. Never raises."""
    if type(cell) is not bytes or len(cell) < CELL_BYTES:
        return False
    marks = cell[MARKS_AT]
    if marks < LEAST_MARK:
        return True
    start = CELL_BYTES
    if marks & _OLDEST_MARK:
        start += _TIME.size
        if len(cell) < start or _TIME.unpack_from(cell, CELL_BYTES)[0] >= cell_time(cell):
            return False
    if marks & _TAGS_MARK and not is_well_formed_attachment(TAGGED, cell, start):
        return False
    return not marks & _SINCE_MARK or _has_sound_times(cell)


def listed(cells: Cells | None) -> list[bytes]:
    """Return a member's cells as a list."""
    if cells is None:
        return []
    return [cells] if isinstance(cells, bytes) else cells


def newest_payload(cells: Cells) -> bytes:
    """Return the payload of a member's newest cell."""
    return cell_payload(cells if type(cells) is bytes else max(listed(cells), key=cell_head))


def cells_digest(member: bytes, cells: Cells | None) -> int:
    """Return a member's contribution to the digest. It is not cryptographic."""
    if type(cells) is bytes:
        return _digest(member + cells, len(member))
    digest = 0
    for cell in listed(cells) if cells else ():
        digest ^= _digest(member + cell, len(member))
    return digest


def change_members(
    contents: dict[bytes, Cells], names: Iterable[bytes], change: Change, oldest: int
) -> tuple[int, int]:
    """Change some members of an unpacked page. Return the XOR of its old and new digests, and the oldest time."""
    difference = 0
    for member in names:
        before = contents.get(member)
        after = change(member, before)
        if after == before:
            continue
        if before is not None:
            difference ^= cells_digest(member, before)
        if after is None:
            del contents[member]
        else:
            contents[member] = after
            difference ^= cells_digest(member, after)
            if (time := oldest_cell_time(after)) < oldest:
                oldest = time
    return difference, oldest


def digest_of(members: dict[bytes, Cells]) -> int:
    """Return the digest of some members."""
    digest = 0
    for member, cells in members.items():
        digest ^= _digest(member + cells, len(member)) if type(cells) is bytes else cells_digest(member, cells)
    return digest


def oldest_of(members: dict[bytes, Cells]) -> int:
    """Return the time of the oldest content of some members."""
    oldest = NEVER_OLD
    for cells in members.values():
        if cells:
            oldest = min(oldest, oldest_cell_time(cells))
    return oldest


def oldest_cell_time(cells: Cells) -> int:
    """Return the time of the oldest content of one member."""
    if type(cells) is not bytes:
        return min([cell_origin(cell)[0] for cell in listed(cells)], default=NEVER_OLD)
    time: int = read_stamp_time(cells)[0]
    return time if time < TIME_LIMIT else cell_origin(cells)[0]


def _tags_end(cell: bytes) -> int:
    marks = cell[MARKS_AT]
    start = CELL_BYTES + _TIME.size if marks & _OLDEST_MARK else CELL_BYTES
    return value_start(TAGGED, cell, start) if marks & _TAGS_MARK else start


def _payload_start(cell: bytes) -> int:
    if not cell[MARKS_AT] & _SINCE_MARK:
        return _tags_end(cell)
    return _tags_end(cell) + _TIME.size * len(tags_of(TAGGED, cell_origin(cell)[1]))


def _tags_since(cell: bytes) -> list[tuple[bytes, int]]:
    """Return each tag of a cell with the time it was added."""
    oldest, block = cell_origin(cell)
    tags = tags_of(TAGGED, block) if block else ()
    if not cell[MARKS_AT] & _SINCE_MARK:
        return [(tag, oldest) for tag in tags]
    return list(zip(tags, struct.unpack_from(f">{len(tags)}Q", cell, _tags_end(cell)), strict=True))


def _has_sound_times(cell: bytes) -> bool:
    """Return whether the tag times are complete, within the cell's time span, and not redundant."""
    if not cell[MARKS_AT] & _TAGS_MARK or len(cell) < _payload_start(cell):
        return False
    oldest = cell_origin(cell)[0]
    times = [since for _, since in _tags_since(cell)]
    return oldest <= min(times) and oldest < max(times) <= cell_time(cell)
