"""The record of a key that holds a collection, or did: versions, and members in pages.

What: the record begins as every other (``layout``), with the flag COLLECTED, and goes on::

    clock | own 4 B  members 4 B  length of versions 4 B  digest 16 B | versions | members

``versions`` is a msgpack list of the dots beyond the clock (``cloud``, packed as the clock is) and of the versions; the
newest of kind COLLECTION says of what type the key is, how long it lives and what tags it has. ``members`` is a msgpack
list: a list of the starts of the pages, then the pages. A ``Collection`` is all that taken apart.

A *delta* (flag PARTIAL) is what one write changed: it lists some members, a member without cells being removed, and its
cloud is exactly the dots that it brings or replaces. It means something only to a copy that holds the rest.

Invariants: equal states have equal heads, but for byte 0, the oldest time and ``own``, which are this process's;
so heads are what is compared. A record of more than one page is held as a ``Collected``: the head as bytes, with the
pages beside it, so that a write copies one page; ``flat`` makes it one string again before it leaves the process.

Why the length of a ``Collected`` is that of everything: whoever counts memory asks for the length of a record, and
nobody has to know that it is more than its head.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final

import attrs
import msgpack

from dynacache.versioning.actors import Dot
from dynacache.versioning.cells import Cells
from dynacache.versioning.encoding import pack
from dynacache.versioning.kernel import COLLECTION, SLIDING, State, Version, next_change
from dynacache.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY_BYTES,
    HEADER,
    HEADER_BYTES,
    MANY,
    OWN_BASE,
    OWN_MEMBERS,
    closed,
    decode,
    encode,
    encode_clock,
    fitted,
)
from dynacache.versioning.pages import DIGEST_BYTES, NO_PAGES, Pages, assembled, one_page

__all__ = [
    "COLLECTED",
    "PARTIAL",
    "SLIDES",
    "Collected",
    "Collection",
    "delta",
    "flat",
    "held",
    "is_collected",
    "is_emptied",
    "is_partial",
    "is_single",
    "member_count",
    "opened",
    "packed_head",
    "sealed",
    "stripped",
]

PARTIAL: Final = 2
"""Flag of a collected record that is a delta."""

SLIDES: Final = 4
"""Flag of a collected record whose life its reads renew."""

_COUNT_AT: Final = 4
_SINGLE: Final = b"\x92\xc4\x00\x91"
"""How the versions begin, as msgpack: a list of no bytes, and of a list of one."""
_ONE_PAGE: Final = 0x92
"""How the members begin where there is one page: a list of the starts, and of that page."""
_CONTAINER_BYTES: Final = 1_200
"""What a ``Collected`` costs beside its head and pages: its dictionary, the versions as objects, two tuples."""

_RECENT_BYTES: Final = 4096
_RECENT_COUNT: Final = 32
_recent: "dict[bytes, Collection]" = {}
"""Memoizes `opened` for small records, so that a hot collection is not decoded on every call. About 300 KB at most."""

_unpack = msgpack.unpackb
_length = bytes.__len__


@attrs.define(eq=False)
class Collection:
    """What a record holds, taken apart; ``state`` has the versions but not the members."""

    state: State
    pages: Pages = NO_PAGES
    own_members: int = 0
    """Nonzero if this process has held the key without a break since it last wrote members."""
    is_partial: bool = False


class Collected(bytes):
    """A record whose pages stand beside it. As bytes it is the head alone; its length is what all of it takes."""

    content: Collection

    def __len__(self) -> int:
        return _length(self) + self.content.pages.size_bytes + _CONTAINER_BYTES


def is_collected(record: bytes) -> bool:
    """Tell whether a record has members, or had."""
    return record[1] == MANY and record[2] & COLLECTED != 0


def is_partial(record: bytes) -> bool:
    """Tell whether a record is a delta, which says nothing of the rest."""
    return record[1] == MANY and record[2] & PARTIAL != 0


def is_single(record: bytes) -> bool:
    """Tell, by a look at four bytes, whether a collected record has one version and no cloud, as nearly all have."""
    start = HEADER_BYTES + ENTRY_BYTES * record[3] + COLLECTED_HEAD.size
    return record[start : start + len(_SINGLE)] == _SINGLE


def opened(record: bytes) -> Collection:
    """Take a well-formed record of any kind apart."""
    if isinstance(record, Collected):
        return record.content
    if not is_collected(record):
        return Collection(decode(record))
    if len(record) <= _RECENT_BYTES and (known := _recent.get(record)) is not None:
        return known
    end = HEADER_BYTES + ENTRY_BYTES * record[3]
    own_members, count, length, digest = COLLECTED_HEAD.unpack_from(record, end)
    starts, *parts = _unpack(memoryview(record)[end + COLLECTED_HEAD.size + length :])
    oldest = HEADER.unpack_from(record)[7]
    pages = assembled(list(zip(starts, parts, strict=True)), count, int.from_bytes(digest, "big"), oldest)
    collection = Collection(decode(record), pages, own_members, bool(record[2] & PARTIAL))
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
    count: int = COLLECTED_HEAD.unpack_from(record, HEADER_BYTES + ENTRY_BYTES * record[3])[1]
    return count


def is_emptied(record: bytes | None) -> bool:
    """Tell whether a record is a collection that has no member here, and has not ended: others may have some."""
    return record is not None and is_collected(record) and not member_count(record)


def sealed(collection: Collection, local: int) -> bytes:
    """Pack a collection; one that has no members, nor a version that says it may, becomes an ordinary record.

    Raises as ``layout.fitted``.
    """
    state, pages = collection.state, collection.pages
    if not collection.is_partial and not pages.count and all(v.kind != COLLECTION for v in state.dots.values()):
        return encode(closed(state), local | OWN_MEMBERS if local & OWN_BASE and collection.own_members else local)
    state = fitted(state, collection.is_partial)
    if state is not collection.state:
        collection = attrs.evolve(collection, state=state)
    flags = COLLECTED | (PARTIAL if collection.is_partial else 0)
    if len(state.dots) == 1:
        (((actor, n), version),) = state.dots.items()
        slides = version.flags & SLIDING and version.kind == COLLECTION
        newest, change_ms = version.time, version.expire_ms
        versions = pack([encode_clock(state.cloud) if state.cloud else b"", [[*actor, n, *version.fields()]]])
    else:
        slides = any(version.flags & SLIDING and version.kind == COLLECTION for version in state.dots.values())
        newest, change_ms = max((version.time for version in state.dots.values()), default=0), next_change(state.dots)
        versions = _pack_versions(encode_clock(state.cloud), state.dots)
    if slides:
        flags |= SLIDES
    head = b"".join(
        (
            HEADER.pack(local, MANY, flags, len(state.context), 0, newest, change_ms, pages.oldest),
            encode_clock(state.context),
            COLLECTED_HEAD.pack(collection.own_members, pages.count, len(versions), pages.digest.to_bytes(16, "big")),
            versions,
        )
    )
    if len(pages.pages) == 1:
        head += _pack_pages(pages)
        if len(state.dots) == 1 and not state.cloud and list(state.context) == sorted(state.context):
            _remember(head, collection)  # decoding gives the same, even in order
        return head
    record = Collected(head)
    record.content = collection
    return record


def delta(dot: Dot, version: Version, seen: Iterable[bytes], members: dict[bytes, Cells]) -> bytes:
    """Return, as it travels, what one write changed: its version, the members that it lists with their new cells, and
    the dots that it has seen, packed: with those of a hundred thousand members as objects it would take its time."""
    page, oldest = one_page(members)
    versions = pack([b"".join(sorted(seen)), [[*dot[0], dot[1], *version.fields()]]])
    flags = COLLECTED | PARTIAL | (SLIDES if version.flags & SLIDING and version.kind == COLLECTION else 0)
    return b"".join(
        (
            HEADER.pack(0, MANY, flags, 0, 0, version.time, version.expire_ms, oldest),
            COLLECTED_HEAD.pack(0, len(members), len(versions), page[:DIGEST_BYTES]),
            versions,
            pack([[b""], page]),
        )
    )


def flat(record: bytes) -> bytes:
    """Return a record as one string, as it travels."""
    return b"".join((record, _pack_pages(record.content.pages))) if isinstance(record, Collected) else record


def stripped(record: Collected) -> Collected:
    """Return the record with byte 0 clear."""
    cleared = Collected(bytes(1) + record[1:])
    cleared.content = record.content
    return cleared


def held(record: bytes) -> bytes:
    """Return a record that came as one string as it is best kept."""
    if type(record) is not bytes or not is_collected(record):
        return record
    start = HEADER_BYTES + ENTRY_BYTES * record[3]
    if record[start + COLLECTED_HEAD.size + COLLECTED_HEAD.unpack_from(record, start)[2]] == _ONE_PAGE:
        return record
    return sealed(opened(record), record[0])


def packed_head(record: bytes) -> bytes:
    """Return what tells the state of a collected record from every other of the key: equal for equal states."""
    end = HEADER_BYTES + ENTRY_BYTES * record[3]
    _, _, length, _ = COLLECTED_HEAD.unpack_from(record, end)
    rest = record[end + _COUNT_AT : end + COLLECTED_HEAD.size + length]
    return b"C" + hashlib.blake2b(record[1:2] + record[5:21] + record[HEADER_BYTES:end] + rest, digest_size=16).digest()


def _pack_versions(cloud: bytes, dots: Mapping[Dot, Version]) -> bytes:
    versions = [
        [actor[0], actor[1], n, *v.fields()] for (actor, n), v in sorted(dots.items(), key=lambda item: item[0])
    ]
    return pack([cloud, versions])


def _pack_pages(pages: Pages) -> bytes:
    return pack([pages.starts, *pages.pages])
