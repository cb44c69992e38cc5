"""Sketches: replicas of a large collection exchange only the pages that differ.

A sketch has the record's head digest, and the start and digest of each page: 22 bytes for about 50 members, or 35 in a
list. A peer answers with its versions and the members of the pages that differ (``answer``), from which the requester
reconstructs the peer's record (``rebuilt``). ``gain`` is the delta that brings the peer up to date.

This works for any page boundaries: a page whose boundaries the peer does not share is answered in full. Quorum reads
and repair thus cost as much as the difference, not the whole collection.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any, Final

import msgpack

from dynacache.versioning.cells import Cells
from dynacache.versioning.collected import Collected, Collection, flat, opened, packed_head, sealed
from dynacache.versioning.encoding import pack
from dynacache.versioning.pages import DIGEST_BYTES, END, Pages, address, cells_digest, pages_of, unpack_page
from dynacache.versioning.validation import is_well_formed

SKETCHED_PAGES: Final = 16
"""A collection with more pages is compared by sketch."""

_MARK: Final = b"S"
_HEAD_BYTES: Final = 17


def is_large(record: bytes) -> bool:
    """Return whether a record is large enough for a sketch."""
    return isinstance(record, Collected) and len(record.content.pages.pages) > SKETCHED_PAGES


def sketch(record: bytes) -> bytes:
    """Return the sketch of a large record."""
    pages = opened(record).pages
    digests = b"".join([page[:DIGEST_BYTES] for page in pages.pages])
    return b"".join((_MARK, packed_head(record), pack([digests, *pages.starts])))


def is_sketch(prefix: object) -> bool:
    """Return whether a read request's version prefix is a sketch."""
    return type(prefix) is bytes and prefix[:1] == _MARK


def answer(record: bytes, asked: bytes) -> Any:
    """Answer the sketch ``asked``. Raises ValueError if it is malformed.

    Returns True if the records are equal, or else [a delta of the differing pages, their packed address ranges].
    """
    if asked[1 : 1 + _HEAD_BYTES] == packed_head(record):
        return True
    digests, *starts = _unpacked(memoryview(asked)[1 + _HEAD_BYTES :])
    collection = opened(record)
    pages = collection.pages
    ours = {place: (end, page) for place, end, page in zip(pages.starts, _ends(pages.starts), pages.pages, strict=True)}
    borders: list[bytes] = []
    for place, (start, end) in enumerate(zip(starts, _ends(starts), strict=True)):
        held_end, page = ours.get(start, (b"", b""))
        if held_end == end and page[:DIGEST_BYTES] == digests[DIGEST_BYTES * place : DIGEST_BYTES * (place + 1)]:
            continue
        if borders and borders[-1] == start:
            borders[-1] = end
        else:
            borders += (start, end)
    members = _between(pages, borders)
    part = Collection(collection.state, pages_of(members), is_partial=True)
    return [flat(sealed(part, 0)), pack(borders)]


def told_by_difference(own: bytes, told: object) -> bytes | None:
    """Reconstruct a peer's record from its answer to our sketch. Returns None for a full or malformed answer."""
    if told is True:
        return own
    if type(told) is not list or len(told) != 2 or type(told[1]) is not bytes or not is_well_formed(told[0]):
        return None
    try:
        return rebuilt(own, told)
    except ValueError:
        return None


def rebuilt(own: bytes, told: list[Any]) -> bytes:
    """Apply an answer to ``own``, the record that was sketched. Raises ValueError."""
    part, borders = opened(told[0]), _unpacked(told[1])
    if len(borders) % 2:
        raise ValueError(f"borders: got {len(borders)} addresses, expected pairs")
    pages = opened(own).pages
    gone = _between(pages, borders)
    come = dict(part.pages.items())
    changes: dict[bytes, Cells | None] = {**dict.fromkeys(gone), **come}
    return sealed(Collection(part.state, pages.updated(changes)), 0)


def gain(theirs: bytes, merged: bytes) -> bytes:
    """Return the delta, in wire form, that turns ``theirs`` into ``merged``, which must include it."""
    before, after = opened(theirs), opened(merged)
    listing: dict[bytes, Cells] = {}
    for member in _differing(before.pages, after.pages):
        listing[member] = after.pages.find(member) or []
    return flat(sealed(Collection(after.state, pages_of(listing), is_partial=True), 0))


def _differing(before: Pages, after: Pages) -> list[bytes]:
    """Return the members whose cells differ."""
    old = dict(zip(before.starts, before.pages, strict=True))
    new = dict(zip(after.starts, after.pages, strict=True))
    held: dict[bytes, Cells] = {}
    for start, page in old.items():
        if new.get(start, b"")[:DIGEST_BYTES] != page[:DIGEST_BYTES]:
            held.update(unpack_page(page))
    coming: dict[bytes, Cells] = {}
    for start, page in new.items():
        if old.get(start, b"")[:DIGEST_BYTES] != page[:DIGEST_BYTES]:
            coming.update(unpack_page(page))
    members = [*held, *[member for member in coming if member not in held]]
    return [
        member
        for member in members
        if cells_digest(member, held.get(member)) != cells_digest(member, coming.get(member))
    ]


def _unpacked(packed: bytes | memoryview) -> list[bytes]:
    """Decode a peer's list of byte strings. Raises ValueError."""
    try:
        listed = msgpack.unpackb(packed)
    except (TypeError, ValueError):
        listed = None
    if type(listed) is not list or any(type(each) is not bytes for each in listed):
        raise ValueError(f"sketch: got {bytes(packed)!r:.60}, expected a list of byte strings")
    return listed


def _between(pages: Pages, borders: list[bytes]) -> dict[bytes, Cells]:
    """Return the members whose addresses lie in one of the ascending [start, end) ranges."""
    found: dict[bytes, Cells] = {}
    for low, high in zip(borders[::2], borders[1::2], strict=True):
        place = bisect_right(pages.starts, low) - 1
        while 0 <= place < len(pages.starts) and pages.starts[place] < high:
            members = unpack_page(pages.pages[place]).items()
            found.update({member: cells for member, cells in members if low <= address(member) < high})
            place += 1
    return found


def _ends(starts: Sequence[bytes]) -> tuple[bytes, ...]:
    return (*starts[1:], END)
