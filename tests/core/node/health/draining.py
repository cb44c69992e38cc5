"""Starts a graceful stop."""

from dynacache.common.wire.messages import COMMAND
from tests.fake_cluster import FakeCluster


def drain(cluster: FakeCluster, name: str, undo: bool = False) -> None:
    cluster.ask(name, [COMMAND, "drain", {"node": name, "undo": undo}])
