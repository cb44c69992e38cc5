# cython: annotation_typing=False, binding=False, auto_pickle=False
"""The fast path of collections: edits and merges that leave the clock and the dots packed.

A collection is *settled* if it has members, one live version, no dot cloud and no pruned clock. A recreated key also
has the tombstones of a delete or an expiry, which must be older than every member. Nearly all collections are settled.

``Settled.edit`` returns the same as ``write.write``, and ``Settled.merge`` the same as ``merge.merge``, or else None. A
delta is untrusted: it is rebuilt from the fields that were read, and compared with what has arrived.
"""

import struct
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any, Final

import msgpack

from dynacache.versioning.actors import ACTIVE_ACTORS, Actor, ActorIssuer, Dot
from dynacache.versioning.collections.cells import Cells, continued_cell, is_cell, listed
from dynacache.versioning.collections.merge import later
from dynacache.versioning.collections.pages import DIGEST_BYTES, PAGE_BYTES, Pages, unpack_page
from dynacache.versioning.collections.record import PARTIAL, pack_delta, pages_in, with_pages
from dynacache.versioning.collections.write import HIDES_FOR_MS
from dynacache.versioning.encoding import pack
from dynacache.versioning.hybrid_clock import COUNTER_BITS
from dynacache.versioning.kernel import BLIND, COLLECTION, EXPIRED, LEGACY, MAY_BE_OUTLIVED, SLIDING, STAMPED, TOMBSTONE
from dynacache.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    FLOOR_MARK,
    HEADER,
    HEADER_BYTES,
    KIND_AT,
    LOCAL_AT,
    MANY,
    N_LIMIT,
    OWN_BASE,
    RECORD_FLAGS_AT,
)

TTL_FLAGS: Final = MAY_BE_OUTLIVED | LEGACY | STAMPED
"""The flags of a version without tags or a sliding TTL. Any write may change them."""

_KIND, _FLAGS, _TIME, _EXPIRE_MS, _CREATED_MS, _PAYLOAD, _TTL_TIME = range(3, 10)
"""The fields of a listed version, after its dot."""

_NO_CLOUD: Final = b"\x92\xc4\x00"
_ACTOR_BYTES = 12
_COUNTS_BYTES: Final = COLLECTED_HEAD.size
_ZERO: Final = bytes(4)

_MemberChange = tuple[bytes, bytes | None, tuple[Dot, ...] | None, bool, bool, bool]
"""A ``datatypes.members.MemberChange``."""
_Written = tuple[Dot, bytes, list[bytes], bool]
"""A new cell's dot and payload, the packed dots that it replaces, and whether it builds on those cells."""

_unpack = msgpack.unpackb
_pack_dot = ENTRY.pack
_pack_stamp = struct.Struct(">QIIQ").pack
_from_bytes = int.from_bytes


def settled(record: bytes) -> "Settled | None":
    """Open a well-formed record if it is a settled collection, expired or not."""
    if record[KIND_AT] != MANY or record[RECORD_FLAGS_AT] & (COLLECTED | PARTIAL) != COLLECTED:
        return None
    return _open_recent(record) if type(record) is bytes and len(record) < PAGE_BYTES else _open(record)


def _open(record: bytes) -> "Settled | None":
    _, _, _, actor_count, _, _, _, oldest = HEADER.unpack_from(record)
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    own_members, count, length, _ = COLLECTED_HEAD.unpack_from(record, clock_end)
    versions_at = clock_end + _COUNTS_BYTES
    if not count or not record.startswith(_NO_CLOUD, versions_at) or record.startswith(FLOOR_MARK, HEADER_BYTES):
        return None
    live = None
    tombstones = []
    for version in _unpack(record[versions_at : versions_at + length])[1]:
        if version[_KIND] == COLLECTION and live is None:
            live = version
        elif version[_KIND] == TOMBSTONE and version[_FLAGS] & (BLIND | LEGACY) == BLIND:
            tombstones.append(version)
        else:
            return None
    if live is None:
        return None
    for tombstone in tombstones:
        if tombstone[_TIME] >= oldest or tombstone[_TIME] >= live[_TIME]:
            return None
    return Settled(record, record[HEADER_BYTES:clock_end], own_members, live, tombstones)


_open_recent = lru_cache(4)(_open)
"""One request looks at its record several times."""


class Settled:
    """A settled collection. The public fields are those of its live version."""

    __slots__ = (
        "_clock",
        "_live",
        "_own_members",
        "_pages",
        "_record",
        "_tombstones",
        "created_ms",
        "expire_ms",
        "flags",
        "type_code",
    )

    def __init__(self, record: bytes, clock: bytes, own_members: int, live: list[Any], tombstones: list[Any]) -> None:
        self.flags: int = live[_FLAGS]
        self.expire_ms: int = live[_EXPIRE_MS]
        self.created_ms: int = live[_CREATED_MS]
        self.type_code: int = live[_PAYLOAD][-1]
        self._record = record
        self._clock = clock
        self._own_members = own_members
        self._live = live
        self._tombstones = tombstones
        self._pages: Pages | None = None

    def pages(self) -> Pages:
        """Return the members, all of which are visible."""
        if self._pages is None:
            self._pages = pages_in(self._record)
        return self._pages

    # At the coordinator

    def own_dots(self, issuer: ActorIssuer) -> tuple[Dot, Dot] | None:
        """Return the last dots of this process's actors for versions and for members, if ``edit`` can continue them."""
        is_own = self._record[LOCAL_AT] & OWN_BASE and self._own_members
        if not is_own or self.flags & ~TTL_FLAGS or len(self._clock) > ENTRY_BYTES * ACTIVE_ACTORS:
            return None
        version_dot = member_dot = None
        for birth, writer, n in ENTRY.iter_unpack(self._clock):  # the youngest come last
            if n >= N_LIMIT // 2:
                return None
            if writer == issuer.writer:
                version_dot = (birth, writer), n
            elif writer == issuer.member_writer:
                member_dot = (birth, writer), n
        return None if version_dot is None or member_dot is None else (version_dot, member_dot)

    def edit(
        self,
        changes: Sequence[_MemberChange],
        own_dots: tuple[Dot, Dot],
        time: int,
        now_ms: int,
        expire_ms: int | None,
    ) -> tuple[bytes, bytes] | None:
        """Apply changes by the rules of protocol 4, and an expiry unless it is None. Return (record, delta)."""
        if self._tombstones and not self._keeps_tombstones(time, now_ms):
            return None
        (version_actor, version_n), (member_actor, last_n) = own_dots
        code = self._live[_PAYLOAD]
        listing: dict[bytes, Cells] = {}
        written: dict[bytes, _Written] = {}
        seen = self._version_dots()
        for member, payload, replaces, is_cumulative, is_subtotal, _ in changes:
            name = code + member
            if replaces is None:
                listing[name] = []
                continue
            if payload is None or name in written:
                return None
            replaced = [_pack_dot(birth, writer, n) for (birth, writer), n in replaces]
            if is_subtotal and replaces:
                dot = replaces[0]
            else:
                last_n += 1
                dot = member_actor, last_n
                seen.add(_pack_dot(member_actor[0], member_actor[1], last_n))
            seen.update(replaced)
            written[name] = dot, payload, replaced, is_cumulative
        pages = self.pages()
        if listing:
            pages, taken = pages.without(listing)
            seen.update([cell[:ENTRY_BYTES] for cell in taken])
        if written:
            pages = pages.changed(written, partial(_write_member, written, listing, time))
        if not pages.count:
            return None
        version_dot = _pack_dot(version_actor[0], version_actor[1], version_n + 1)
        seen.add(version_dot)
        latest = _by_actor(self._clock)
        for each in (version_dot, _pack_dot(member_actor[0], member_actor[1], last_n)):
            latest[each[:_ACTOR_BYTES]] = each
        version = self._next_version(version_actor, version_n + 1, time, now_ms, expire_ms)
        versions = sorted([version, *self._tombstones])
        sent = pack([b"".join(sorted(seen)), versions])
        delta = pack_delta(COLLECTED | PARTIAL, time, version[_EXPIRE_MS], sent, listing)
        return self._encode(OWN_BASE, latest, version, versions, pages), delta

    def _keeps_tombstones(self, time: int, now_ms: int) -> bool:
        """Return whether a write repeats them all: it keeps one recent delete and one recent expiry."""
        kinds = set()
        for tombstone in self._tombstones:
            if tombstone[_TIME] < time and now_ms - (tombstone[_TIME] >> COUNTER_BITS) <= HIDES_FOR_MS:
                kinds.add(tombstone[_FLAGS] & EXPIRED)
        return len(kinds) == len(self._tombstones)

    def _next_version(self, actor: Actor, n: int, time: int, now_ms: int, expire_ms: int | None) -> list[Any]:
        live = self._live
        ttl_time = live[_TTL_TIME] if len(live) > _TTL_TIME else 0
        if expire_ms is None:
            expire_ms = self.expire_ms
        else:
            ttl_time = max(time, ttl_time + 1)
        flags = MAY_BE_OUTLIVED if expire_ms else 0
        version = [actor[0], actor[1], n, COLLECTION, flags, time, expire_ms, self.created_ms or now_ms, live[_PAYLOAD]]
        if ttl_time:
            version[_FLAGS] |= STAMPED
            version.append(ttl_time)
        return version

    # At a replica

    def merge(self, delta: bytes) -> bytes | None:
        """Apply the delta of the next writes. Input of another shape may raise (see ``fast_merge.successor``)."""
        flags = self._record[RECORD_FLAGS_AT] | PARTIAL
        if delta[RECORD_FLAGS_AT] != flags or delta[ENTRY_COUNT_AT]:
            return None
        versions_at = HEADER_BYTES + _COUNTS_BYTES
        members_at = versions_at + COLLECTED_HEAD.unpack_from(delta, HEADER_BYTES)[2]
        cloud, arrived = _unpack(delta[versions_at:members_at])
        (version,) = [each for each in arrived if each[_KIND] == COLLECTION]
        if type(cloud) is not bytes or not self._is_later_version(version):
            return None
        listing = unpack_page(_unpack(delta[members_at:])[1])
        for name, cells in listing.items():
            if type(name) is not bytes or not (is_cell(cells) or cells == []):
                return None
        versions = sorted([version, *self._tombstones])
        if pack_delta(flags, version[_TIME], version[_EXPIRE_MS], pack([cloud, versions]), listing) != delta:
            return None
        latest = _by_actor(self._clock)
        is_new = _advance(latest, cloud)
        if not is_new[_pack_dot(version[0], version[1], version[2])]:
            return None
        for dot in self._version_dots():
            if is_new[dot]:
                return None
        pages = self.pages()
        if listing:
            pages = pages.changed(listing, partial(_join_member, listing, is_new))
        return self._encode(self._record[LOCAL_AT], latest, version, versions, pages)

    def _is_later_version(self, version: Any) -> bool:
        """Return whether untrusted fields are a newer version with the same type, tags and sliding TTL."""
        dated = version[_TTL_TIME:]
        if type(version) is not list or len(dated) > 1 or 0 in dated:
            return False
        numbers = version[:_PAYLOAD] + dated
        if set(map(type, numbers)) != {int} or min(numbers) < 0:
            return False
        if (version[_FLAGS] ^ self.flags) & ~TTL_FLAGS:
            return False
        if version[_EXPIRE_MS] < self.expire_ms and self.flags & SLIDING:  # its writer may have missed a renewal
            return False
        return bool(version[_PAYLOAD] == self._live[_PAYLOAD] and version[_TIME] >= self._live[_TIME])

    # At both

    def _version_dots(self) -> set[bytes]:
        return {_pack_dot(each[0], each[1], each[2]) for each in (self._live, *self._tombstones)}

    def _encode(
        self, local: int, latest: dict[bytes, bytes], live: list[Any], versions: list[Any], pages: Pages
    ) -> bytes:
        listed_versions = pack([b"", versions])
        header = HEADER.pack(
            local, MANY, self._record[RECORD_FLAGS_AT], len(latest), 0, live[_TIME], live[_EXPIRE_MS], pages.oldest
        )
        digest = pages.digest.to_bytes(DIGEST_BYTES)
        counts = COLLECTED_HEAD.pack(self._own_members, pages.count, len(listed_versions), digest)
        return with_pages(b"".join((header, *latest.values(), counts, listed_versions)), pages)


def _by_actor(clock: bytes) -> dict[bytes, bytes]:
    """Return the entries of a packed clock, by their packed actors."""
    return {clock[at : at + _ACTOR_BYTES]: clock[at : at + ENTRY_BYTES] for at in range(0, len(clock), ENTRY_BYTES)}


def _advance(latest: dict[bytes, bytes], cloud: bytes) -> dict[bytes, bool]:
    """Add a cloud to a clock's entries, and return whether each of its dots was new.

    Raises KeyError for a new actor, and ValueError for a gap or disorder.
    """
    is_new = {}
    previous = b""
    for at in range(0, len(cloud), ENTRY_BYTES):
        dot = cloud[at : at + ENTRY_BYTES]
        if dot <= previous or len(dot) < ENTRY_BYTES or dot.endswith(_ZERO):
            raise ValueError("the cloud is not a sorted set of dots")
        actor = dot[:_ACTOR_BYTES]
        last = latest[actor]
        is_new[dot] = dot > last
        if dot > last:
            if _from_bytes(dot) - _from_bytes(last) > 1:
                raise ValueError("the cloud does not continue the clock")
            latest[actor] = dot
        previous = dot
    return is_new


def _write_member(
    written: dict[bytes, _Written], listing: dict[bytes, Cells], time: int, member: bytes, held: Cells | None
) -> Cells:
    """Return a member's cells after a write, and add the new one to the delta's ``listing``."""
    dot, payload, replaced, is_cumulative = written[member]
    kept = []
    previous = []
    for each in listed(held):
        if each[:ENTRY_BYTES] in replaced:
            previous.append(each)
        else:
            kept.append(each)
    if is_cumulative and replaced:
        cell = continued_cell(dot, time, payload, b"", previous)
    else:
        (birth, writer), n = dot
        cell = _pack_stamp(birth, writer, n, time) + payload
    listing[member] = cell
    return sorted([*kept, cell]) if kept else cell


def _join_member(
    listing: dict[bytes, Any], is_new: dict[bytes, bool], member: bytes, held: Cells | None
) -> Cells | None:
    """Merge a member's held cells with the delta's one cell, or with none.

    Raises KeyError if the cloud lacks the dot of that cell.
    """
    cell: bytes = listing[member]
    dot = cell[:ENTRY_BYTES]
    survives = cell and is_new[dot]
    if survives and (held is None or (type(held) is bytes and held[:ENTRY_BYTES] in is_new)):
        return cell
    kept = []
    for each in listed(held):
        if each[:ENTRY_BYTES] not in is_new:
            kept.append(each)
        elif each[:ENTRY_BYTES] == dot:
            cell = later(each, cell)
            survives = True
    if survives:
        kept.append(cell)
    return kept[0] if len(kept) == 1 else sorted(kept) or None
