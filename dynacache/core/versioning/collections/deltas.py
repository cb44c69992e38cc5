"""Encodes the delta of a write to a collection (``record``), and joins consecutive ones in linear time."""

from collections.abc import Sequence

import msgpack

from dynacache.common.versioning.encoding import pack, pack_counts, pack_header
from dynacache.common.versioning.layout import COLLECTED_HEAD, ENTRY_BYTES, HEADER, HEADER_BYTES, MANY
from dynacache.core.versioning.collections.cells import Cells, digest_of, listed, oldest_of
from dynacache.core.versioning.collections.packed_pages import members_at
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, unpack_page

_VERSIONS_AT = HEADER_BYTES + COLLECTED_HEAD.size
"""The delta of a write has no clock."""


def pack_delta(flags: int, newest: int, expire_ms: int, versions: bytes, members: dict[bytes, Cells]) -> bytes:
    """Encode a delta whose cloud and versions are packed already."""
    digest = digest_of(members).to_bytes(DIGEST_BYTES)
    header = pack_header(0, MANY, flags, 0, 0, newest, expire_ms, oldest_of(members))
    counts = pack_counts(0, len(members), len(versions))
    return header + counts + digest + versions + pack([[b""], digest + pack(members)])


def joined(deltas: Sequence[bytes]) -> bytes:
    """Return one delta with the effect of several, each of which was written on the result of the one before."""
    seen: set[bytes] = set()
    members: dict[bytes, Cells] = {}
    for record in deltas:
        end = members_at(record)
        cloud, versions = msgpack.unpackb(record[_VERSIONS_AT:end])
        dots = {cloud[at : at + ENTRY_BYTES] for at in range(0, len(cloud), ENTRY_BYTES)}
        seen |= dots
        _, page = msgpack.unpackb(memoryview(record)[end:])
        listing = unpack_page(page)
        for member in listing.keys() & members.keys():
            kept = [cell for cell in listed(members[member]) if cell[:ENTRY_BYTES] not in dots]
            left = sorted(kept + listed(listing[member]))
            listing[member] = left[0] if len(left) == 1 else left
        members.update(listing)
    _, _, flags, _, _, newest, expire_ms, _ = HEADER.unpack_from(deltas[-1])
    return pack_delta(flags, newest, expire_ms, pack([b"".join(sorted(seen)), versions]), members)
