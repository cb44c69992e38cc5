"""Collection operations by name."""

from typing import Any

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import (
    CALL,
    RESULT,
)
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
KEY = b"key"


def call(cluster: FakeCluster, name: str, operation: str, *arguments: Any, key: bytes = KEY, **options: Any) -> Any:
    """Return what an operation returns, through one node; an error as its reply."""
    fields = [options.get("level", Level.QUORUM), 500, options.get("ttl_ms", 0)]
    reply = cluster.ask(name, [CALL, key, NUMBERS[operation], list(arguments), *fields], 0.3)
    return reply[2] if reply[0] == RESULT else reply


def members(cluster: FakeCluster, name: str, **options: Any) -> set[bytes]:
    return set(call(cluster, name, "set.members", **options))
