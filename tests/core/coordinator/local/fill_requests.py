"""A miss and the fill that follows it."""

from typing import Any

from dynacache.common.wire.messages import FLAG_METADATA, GET, MISS
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1


def miss(cluster: FakeCluster, name: str, key: bytes, level: int = Level.QUORUM) -> bytes:
    reply = cluster.ask(name, [GET, key, level, 0, FLAG_METADATA])
    assert reply[0] == MISS
    return bytes(reply[3][META_FILL_TOKEN])


def fill(cluster: FakeCluster, name: str, key: bytes, token: bytes, *tags: bytes, level: int = Level.QUORUM) -> Any:
    return cluster.ask(name, set_message(key, b"loaded", level=level, timeout_ms=900, tags=list(tags), fill=token), 1.0)
