"""The ways to remove a value."""

from typing import Any

from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.messages import (
    DELETE,
    GET,
    INVALIDATE,
    SET,
    VALUE,
)
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

RAW = 1
REMOVALS: dict[str, list[Any]] = {
    "tag": [INVALIDATE, TAG, b"", b"t"],
    "pattern": [INVALIDATE, PATTERN, b"", b"k*"],
    "flush": [INVALIDATE, FLUSH, b"", b""],
    "delete": [DELETE, b"k"],
    "expiry": [GET, b"none"],
}


def put(cluster: FakeCluster, name: str, value: bytes, *tags: bytes, ttl_ms: int = 0, **options: Any) -> Any:
    level, condition = options.get("level", Level.ALL), int(options.get("condition", 0))
    fields = [RAW, value, level, 900, ttl_ms, 0, condition, options.get("version"), None, list(tags) or None]
    return cluster.ask(name, [SET, b"k", *fields])


def get(cluster: FakeCluster, name: str, level: int = Level.QUORUM) -> bytes | None:
    reply = cluster.ask(name, [GET, b"k", level])
    return reply[3] if reply[0] == VALUE else None
