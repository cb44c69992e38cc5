"""Writes, invalidates and reads tagged values."""

from typing import Any

from dynacache.common.wire.messages import (
    DONE,
    GET,
    INVALIDATE,
    VALUE,
)
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def put(cluster: FakeCluster, name: str, key: bytes, *tags: bytes, level: int = Level.ALL, ttl_ms: int = 0) -> None:
    reply = cluster.ask(
        name, set_message(key, b"v", level=level, timeout_ms=900, ttl_ms=ttl_ms, tags=list(tags) or None)
    )
    assert reply[:1] == [DONE], reply


def invalidate(cluster: FakeCluster, name: str, kind: int, argument: bytes = b"", level: int = Level.QUORUM) -> Any:
    return cluster.ask(name, [INVALIDATE, kind, b"", argument, level, 900], 1.0)


def found(cluster: FakeCluster, name: str, key: bytes, level: int = Level.QUORUM) -> bool:
    return bool(cluster.ask(name, [GET, key, level])[0] == VALUE)
