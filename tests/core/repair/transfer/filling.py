"""Fills a cluster before a state transfer."""

from typing import Any

from dynacache.common.wire.messages import DONE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

SETTLE_S = 6.0
"""How long a restarted node waits for writes of its earlier process."""


def fill(cluster: FakeCluster, count: int, size: int = 20) -> list[bytes]:
    keys = [b"key %d" % number for number in range(count)]
    for start in range(0, count, 100):
        sets: list[list[Any]] = [
            set_message(key, key + b"v" * size, level=Level.ALL) for key in keys[start : start + 100]
        ]
        assert all(reply[0] == DONE for reply in cluster.ask_many("n1", sets))
    return keys


def notes(cluster: FakeCluster, event: str) -> list[tuple[str, dict[str, object]]]:
    return [(name, note.fields) for name, note in cluster.notes if note.event == event]
