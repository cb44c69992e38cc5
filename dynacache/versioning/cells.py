"""A cell: one write of a member of a collection.

What: ``birth 8 B, writer 4 B, n 4 B, hybrid time 8 B, [origin], payload``. The three highest bits of the time,
which no clock reaches, say what the origin has: ``[the time of the oldest that is in it, 8 B][tags][since when it has
each tag, 8 B each]`` (tags as in ``attachments``). Most cells have none of it.

Invariants: only pruning changes a cell; what replaces it has a new dot. So its tags are those that its write gave
it, on every replica and whatever came before or after: copies may merge and learn of invalidations in any order, and
agree.

Why an oldest time: some writes take over what a member had before, as an increment does, or one more bit beside others.
What had been invalidated by then, at nodes that this writer did not reach, would come back under the new time.
Why a time for each tag: one that a later write adds must not end the cell by an invalidation from before that write.
"""

import struct
from collections.abc import Sequence
from typing import Final

from dynacache.versioning.actors import Dot
from dynacache.versioning.attachments import ANY_TAG, is_well_formed_attachment, join_tags, tags_of, united, value_start
from dynacache.versioning.kernel import TAGGED

__all__ = [
    "CELL_BYTES",
    "LEAST_MARK",
    "MARKS_AT",
    "TIME_LIMIT",
    "Cells",
    "cell_dated_tags",
    "cell_dot",
    "cell_head",
    "cell_origin",
    "cell_payload",
    "cell_time",
    "continued_cell",
    "is_cell",
    "listed",
    "make_cell",
    "newest_payload",
]

_HEAD = struct.Struct(">QIIQ")
CELL_BYTES: Final = _HEAD.size
"""What precedes the origin: dot and hybrid time."""

TIME_LIMIT: Final = 1 << 61
"""No hybrid time is as late."""

_HAS_TAGS, _HAS_OLDEST, _HAS_SINCE = 4 * TIME_LIMIT, 2 * TIME_LIMIT, TIME_LIMIT
MARKS_AT: Final = 16
"""Where the byte with the marks of a cell stands."""
_TAGS_MARK, _OLDEST_MARK, _SINCE_MARK = 0x80, 0x40, 0x20
LEAST_MARK = _SINCE_MARK
"""The least byte that has any mark."""
_TIME = struct.Struct(">Q")

_read_time = struct.Struct(">16xQ").unpack_from

Cells = bytes | list[bytes]
"""A member's cells: one, or several in the order of their dots; an empty list in a delta that removes the member."""


def make_cell(
    dot: Dot, time: int, payload: bytes, tags: bytes = b"", oldest: int | None = None, since: Sequence[int] = ()
) -> bytes:
    """Pack a cell. ``tags`` are packed, empty for none; ``oldest`` is the time of the oldest that the payload has taken
    over, if any; ``since`` the time of each tag, unless all are as old as that."""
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


def continued_cell(dot: Dot, time: int, payload: bytes, tags: bytes, taken_over: Sequence[bytes]) -> bytes:
    """Pack a cell whose payload includes those of others. It keeps their oldest time, and of each tag the earliest."""
    origins = [cell_origin(cell) for cell in taken_over]
    if len(origins) == 1 and not tags and not origins[0][1]:
        return make_cell(dot, time, payload, b"", origins[0][0])
    oldest = min([each for each, _ in origins], default=time)
    tags = united([tags, *(each for _, each in origins)])
    first = dict.fromkeys(tags_of(TAGGED, tags) if tags else (), time)
    for cell in taken_over if tags else ():
        for tag, since in _tags_since(cell):
            name = ANY_TAG if ANY_TAG in first else tag
            first[name] = min(first[name], since)
    return make_cell(dot, time, payload, tags, oldest, list(first.values()))


def cell_dot(cell: bytes) -> Dot:
    """Return the dot of a cell."""
    birth, writer, n, _ = _HEAD.unpack_from(cell)
    return (birth, writer), n


def cell_head(cell: bytes) -> tuple[int, Dot]:
    """Return hybrid time and dot of a cell."""
    birth, writer, n, time = _HEAD.unpack_from(cell)
    return time % TIME_LIMIT, ((birth, writer), n)


def cell_time(cell: bytes) -> int:
    """Return the hybrid time of a cell."""
    time: int = _read_time(cell)[0]
    return time % TIME_LIMIT


def cell_payload(cell: bytes) -> bytes:
    """Return what was written."""
    return cell[CELL_BYTES:] if cell[MARKS_AT] < LEAST_MARK else cell[_payload_start(cell) :]


def cell_origin(cell: bytes) -> tuple[int, bytes]:
    """Return the time of the oldest that is in a cell, and its packed tags."""
    time: int = _read_time(cell)[0]
    if time < TIME_LIMIT:
        return time, b""
    start = CELL_BYTES
    oldest = time % TIME_LIMIT
    if time & _HAS_OLDEST:
        (oldest,) = _TIME.unpack_from(cell, start)
        start += _TIME.size
    return oldest, cell[start : _tags_end(cell)]


def cell_dated_tags(cell: bytes) -> list[tuple[int, bytes]]:
    """Return by what invalidations judge a cell, as (time, packed tags): it ends when a value with any of these
    would."""
    if not cell[MARKS_AT] & _SINCE_MARK:
        return [cell_origin(cell)]
    return [(cell_origin(cell)[0], b""), *[(since, join_tags((tag,))) for tag, since in _tags_since(cell)]]


def is_cell(cell: object) -> bool:
    """Return whether something from elsewhere is a cell; never raises."""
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
    """Return a member's cells as a list, whether there are none, one or more."""
    if cells is None:
        return []
    return [cells] if isinstance(cells, bytes) else cells


def newest_payload(cells: Cells) -> bytes:
    """Return the payload of a member's newest cell."""
    return cell_payload(cells if type(cells) is bytes else max(listed(cells), key=cell_head))


def _tags_end(cell: bytes) -> int:
    marks = cell[MARKS_AT]
    start = CELL_BYTES + _TIME.size if marks & _OLDEST_MARK else CELL_BYTES
    return value_start(TAGGED, cell, start) if marks & _TAGS_MARK else start


def _payload_start(cell: bytes) -> int:
    if not cell[MARKS_AT] & _SINCE_MARK:
        return _tags_end(cell)
    return _tags_end(cell) + _TIME.size * len(tags_of(TAGGED, cell_origin(cell)[1]))


def _tags_since(cell: bytes) -> list[tuple[bytes, int]]:
    """Return each tag of a cell with the time since which it has it."""
    oldest, block = cell_origin(cell)
    tags = tags_of(TAGGED, block) if block else ()
    if not cell[MARKS_AT] & _SINCE_MARK:
        return [(tag, oldest) for tag in tags]
    return list(zip(tags, struct.unpack_from(f">{len(tags)}Q", cell, _tags_end(cell)), strict=True))


def _has_sound_times(cell: bytes) -> bool:
    """Return whether the times of a cell's tags are all there, lie within its own, and say something."""
    if not cell[MARKS_AT] & _TAGS_MARK or len(cell) < _payload_start(cell):
        return False
    oldest, times = cell_origin(cell)[0], [since for _, since in _tags_since(cell)]
    return oldest <= min(times) and oldest < max(times) <= cell_time(cell)
