"""Record builders for the versioning tests."""

from collections.abc import Sequence

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.kernel import EMPTY, REGISTER, State, Version
from dynacache.common.versioning.layout import HEADER, OWN_BASE, encode
from dynacache.core.versioning.collections.merge import expire
from dynacache.core.versioning.collections.record import Collection, decode_collection
from dynacache.core.versioning.collections.write import Edit, Shape, resumed, write
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import Context, make_context, parse_context

NOW = 1_000_000


def issuer(number: int = 7) -> ActorIssuer:
    return ActorIssuer(number)


def put(
    old: bytes | None,
    by: ActorIssuer,
    time: int = 1,
    expire_ms: int = 0,
    flags: int = 0,
    payload: bytes = b"\xc0",
    now_ms: int = NOW,
    context: Context | None = None,
    history_unknown: bool = False,
) -> bytes:
    local, wire = packed.write(old, by, time, expire_ms, flags, payload, now_ms, context, history_unknown)
    assert local[:1] + wire[1:] == local
    assert (local[0], wire[0]) == (OWN_BASE, 0)
    assert packed.is_well_formed(wire)
    return local


def remove(old: bytes | None, by: ActorIssuer, time: int = 1, blind: bool = False, now_ms: int = NOW) -> bytes:
    local, wire = packed.delete(old, by, time, now_ms, None, blind)
    assert local == bytes([OWN_BASE]) + wire[1:]
    assert packed.is_well_formed(wire)
    return local


def context_of(record: bytes) -> Context:
    return parse_context(make_context(record, 5), 5)


def flags_of(record: bytes) -> int:
    return record[2]


def created_ms_of(record: bytes) -> int:
    created_ms: int = HEADER.unpack_from(record)[7]
    return created_ms


def siblings(count: int) -> bytes:
    record = put(None, issuer(1), time=1)
    for number in range(2, count + 1):
        record = packed.merge(record, packed.strip_local(put(None, issuer(number), time=number)))
    return record


def with_clock(actors: int, own: bool, time: int = 1) -> bytes:
    context = {(incarnation, 1): 1 for incarnation in range(1, actors + 1)}
    version = Version(REGISTER, 0, time, 0, 0, b"")
    return encode(State(context, frozenset(), {((1, 1), 1): version}), OWN_BASE if own else 0)


A_SET = Shape(0, 0, 0, b"\x01")
"""A collection of type 1 without a TTL."""


def collect(
    old: bytes | None,
    by: ActorIssuer,
    time: int,
    edits: Sequence[Edit],
    shape: Shape = A_SET,
    history_unknown: bool = False,
    unasked: bool = False,
) -> tuple[bytes, bytes]:
    """Write members as a coordinator does, and return (record to store, record to send)."""
    before = Collection(EMPTY) if old is None else resumed(expire(decode_collection(old), NOW), old[0])
    is_own = old is not None and old[0] & OWN_BASE != 0
    return write(before, is_own, by, time << 16, NOW, shape, edits, history_unknown, unasked)
