"""When nodes drop invalidation markers."""

import attrs
import pytest

from dynacache.common.wire.marker_names import TAG, marker_name
from dynacache.common.wire.messages import DONE
from dynacache.config import Config
from tests.core.node.catalogue.invalidations import invalidate, put
from tests.fake_cluster import FakeCluster


def test_markers_expire_on_every_node_and_do_not_return() -> None:
    config = Config()
    storage = attrs.evolve(config.storage, gc_grace_max_ms=3_700_000)
    cluster = FakeCluster(3, attrs.evolve(config, storage=storage))
    for node in cluster.nodes.values():
        node.markers.retention_ms = 60_000
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    cluster.run(50.0)
    assert all(node.engine.invalidation.markers for node in cluster.nodes.values())
    cluster.run(40.0)
    for node in cluster.nodes.values():
        assert not node.engine.invalidation.markers
        assert not node.catalogue.entries
        assert not node.catalogue.merge(marker_name(TAG, b"", b"t"), 1 << 16, b""), "too old to be accepted"


@pytest.mark.parametrize("state", ["stale", "warming"])
def test_a_marker_stays_while_a_replica_is_incomplete(state: str) -> None:
    """If all nodes were apart beyond the grace limit, the only one that knows the marker must keep it.

    A warming node that receives the value from one stale replica must also accept the marker from another.
    """
    cluster = FakeCluster(1, copies=1)
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    node = cluster.nodes["n1"]
    node.markers.retention_ms = 60_000
    getattr(node.engine, state).add(3)
    node.turn.now_ms += 90_000
    node.markers.tick()
    assert node.engine.invalidation.markers
    assert node.catalogue.merge(marker_name(TAG, b"", b"u"), node.turn.now_ms - 70_000 << 16, b"")
    while not node.engine.invalidation.is_swept:
        node.engine.cleanup.collect(node.turn.now_ms)
    getattr(node.engine, state).clear()
    node.markers.tick()
    assert not node.engine.invalidation.markers
    assert not node.catalogue.merge(marker_name(TAG, b"", b"v"), node.turn.now_ms - 70_000 << 16, b"")


def test_a_marker_learned_late_stays_until_the_store_is_swept() -> None:
    """Otherwise the invalidated values would be valid again, and repair would spread them."""
    cluster = FakeCluster(1, copies=1)
    node = cluster.nodes["n1"]
    node.markers.retention_ms = 60_000
    put(cluster, "n1", b"k", b"t")
    cluster.run(90.0)
    assert invalidate(cluster, "n1", TAG, b"u")[:1] == [DONE]
    cluster.run(1.0)
    assert node.engine.invalidation.is_swept, "so the next sweep is some seconds off"
    node.engine.stale.add(3)
    assert node.catalogue.merge(marker_name(TAG, b"", b"t"), node.turn.now_ms - 80_000 << 16, b"")
    node.engine.stale.clear()
    cluster.run(1.0)
    assert node.engine.invalidation.markers.tags(b"").keys() == {b"t", b"u"}
    cluster.run(25.0)
    assert cluster.holders(b"k") == []
    assert node.engine.invalidation.markers.tags(b"").keys() == {b"u"}


def test_dropping_a_marker_starts_no_sweep() -> None:
    cluster = FakeCluster(1, copies=1)
    node = cluster.nodes["n1"]
    node.markers.retention_ms = 60_000
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    cluster.run(30.0)
    assert invalidate(cluster, "n1", TAG, b"u")[:1] == [DONE]
    cluster.run(20.0)
    sweeps = node.engine.invalidation.sweeps
    cluster.run(35.0)
    assert [name for name, _ in node.catalogue.entries.items()] == [marker_name(TAG, b"", b"u")]
    assert node.engine.invalidation.sweeps == sweeps
