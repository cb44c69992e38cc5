"""Subscribes to key events and reads them."""

from dynacache.common.wire.messages import (
    EVENTS,
    HAPPENED,
    SUBSCRIBE,
    SUBSCRIBED,
)
from dynacache.config import Config
from dynacache.config.observability import ObservabilityConfig
from dynacache.types import KeyChange
from tests.fake_cluster import FakeCluster

SWITCHED_ON = Config(observability=ObservabilityConfig(key_events=True))


def watched(config: Config = SWITCHED_ON, prefix: bytes = b"", changes: int = 15) -> tuple[FakeCluster, dict[str, int]]:
    """Return a cluster, and a subscription at every node."""
    cluster = FakeCluster(config=config)
    numbers = {}
    for name in cluster.nodes:
        reply = cluster.ask(name, [SUBSCRIBE, prefix, changes], 0.0)
        assert reply[0] == SUBSCRIBED
        numbers[name] = reply[2]
    return cluster, numbers


def pending_events(cluster: FakeCluster, numbers: dict[str, int]) -> list[tuple[str, KeyChange, bytes]]:
    """Return the unacknowledged events of every node."""
    found = []
    for name, number in numbers.items():
        reply = cluster.ask(name, [EVENTS, number, 0, 0], 0.0)
        assert reply[0] == HAPPENED
        assert reply[3] == 0
        laid = reply[4]
        found += [(name, KeyChange(laid[at]), laid[at + 1]) for at in range(0, len(laid), 3)]
    return found
