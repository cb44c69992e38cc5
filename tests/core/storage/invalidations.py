"""Invalidates and sweeps an engine."""

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import pack_tags
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import START_MS

SKEW_MS = 100
MARGIN = 2 * SKEW_MS << 16


def tagged(*tags: bytes, time_ms: int = START_MS, old: bytes | None = None, ttl_ms: int = 0, by: int = 1) -> bytes:
    payload = (pack_tags(list(tags)) if tags else b"") + b"\xc0"
    expire_ms = time_ms + ttl_ms if ttl_ms else 0
    flags = packed.TAGGED if tags else 0
    return packed.write(old, ActorIssuer(by), time_ms << 16, expire_ms, flags, payload, time_ms)[0]


def invalidate(engine: Engine, kind: int, argument: bytes = b"", at_ms: int = START_MS) -> int:
    engine.invalidation.markers.margin = MARGIN
    engine.invalidation.markers.raise_to(kind, b"", argument, at_ms << 16)
    return engine.invalidation.schedule_sweep()


def sound(engine: Engine) -> None:
    assert engine.store.usage() == engine.store.recount()
    assert all(engine.replica.check_trees(partition) for partition in range(engine.store.partition_count))


def sweep(engine: Engine, now_ms: int, slices: int = 1_000) -> int:
    for done in range(slices):
        if engine.invalidation.is_swept:
            return done
        engine.cleanup.collect(now_ms)
    raise AssertionError("the sweep does not end")
