"""The record of a collection: versions, and members in pages.

It has the usual header (``layout``) with the flag COLLECTED, followed by::

    clock | own 4 B  member count 4 B  length of versions 4 B  digest 16 B | versions | members

``versions`` is a msgpack list of the dot cloud (packed like the clock) and the versions. The newest version of kind
COLLECTION has the key's type, TTL and tags. ``members`` is a msgpack list of the page starts, then the pages.

A delta (flag PARTIAL) is the change made by one write. It lists the changed members, with no cells for removed ones.
Its cloud has exactly the dots that it adds, replaces or repeats. Only a replica that holds the collection can apply it.
It repeats the tombstones that the write keeps: once it has expired, its dot covers all earlier ones of its actor
(``layout.closed``), which would remove a tombstone that it lacked from the other replicas.

Equal states have equal heads, except for byte 0, the oldest time and ``own``, which are local. Replicas therefore
compare heads. A record of several pages is kept as a ``Collected``, so that a write copies only one page. A small
one is kept packed (``packed_pages``). Only the result of ``flat`` may leave the process.

A delta can expire while it waits as a hint. It is still merged if a later change or a renewal has extended the TTL of
the same collection. The hint thus restores changes that expired on the owners which missed the extension.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import attrs
import msgpack

from dynacache.common.extensions.loading import is_compiled
from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.expiry import next_change
from dynacache.common.versioning.kernel import COLLECTION, SLIDING, State, Version
from dynacache.common.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER,
    HEADER_BYTES,
    KIND_AT,
    LOCAL_AT,
    MANY,
    OWN_BASE,
    OWN_MEMBERS,
    RECORD_FLAGS_AT,
    closed,
    collected_state,
    decode,
    encode,
    encode_clock,
    fitted,
)
from dynacache.core.versioning.collections.cells import Cells
from dynacache.core.versioning.collections.deltas import pack_delta
from dynacache.core.versioning.collections.packed_pages import (
    PACKED_MARK,
    UNPACKED_LIMIT_BYTES,
    MemberTable,
    PackedPages,
    is_packed,
    members_at,
    open_table,
    pack_members,
    packed_limit,
)
from dynacache.core.versioning.collections.pages import NO_PAGES, PAGE_BYTES, Pages, from_packed, unpack_page
from dynacache.core.versioning.untracked import untrack

PARTIAL: Final = 2
"""Record flag: this is a delta."""

SLIDES: Final = 4
"""Record flag: the collection has a sliding TTL."""

packs = is_compiled()
"""Whether small collections are packed. Interpreted, that would slow some calls of every type by more than a fifth."""

_SINGLE: Final = b"\x92\xc4\x00\x91"
"""The msgpack prefix of an empty cloud and a list of one version."""
_ONE_PAGE: Final = 0x92
"""The msgpack prefix of the members if there is one page."""
_CONTAINER_BYTES: Final = 1_200
"""The memory overhead of a ``Collected``: its dictionary, the version objects and two tuples."""

_UNPACKED_ROW_BYTES: Final = 40
"""About how much more a member takes in a page than packed."""

_REPACKED_SHARE: Final = 7 / 8
"""Several pages are packed only within this share of the limits, so that a collection at a limit keeps its form."""

_RECENT_BYTES: Final = 4096
_RECENT_COUNT: Final = 32
_recent: "dict[bytes, Collection]" = {}
"""Decoded small records, so that a hot collection is not decoded on every call."""

_unpack = msgpack.unpackb
_length: Final = bytes.__len__


@attrs.define(eq=False)
class Collection:
    """A decoded record. ``state`` has the versions, and ``pages`` the members."""

    state: State
    pages: Pages = NO_PAGES
    own_members: int = 0
    """Nonzero if this process has held the key continuously since it last wrote members."""
    is_partial: bool = False


class Collected(bytes):
    """A record whose bytes are only the head.

    ``len`` includes the pages, so memory accounting needs no special case.
    """

    content: Collection

    @classmethod
    def of(cls, head: bytes, content: Collection) -> "Collected":
        """Return a record that the garbage collector does not visit."""
        record = cls(head)
        record.content = content
        state = content.state
        untrack((record, vars(record), content, content.pages, state, state.context, state.cloud, state.dots))
        untrack(state.dots.values())
        return record

    def __len__(self) -> int:
        return _length(self) + self.content.pages.size_bytes + _CONTAINER_BYTES


def is_collected(record: bytes) -> bool:
    """Return whether a record has the collection format."""
    return record[KIND_AT] == MANY and record[RECORD_FLAGS_AT] & COLLECTED != 0


def is_partial(record: bytes) -> bool:
    """Return whether a record is a delta."""
    return record[KIND_AT] == MANY and record[RECORD_FLAGS_AT] & PARTIAL != 0


def is_single(record: bytes) -> bool:
    """Return whether a collection record has one version and no cloud, without decoding it."""
    return record.startswith(_SINGLE, HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT] + COLLECTED_HEAD.size)


def unpacked_bytes(record: bytes) -> int:
    """Return a record's length, or for a packed one an estimate of its length in wire form."""
    return len(record) + _UNPACKED_ROW_BYTES * member_count(record) if is_packed(record) else len(record)


def pages_in(record: bytes) -> Pages:
    """Return the members of a collection record."""
    if isinstance(record, Collected):
        return record.content.pages
    _, _, _, actor_count, _, _, _, oldest = HEADER.unpack_from(record)
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    _, count, length, digest = COLLECTED_HEAD.unpack_from(record, clock_end)
    start = clock_end + COLLECTED_HEAD.size + length
    if record.startswith(PACKED_MARK, start):
        return PackedPages(open_table(record[start:], count, int.from_bytes(digest), oldest))
    starts, *parts = _unpack(memoryview(record)[start:])
    return from_packed(starts, parts, count, int.from_bytes(digest), oldest)


def with_pages(head: bytes, pages: Pages) -> bytes:
    """Return the record of a head and its members, in the form that these have."""
    if type(pages) is PackedPages:
        return head + pages.body
    if len(pages.starts) == 1:
        return head + _pack_pages(pages)
    return Collected.of(head, _collection(head, pages))


def _collection(head: bytes, pages: Pages) -> Collection:
    clock_end = HEADER_BYTES + ENTRY_BYTES * head[ENTRY_COUNT_AT]
    own_members, _, length, _ = COLLECTED_HEAD.unpack_from(head, clock_end)
    versions_at = clock_end + COLLECTED_HEAD.size
    state = collected_state(head[HEADER_BYTES:clock_end], head[versions_at : versions_at + length])
    return Collection(state, pages, own_members, head[RECORD_FLAGS_AT] & PARTIAL != 0)


def decode_collection(record: bytes) -> Collection:
    """Decode a well-formed record of any kind."""
    if isinstance(record, Collected):
        return record.content
    if len(record) <= _RECENT_BYTES and (known := _recent.get(record)) is not None:
        return known
    if not is_collected(record):
        return Collection(decode(record))
    collection = _collection(record, pages_in(record))
    _remember(record, collection)
    return collection


def _remember(record: bytes, collection: Collection) -> None:
    if len(record) <= _RECENT_BYTES:
        if len(_recent) >= _RECENT_COUNT:
            _recent.clear()
        _recent[record] = collection


def member_count(record: bytes) -> int:
    """Return how many members a record has, in constant time."""
    if not is_collected(record):
        return 0
    count: int = COLLECTED_HEAD.unpack_from(record, HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT])[1]
    return count


def encode_collection(collection: Collection, local: int) -> bytes:
    """Encode a collection. Without members or a COLLECTION version, it becomes an ordinary record.

    Raises like ``layout.fitted``.
    """
    state = collection.state
    pages = collection.pages
    if not collection.is_partial and not pages.count and all(v.kind != COLLECTION for v in state.dots.values()):
        return encode(closed(state), local | OWN_MEMBERS if local & OWN_BASE and collection.own_members else local)
    state = fitted(state, collection.is_partial)
    if state is not collection.state:
        collection = attrs.evolve(collection, state=state)
    flags = COLLECTED | (PARTIAL if collection.is_partial else 0)
    newest = 0
    for version in state.dots.values():
        newest = max(newest, version.time)
        if version.flags & SLIDING and version.kind == COLLECTION:
            flags |= SLIDES
    change_ms = next_change(state.dots)
    versions = _pack_versions(encode_clock(state.cloud), state.dots)
    head = b"".join(
        (
            HEADER.pack(local, MANY, flags, len(state.context), 0, newest, change_ms, pages.oldest),
            encode_clock(state.context),
            COLLECTED_HEAD.pack(collection.own_members, pages.count, len(versions), pages.digest.to_bytes(16, "big")),
            versions,
        )
    )
    if len(pages.starts) == 1:
        head = with_pages(head, pages)
        if len(state.dots) == 1 and not state.cloud and list(state.context) == sorted(state.context):
            _remember(head, collection)  # decoding gives the same, even in order
        return head
    return Collected.of(head, collection)


def delta(dots: Mapping[Dot, Version], seen: Iterable[bytes], members: dict[bytes, Cells]) -> bytes:
    """Encode the delta of one write: its versions, the new cells of the changed members, and the dots it has seen.

    ``dots`` has the write's own version, and the tombstones that it keeps. ``seen`` is already packed, because objects
    for the dots of a very large write would be slow.
    """
    cloud = b"".join(sorted(seen))
    flags = COLLECTED | PARTIAL
    newest = 0
    expire_ms = 0
    listed = []
    for (actor, n), version in sorted(dots.items()):
        listed.append([*actor, n, *version.fields()])
        if version.time > newest:
            newest = version.time
        if version.kind == COLLECTION:
            expire_ms = version.expire_ms
            flags |= SLIDES if version.flags & SLIDING else 0
    return pack_delta(flags, newest, expire_ms, pack([cloud, listed]), members)


def flat(record: bytes) -> bytes:
    """Return a record as one byte string, with its pages."""
    if record[KIND_AT] == MANY and (isinstance(record, Collected) or is_packed(record)):
        return record[: members_at(record)] + _pack_pages(pages_in(record))
    return record


def stripped(record: Collected) -> Collected:
    """Return the record with byte 0 clear."""
    return Collected.of(bytes(1) + record[1:], record.content)


def held(record: bytes) -> bytes:
    """Return a record in the form in which it is stored."""
    if (packs and is_packed(record)) or not is_collected(record):
        return record
    start = members_at(record)
    may_fit = packs and len(record) < UNPACKED_LIMIT_BYTES and not record[RECORD_FLAGS_AT] & PARTIAL
    if may_fit and (small := _packed(record, start)) is not None:
        return record[:start] + small.body
    if type(record) is not bytes or record[start] == _ONE_PAGE:
        return record
    return encode_collection(decode_collection(record), record[LOCAL_AT])


def _packed(record: bytes, head_bytes: int) -> MemberTable | None:
    """Pack the members of a record, if their type and number allow it."""
    clock_end = HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]
    limit = 0
    for _, _, _, kind, _, _, _, _, payload, *_ in _unpack(record[clock_end + COLLECTED_HEAD.size : head_bytes])[1]:
        if kind == COLLECTION:
            limit = packed_limit(payload[-1:])
    if isinstance(record, Collected):
        limit = int(_REPACKED_SHARE * limit) if len(record) < _REPACKED_SHARE * PAGE_BYTES else 0
    if not limit or not 0 < member_count(record) <= limit:
        return None
    pages = pages_in(record)
    members: dict[bytes, Cells] = {}
    for page in () if pages.is_pinned else pages.pages:
        members.update(unpack_page(page))
    return pack_members(members, pages.digest, pages.oldest) if len(members) == pages.count else None


def _pack_versions(cloud: bytes, dots: Mapping[Dot, Version]) -> bytes:
    versions = [[*actor, n, *version.fields()] for (actor, n), version in sorted(dots.items())]  # dots are unique
    return pack([cloud, versions])


def _pack_pages(pages: Pages) -> bytes:
    return pack([pages.starts, *pages.pages])
