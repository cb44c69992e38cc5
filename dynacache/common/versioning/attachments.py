"""Attachments: the sliding TTL and the tags that precede a value in its payload.

::

    [TTL in ms, 6 B, if SLIDING] [length of the tags, 2 B, if TAGGED] [length 1 B, tag]... [stamp] value

Tags are sorted and unique, so equal sets have equal bytes. A value combined from several has the union of their tags.
Above the limit it has only ANY_TAG, which every tag invalidation matches.

The stamp is the ``ttl_time`` of a STAMPED value, in 8 bytes. Only a packed record has it here (``layout``).

Most values have no attachments, so a header field would waste space. The length prefix lets ``value_start`` find the
value without parsing the tags.
"""

from collections.abc import Iterable
from typing import Final

from dynacache.common.versioning.kernel import MAY_BE_OUTLIVED, SLIDING, TAGGED, TOMBSTONE, Version
from dynacache.errors import InvalidRequest
from dynacache.types import TAG_LIMIT_BYTES as TAG_LIMIT_BYTES
from dynacache.types import TAGS_LIMIT as TAGS_LIMIT

HAS_STAMP: Final = 4
"""Flag of a packed value, in place of STAMPED. As a version flag, only tombstones use this bit."""

STAMP_BYTES: Final = 8

ATTACHED: Final = TAGGED | SLIDING | HAS_STAMP
"""The flags that put an attachment before the value."""

SLIDING_BYTES: Final = 6

ANY_TAG: Final = b""
"""Replaces more than TAGS_LIMIT tags. Clients cannot use it."""

_LENGTH_BYTES: Final = 2


def value_start(flags: int, data: bytes, offset: int) -> int:
    """Return the position of the value in ``data``, whose payload starts at ``offset``."""
    if flags & SLIDING:
        offset += SLIDING_BYTES
    if flags & TAGGED:
        offset += _LENGTH_BYTES + (data[offset] << 8 | data[offset + 1])
    return offset + STAMP_BYTES if flags & HAS_STAMP else offset


def sliding_ms_of(flags: int, payload: bytes) -> int:
    """Return the TTL that each read renews, or 0 if the TTL is fixed."""
    return int.from_bytes(payload[:SLIDING_BYTES], "big") if flags & SLIDING else 0


def attach_sliding_ttl(flags: int, payload: bytes, ttl_ms: int) -> tuple[int, bytes]:
    """Return the stored flags and payload of a SLIDING value. A ``ttl_ms`` of 0 clears the flag."""
    if not ttl_ms:
        return flags & ~SLIDING, payload
    return flags, ttl_ms.to_bytes(SLIDING_BYTES, "big") + payload


def tags_of(flags: int, data: bytes, offset: int = 0) -> tuple[bytes, ...]:
    """Return the tags of the payload that starts at ``offset`` in ``data``."""
    if not flags & TAGGED:
        return ()
    if flags & SLIDING:
        offset += SLIDING_BYTES
    end = value_start(TAGGED, data, offset)
    offset += _LENGTH_BYTES
    tags = []
    while offset < end:
        start = offset + 1
        offset = start + data[offset]
        tags.append(data[start:offset])
    return tuple(tags)


def packed_tags(flags: int, payload: bytes) -> bytes:
    """Return a payload's packed tags, or empty bytes."""
    start = SLIDING_BYTES if flags & SLIDING else 0
    return payload[start : value_start(TAGGED, payload, start)] if flags & TAGGED else b""


def pack_tags(tags: object) -> bytes:
    """Validate and pack tags from a client. Raises InvalidRequest."""
    if not isinstance(tags, list | tuple) or not 0 < len(tags) <= TAGS_LIMIT:
        shown = f"{len(tags)} of them" if isinstance(tags, list | tuple) else repr(tags)[:80]
        raise InvalidRequest(f"tags: got {shown}, expected a list of 1 to {TAGS_LIMIT} tags")
    for tag in tags:
        if type(tag) is not bytes:
            raise InvalidRequest(f"tag: expected bin, got {type(tag).__name__}")
        if not 0 < len(tag) <= TAG_LIMIT_BYTES:
            raise InvalidRequest(f"tag: got {repr(tag)[:80]}, expected 1 to {TAG_LIMIT_BYTES} bytes")
    return join_tags(tags)


def join_tags(tags: Iterable[bytes]) -> bytes:
    """Pack validated tags, without duplicates."""
    packed = b"".join([bytes((len(tag),)) + tag for tag in sorted(set(tags))])
    return len(packed).to_bytes(_LENGTH_BYTES, "big") + packed


def union_tags(blocks: Iterable[bytes]) -> bytes:
    """Return the union of packed tag sets, or empty bytes."""
    different = {block for block in blocks if block}
    if len(different) < 2:
        return different.pop() if different else b""
    tags = {tag for block in different for tag in tags_of(TAGGED, block)}
    return join_tags((ANY_TAG,) if ANY_TAG in tags or len(tags) > TAGS_LIMIT else tags)


def has_all_tags(flags: int, payload: bytes, other_flags: int, other: bytes, other_offset: int = 0) -> bool:
    """Return whether ``other`` has every tag of ``payload``, so that invalidating one of them removes both."""
    if not flags & TAGGED:
        return True
    if not other_flags & TAGGED:
        return False
    if not (flags | other_flags) & SLIDING:
        end = value_start(TAGGED, payload, 0)
        if payload[:end] == other[other_offset : other_offset + end]:
            return True
    return set(tags_of(flags, payload)) <= set(tags_of(other_flags, other, other_offset))


def may_lack_a_tag(flags: int, payload: bytes, versions: Iterable[Version]) -> bool:
    """Return whether one of these versions, or one that they superseded, may lack a tag of ``payload``."""
    return any(
        v.kind == TOMBSTONE or v.flags & MAY_BE_OUTLIVED or not has_all_tags(flags, payload, v.flags, v.payload)
        for v in versions
    )


def is_well_formed_attachment(flags: int, data: bytes, offset: int = 0) -> bool:
    """Return whether a payload has the attachments that its flags announce, in canonical form. Never raises."""
    if flags & SLIDING:
        if len(data) < offset + SLIDING_BYTES or not any(data[offset : offset + SLIDING_BYTES]):
            return False
        offset += SLIDING_BYTES
    if not flags & TAGGED:
        return True
    if len(data) < offset + _LENGTH_BYTES:
        return False
    end = value_start(TAGGED, data, offset)
    offset += _LENGTH_BYTES
    last = b""
    count = 0
    if end > len(data):
        return False
    if end == offset + 1 and not data[offset]:
        return True  # ANY_TAG, which is always the only tag
    while offset < end:
        start = offset + 1
        offset = start + data[offset]
        tag = data[start:offset]
        if tag <= last or len(tag) > TAG_LIMIT_BYTES:
            return False
        last = tag
        count = count + 1
    return offset == end and 0 < count <= TAGS_LIMIT
