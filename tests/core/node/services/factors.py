"""Changes a namespace's replication factor."""

from typing import Any

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import COMMAND, DONE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def set_factor(cluster: FakeCluster, node: str, name: str, factor: int) -> Any:
    order = [COMMAND, "namespace_set", {"name": name, "options": {"replication_factor": factor}}]
    return cluster.ask(node, order, 0.3)


def written(cluster: FakeCluster, node: str, name: str, count: int, value: bytes = b"1") -> list[bytes]:
    keys = [qualify(name, b"key %d" % number) for number in range(count)]
    replies = cluster.ask_many(node, [set_message(key, value, level=Level.QUORUM) for key in keys], 0.5)
    assert all(reply[0] == DONE for reply in replies)
    return keys
