"""Runs an operator's command."""

from typing import Any

from dynacache.common.wire.messages import COMMAND
from tests.fake_cluster import FakeCluster


def run_command(cluster: FakeCluster, name: str, command: str, **arguments: Any) -> Any:
    return cluster.ask(name, [COMMAND, command, arguments])
