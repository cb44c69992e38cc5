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

from dynacache.common.versioning.encoding import pack
from dynacache.core.versioning.collections.cells import Cells, cells_digest
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, END, Pages, address, pages_of, unpack_page
from dynacache.core.versioning.collections.record import (
    Collected,
    Collection,
    decode_collection,
    encode_collection,
    flat,
)
from dynacache.core.versioning.records.summaries import packed_head
from dynacache.core.versioning.records.validation import is_well_formed

SKETCHED_PAGES: Final = 16
"""A collection with more pages is compared by sketch."""

_MARK: Final = b"S"
_HEAD_BYTES: Final = 17


def is_large(record: bytes) -> bool:
    """Return whether a record is large enough for a sketch."""
    return isinstance(record, Collected) and len(record.content.pages.pages) > SKETCHED_PAGES


def sketch(record: bytes) -> bytes:
    """Return the sketch of a large record."""
    pages = decode_collection(record).pages
    digests = b"".join([page[:DIGEST_BYTES] for page in pages.pages])
    return b"".join((_MARK, packed_head(record), pack([digests, *pages.starts])))


def is_sketch(prefix: object) -> bool:
    """Return whether a read request's version prefix is a sketch."""
    return type(prefix) is bytes and prefix[:1] == _MARK


def answer(record: bytes, request: bytes) -> Any:
    """Answer the sketch ``request``. Raises ValueError if it is malformed.

    Returns True if the records are equal, or else [a delta of the differing pages, their packed address ranges].
    """
    if request[1 : 1 + _HEAD_BYTES] == packed_head(record):
        return True
    digests, *starts = _unpacked(memoryview(request)[1 + _HEAD_BYTES :])
    collection = decode_collection(record)
    pages = collection.pages
    ours = {index: (end, page) for index, end, page in zip(pages.starts, _ends(pages.starts), pages.pages, strict=True)}
    bounds: list[bytes] = []
    for index, (start, end) in enumerate(zip(starts, _ends(starts), strict=True)):
        held_end, page = ours.get(start, (b"", b""))
        if held_end == end and page[:DIGEST_BYTES] == digests[DIGEST_BYTES * index : DIGEST_BYTES * (index + 1)]:
            continue
        if bounds and bounds[-1] == start:
            bounds[-1] = end
        else:
            bounds += (start, end)
    members = _between(pages, bounds)
    part = Collection(collection.state, pages_of(members), is_partial=True)
    return [flat(encode_collection(part, 0)), pack(bounds)]


def from_answer(own: bytes, reply: object) -> bytes | None:
    """Reconstruct a peer's record from its answer to our sketch. Returns None for a full or malformed answer."""
    if reply is True:
        return own
    if type(reply) is not list or len(reply) != 2 or type(reply[1]) is not bytes or not is_well_formed(reply[0]):
        return None
    try:
        return rebuilt(own, reply)
    except ValueError:
        return None


def rebuilt(own: bytes, reply: list[Any]) -> bytes:
    """Apply an answer to ``own``, the record that was sketched. Raises ValueError."""
    part = decode_collection(reply[0])
    bounds = _unpacked(reply[1])
    if len(bounds) % 2:
        raise ValueError(f"borders: got {len(bounds)} addresses, expected pairs")
    pages = decode_collection(own).pages
    gone = _between(pages, bounds)
    received = dict(part.pages.items())
    changes: dict[bytes, Cells | None] = {**dict.fromkeys(gone), **received}
    return encode_collection(Collection(part.state, pages.updated(changes)), 0)


def gain(theirs: bytes, merged: bytes) -> bytes:
    """Return the delta, in wire form, that turns ``theirs`` into ``merged``, which must include it."""
    before = decode_collection(theirs)
    after = decode_collection(merged)
    listing: dict[bytes, Cells] = {}
    for member in _differing(before.pages, after.pages):
        listing[member] = after.pages.find(member) or []
    return flat(encode_collection(Collection(after.state, pages_of(listing), is_partial=True), 0))


def _differing(before: Pages, after: Pages) -> list[bytes]:
    """Return the members whose cells differ."""
    old = dict(zip(before.starts, before.pages, strict=True))
    new = dict(zip(after.starts, after.pages, strict=True))
    held: dict[bytes, Cells] = {}
    for start, page in old.items():
        if new.get(start, b"")[:DIGEST_BYTES] != page[:DIGEST_BYTES]:
            held.update(unpack_page(page))
    incoming: dict[bytes, Cells] = {}
    for start, page in new.items():
        if old.get(start, b"")[:DIGEST_BYTES] != page[:DIGEST_BYTES]:
            incoming.update(unpack_page(page))
    members = [*held, *[member for member in incoming if member not in held]]
    return [
        member
        for member in members
        if cells_digest(member, held.get(member)) != cells_digest(member, incoming.get(member))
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


def _between(pages: Pages, bounds: list[bytes]) -> dict[bytes, Cells]:
    """Return the members whose addresses lie in one of the ascending [start, end) ranges."""
    found: dict[bytes, Cells] = {}
    for low, high in zip(bounds[::2], bounds[1::2], strict=True):
        index = bisect_right(pages.starts, low) - 1
        while 0 <= index < len(pages.starts) and pages.starts[index] < high:
            members = unpack_page(pages.pages[index]).items()
            found.update({member: cells for member, cells in members if low <= address(member) < high})
            index += 1
    return found


def _ends(starts: Sequence[bytes]) -> tuple[bytes, ...]:
    return (*starts[1:], END)
