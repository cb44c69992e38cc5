"""A key that is rewritten after its value expired or was invalidated, and before the cleanup."""

from typing import Any

import pytest

from dynacache.common.wire.marker_names import FLUSH, marker_name
from dynacache.common.wire.messages import DELETE, ERROR, FLAG_METADATA, GET, INCREMENT, SET
from dynacache.common.wire.metadata import META_CREATED_MS, META_UPDATED_MS
from dynacache.types import KeyChange, Level
from tests.core.coordinator.local.fill_requests import RAW, fill, miss
from tests.core.coordinator.push.watching import pending_events, watched
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def created_and_updated_ms(cluster: FakeCluster) -> tuple[int, int]:
    metadata = cluster.ask("n1", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA]).metadata
    return metadata[META_CREATED_MS], metadata[META_UPDATED_MS]


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
@pytest.mark.parametrize("message", [[SET, b"k", RAW, b"new"], [DELETE, b"k"], [INCREMENT, b"k", 1]])
def test_the_expiry_of_a_rewritten_value_is_emitted_once(name: str, message: list[Any]) -> None:
    cluster, numbers = watched(changes=int(KeyChange.EXPIRE))
    cluster.ask("n1", set_message(b"k", b"replaced in time", level=Level.ALL, timeout_ms=500, ttl_ms=50), 0.02)
    cluster.ask("n1", set_message(b"k", b"old", level=Level.ALL, timeout_ms=500, ttl_ms=50), 0.02)
    cluster.run(0.1)
    assert pending_events(cluster, numbers) == []
    assert cluster.ask(name, [*message])[0] != ERROR
    cluster.run(3.0)
    assert [key for _, _, key in pending_events(cluster, numbers)] == [b"k"]


def test_the_expiry_of_a_counter_is_emitted_too() -> None:
    cluster, numbers = watched(changes=int(KeyChange.EXPIRE))
    first = cluster.owners(b"k")[0]
    cluster.ask(first, [INCREMENT, b"k", 1, Level.ALL, 500, 50], 0.02)
    cluster.run(0.1)
    assert pending_events(cluster, numbers) == []
    cluster.ask(first, [SET, b"k", RAW, b"new"])
    assert pending_events(cluster, numbers) == [(first, KeyChange.EXPIRE, b"k")]


def test_a_key_gets_a_new_creation_time_after_a_flush() -> None:
    cluster = FakeCluster(1)
    node = cluster.nodes["n1"]
    cluster.ask("n1", [SET, b"k", RAW, b"old"])
    cluster.run(2.0)
    flushed_ms = node.turn.now_ms - 1
    node.catalogue.merge(marker_name(FLUSH, b""), flushed_ms << 16, b"")
    cluster.ask("n1", [SET, b"k", RAW, b"new"])
    assert created_and_updated_ms(cluster)[0] > flushed_ms


def test_a_slow_fill_is_not_updated_before_it_is_created() -> None:
    cluster = FakeCluster(1)
    token = miss(cluster, "n1", b"k")
    cluster.run(2.0)
    fill(cluster, "n1", b"k", token)
    created_ms, updated_ms = created_and_updated_ms(cluster)
    assert created_ms == updated_ms
