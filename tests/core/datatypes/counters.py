"""Increments and reads counter records."""

import msgpack

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.reading import View, read
from dynacache.core.versioning.records import packed

NOW = 1_000_000


def add(
    old: bytes | None, by: ActorIssuer, delta: int | float = 1, time: int = 1, expire_ms: int = 0, now_ms: int = NOW
) -> bytes:
    local, wire, value = increment(old, by, delta, time, expire_ms, now_ms)
    assert local == bytes([packed.OWN_BASE]) + wire[1:]
    assert packed.is_well_formed(wire)
    assert msgpack.unpackb(view(local, now_ms).payload) == value
    return local


def put(old: bytes | None, by: ActorIssuer, value: object, time: int = 1, expire_ms: int = 0) -> bytes:
    return packed.write(old, by, time, expire_ms, 0, msgpack.packb(value), NOW)[0]


def wire(record: bytes) -> bytes:
    return packed.strip_local(record)


def view(record: bytes, now_ms: int = NOW) -> View:
    return read(record, now_ms)


def number(record: bytes, now_ms: int = NOW) -> object:
    seen = view(record, now_ms)
    return msgpack.unpackb(seen.payload) if seen.found else None
