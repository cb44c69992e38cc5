"""Converts a record to an entry, and an entry to a new record."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

import attrs

from dynacache.common.datatypes import hyperloglog_registers
from dynacache.common.datatypes.operations import BITMAP, HASH, HYPERLOGLOG, LIST, SORTED_SET
from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import Actor, ActorIssuer, Dot
from dynacache.common.versioning.attachments import (
    ATTACHED,
    SLIDING_BYTES,
    attach_sliding_ttl,
    join_tags,
    sliding_ms_of,
    tags_of,
    union_tags,
    value_start,
)
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.versioning.kernel import (
    COLLECTION,
    COMPRESSED,
    MAY_BE_OUTLIVED,
    RAW,
    REGISTER,
    SLIDING,
    STAMPED,
    TAGGED,
    UNEVEN,
    State,
    Version,
)
from dynacache.common.versioning.layout import ENTRY_BYTES, HEADER, HEADER_BYTES, VALUE, closed, decode
from dynacache.core.backup.entries import PLAIN, VALUES_LIMIT, Entry, Member, Value
from dynacache.core.datatypes import bitmaps, hashes, sorted_sets
from dynacache.core.datatypes.collections import inspect
from dynacache.core.datatypes.members import Call, Members, Outcome
from dynacache.core.datatypes.positions import pushed
from dynacache.core.datatypes.reading import read
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections.cells import (
    Cells,
    cell_origin,
    cell_payload,
    listed,
    make_cell,
    newest_payload,
)
from dynacache.core.versioning.collections.pages import NO_PAGES, Pages, pages_of
from dynacache.core.versioning.collections.record import Collection, encode_collection
from dynacache.core.versioning.collections.write import initial_tags

_POSITIONS_AT_ONCE: Final = 128
_GONE: Final = Value(RAW, expire_ms=1)
"""Stands for the expired or deleted value that hides its siblings from a plain read."""
_READING: Final = Random(0)
"""Never drawn from."""


def packed_entry_of(record: bytes, now_ms: int, encode: Callable[[object], bytes] = pack) -> bytes | None:
    """Return `entry_of` in its packed form. A single value, which most records are, is read in place."""
    _, kind, flags, clock_count, _, time, expire_ms, _ = HEADER.unpack_from(record)
    if kind != VALUE or 0 < expire_ms <= now_ms:
        entry = entry_of(record, now_ms)
        return None if entry is None else entry.packed()
    start = HEADER_BYTES + ENTRY_BYTES * clock_count
    sliding_ms = 0
    tags: tuple[bytes, ...] = ()
    if flags & ATTACHED:
        sliding_ms = sliding_ms_of(flags, record[start : start + SLIDING_BYTES])
        tags = tags_of(flags, record, start)
        start = value_start(flags, record, start)
    value = (flags & (RAW | COMPRESSED), record[start:], expire_ms, sliding_ms, tags)
    return encode((PLAIN, time, (value,), ()))


def entry_of(record: bytes, now_ms: int) -> Entry | None:
    """Return what a record holds at a time, or None if even a read with siblings would find nothing.

    Of concurrent versions with different types, only the type that readers see is kept.
    """
    view = read(record, now_ms)
    if not view.found and not view.siblings:
        return None
    value = _value(view.flags, view.attached + view.payload, view.expire_ms) if view.found else _GONE
    if not view.collection and not view.siblings:
        return Entry(PLAIN, view.time, [value])
    dots = decode(record).dots
    seen = kernel.resolve(dots, now_ms)
    if not view.collection:
        losers = [dots[dot] for dot in seen.losers[: VALUES_LIMIT - 1]]
        return Entry(PLAIN, view.time, [value, *(_value(each.flags, each.payload, each.expire_ms) for each in losers)])
    begun = union_tags(initial_tags(dots[dot]) for dot in seen.collections)
    call = Call(view.time, now_ms, 0, None, _READING)
    members = inspect(
        record, b"", view.collection, _list_members, (view.collection, begun), call, SortedViews.standalone()
    )
    return Entry(view.collection, view.time, [value._replace(tags=_tags(begun))], members) if members else None


def _value(flags: int, payload: bytes, expire_ms: int) -> Value:
    bare = payload[value_start(flags, payload, 0) :]
    return Value(flags & (RAW | COMPRESSED), bare, expire_ms, sliding_ms_of(flags, payload), tags_of(flags, payload))


def _tags(block: bytes) -> tuple[bytes, ...]:
    return tags_of(TAGGED, block) if block else ()


def _list_members(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    type_code, begun = arguments
    resolve = _RESOLVERS.get(type_code)
    found: list[Member] = []
    for name, cells in sorted(members.part(None, len(members))[0].items()):
        value = newest_payload(cells) if resolve is None else resolve(members, name, cells, call)
        if type_code == BITMAP and not value:
            continue
        tags = (
            cell_origin(cells)[1]
            if type(cells) is bytes
            else union_tags(cell_origin(each)[1] for each in listed(cells))
        )
        member = b"" if type_code == LIST else name, value
        found.append(member if tags == begun else (*member, _tags(tags)))
    return Outcome(found)


def _field(members: Members, name: bytes, cells: Cells, call: Call) -> bytes:
    flags, payload = hashes.get(members, [[name]], call).result
    return b"%c%b" % (flags, payload)


def _score(members: Members, name: bytes, cells: Cells, call: Call) -> bytes:
    if type(cells) is bytes and (payload := cell_payload(cells))[0] != sorted_sets.INCREMENT:
        return payload
    return pack(sorted_sets.scores(members, [[name]], call).result[0])


def _chunk(members: Members, name: bytes, cells: Cells, call: Call) -> bytes:
    return bitmaps.chunk_of(cells)


def _block(members: Members, name: bytes, cells: Cells, call: Call) -> bytes:
    return hyperloglog_registers.union([cell_payload(cell) for cell in listed(cells)])


_RESOLVERS: Final[dict[int, Callable[[Members, bytes, Cells, Call], bytes]]] = {
    HASH: _field,
    SORTED_SET: _score,
    BITMAP: _chunk,
    HYPERLOGLOG: _block,
}
"""What a member's cells amount to. In a set or a list, the newest cell wins."""


def record_of(entry: Entry, old: bytes | None, issuer: ActorIssuer, now: int, time: int, flags: int) -> bytes:
    """Return a record that holds an entry and supersedes all of ``old``. Its versions get ``time`` and ``flags``.

    It is written by new actors, born at the hybrid time ``now``, which never write again. A collection's TTL is dated
    and marked like that of any other write, so that a later extension wins against it.
    """
    context = {} if old is None else dict(closed(decode(old)).context)

    def new_actor(writer: int, count: int) -> Actor:
        actor = issuer.new_actor(writer, now, context)
        context[actor] = count
        return actor

    dots: dict[Dot, Version] = {}
    if entry.type_code == PLAIN:
        pages = NO_PAGES
        for value in reversed(entry.values):  # at equal times, the youngest actor wins
            dots[new_actor(issuer.writer, 1), 1] = _version(REGISTER, value, flags, time)
    else:
        pages = _pages(entry, new_actor(issuer.member_writer, len(entry.members)), time)
        version = _version(COLLECTION, _head(entry), flags, time)
        if version.expire_ms:
            version = attrs.evolve(version, flags=version.flags | MAY_BE_OUTLIVED | STAMPED, ttl_time=time)
        dots[new_actor(issuer.writer, 1), 1] = version
    return encode_collection(Collection(State(context, frozenset(), dots), pages), 0)


def _block_of(tags: Sequence[bytes]) -> bytes:
    return join_tags(tags) if tags else b""


def _version(kind: int, value: Value, extra_flags: int, time: int) -> Version:
    flags = value.flags | (TAGGED if value.tags else 0)
    payload = _block_of(value.tags) + value.payload
    if value.expire_ms or value.tags:
        flags |= extra_flags
    if value.expire_ms:
        flags, payload = attach_sliding_ttl(flags | SLIDING, payload, value.sliding_ms)
    return Version(kind, flags, time, value.expire_ms, milliseconds(time), payload)


def _head(entry: Entry) -> Value:
    """Return a collection's own version, which has the tags of all members."""
    value = entry.values[0]
    code = bytes((entry.type_code,))
    begun = _block_of(value.tags)
    others = [_block_of(member[2]) for member in entry.members if len(member) > 2]
    tags = _tags(union_tags([begun, *others]))
    if tags and others:
        return value._replace(flags=UNEVEN, payload=begun + code, tags=tags)
    return value._replace(flags=0, payload=code)


def _pages(entry: Entry, actor: Actor, time: int) -> Pages:
    code = bytes((entry.type_code,))
    begun = _block_of(entry.values[0].tags)
    names = _positions(len(entry.members)) if entry.type_code == LIST else [member[0] for member in entry.members]
    cells: dict[bytes, Cells] = {
        code + name: make_cell((actor, n), time, member[1], _block_of(member[2]) if len(member) > 2 else begun)
        for n, (name, member) in enumerate(zip(names, entry.members, strict=True), 1)
    }
    return pages_of(cells)


def _positions(count: int) -> list[bytes]:
    """Return list positions that depend on the index alone, so that two concurrent restores merge into one list.

    They lie between those of all later pushes to the left and to the right.
    """
    batches = range(-(-count // _POSITIONS_AT_ONCE))
    return [name for batch in batches for name in pushed(batch, 0, _POSITIONS_AT_ONCE, False)][:count]
