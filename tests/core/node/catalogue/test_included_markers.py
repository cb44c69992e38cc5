"""Markers that a flush includes are dropped in slices, and newer ones stay."""

from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG, marker_name
from dynacache.common.wire.messages import DONE
from dynacache.core.node.catalogue.markers import DROPPED_COUNT, IncludedMarkers
from tests.core.node.catalogue.invalidations import invalidate
from tests.fake_cluster import FakeCluster


def test_a_slice_covers_several_kinds_and_skips_renewed_markers() -> None:
    tags = {b"t%d" % number: 5 for number in range(DROPPED_COUNT - 1)}
    patterns = {b"a*b": 4, b"c*d": 5, b"younger*": 9}
    held = {TAG: tags, PATTERN: patterns}
    included = IncludedMarkers(lambda kind, _, argument: held[kind].get(argument, 0))
    included.add(TAG, b"", tags, 5)
    included.add(PATTERN, b"", patterns, 5)
    included.add(PATTERN, b"other", {b"younger*": 9}, 5)
    tags[b"t7"] = 6
    first, second = included.take(), included.take()
    assert len(first) == DROPPED_COUNT - 1, "one of them was renewed"
    assert {*first, *second} == {
        *((TAG, b"", tag) for tag in tags if tag != b"t7"),
        (PATTERN, b"", b"a*b"),
        (PATTERN, b"", b"c*d"),
    }
    assert not included
    assert included.take() == []


def test_rapid_flushes_queue_no_marker_twice() -> None:
    tags = {b"t%d" % number: 5 for number in range(3 * DROPPED_COUNT)}
    included = IncludedMarkers(lambda kind, _, argument: tags.get(argument, 0))
    for until in (7, 8, 6):
        included.add(TAG, b"", tags, until)
    taken = [each for _ in range(3) for each in included.take()]
    assert len(taken) == len(set(taken)) == len(tags)
    assert not included


def test_a_flush_drops_included_tags_in_slices_and_all_nodes_converge() -> None:
    cluster = FakeCluster(3)
    now = cluster.nodes["n1"].turn.now_ms
    for node in cluster.nodes.values():
        for number in range(3 * DROPPED_COUNT):
            node.catalogue.merge(marker_name(TAG, b"", b"t%d" % number), now << 16, b"")
    cluster.run(1.0)
    for node in cluster.nodes.values():
        node.catalogue.merge(marker_name(FLUSH, b""), now + 1 << 16, b"")
        assert node.engine.invalidation.markers.tag_count == 2 * DROPPED_COUNT, "the rest waits"
    assert invalidate(cluster, "n2", TAG, b"t1")
    cluster.run(2.0)
    for node in cluster.nodes.values():
        assert not node.markers.is_busy
        assert node.engine.invalidation.markers.tags(b"").keys() == {b"t1"}
        assert node.catalogue.digest == cluster.nodes["n1"].catalogue.digest


def just_flushed() -> FakeCluster:
    """Return one node, just after a flush that includes many tags and the maximum number of patterns."""
    cluster = FakeCluster(1, copies=1)
    node = cluster.nodes["n1"]
    for kind, count in ((TAG, 20 * DROPPED_COUNT), (PATTERN, node.config.coordination.pattern_epochs_limit)):
        for number in range(count):
            node.catalogue.merge(marker_name(kind, b"", b"*%d" % number), node.turn.now_ms - 2 << 16, b"")
    node.catalogue.merge(marker_name(FLUSH, b""), node.turn.now_ms - 1 << 16, b"")
    return cluster


def test_a_flush_makes_room_for_patterns_at_once() -> None:
    assert invalidate(just_flushed(), "n1", PATTERN, b"a*b")[0] == DONE
