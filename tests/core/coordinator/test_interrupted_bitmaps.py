"""A bitmap write that a fault interrupts does not undo the changes that another coordinator makes."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, INCREMENT, MISS
from dynacache.core.backup.records import entry_of
from dynacache.types import Level, WriteCondition
from tests.common.datatypes.chunks import chunks_of
from tests.core.coordinator.counter_calls import READ, call, version
from tests.core.coordinator.interruptions import KEY, after_healing
from tests.fake_cluster import FakeCluster

POSITIONS = call("bitmap.positions", 0, 100)


def cut_off_during(interrupted, before=()):
    """Return a cluster with bits 1 and 5, whose first owner alone has one more write, and the other owners."""
    cluster = FakeCluster(3)
    cluster.run(3.0)
    first, *others = cluster.owners(KEY)
    for request in before or [call("bitmap.merge_in", chunks_of([1, 5]), ttl_ms=600_000)]:
        cluster.ask(first, request)
    cluster.ask(first, list(interrupted), 0.0)
    for other in others:
        cluster.cut_link(first, other)
    cluster.run(0.1)
    assert cluster.record(first, KEY)[1:] != cluster.record(others[0], KEY)[1:]
    return cluster, others


@pytest.mark.slow
@pytest.mark.parametrize(
    ("interrupted", "acknowledged", "expected"),
    [
        ((2, True), [(1, False)], [2, 5]),
        ((5, False), [(1, False)], []),
        ((2, True), [(1, False), (5, False)], [2]),
        ((2, True), [(1, False), (5, False), (7, True)], [2, 7]),
        ((5, False), [(1, False), (1, True)], [1]),
    ],
)
def test_every_change_counts(interrupted, acknowledged, expected):
    cluster, others = cut_off_during(call("bitmap.set", *interrupted))
    for offset, bit in acknowledged:
        assert cluster.ask(others[0], call("bitmap.set", offset, bit))[2] is not bit
    before_healing = cluster.ask(others[1], list(POSITIONS))[2]
    first, *later = [reply[2] for reply in after_healing(cluster, POSITIONS)]
    assert first in (before_healing, expected)
    assert later == [expected] * 5
    assert (cluster.ask(others[1], list(READ))[0] == MISS) == (not expected)
    entry = entry_of(cluster.record(others[1], KEY), 0)
    assert ([member[1] for member in entry.members] if entry else []) == chunks_of(expected)[1:]


@pytest.mark.parametrize(
    ("write", "result"),
    [(call("bitmap.set", 1, True), False), (call("set.add", [b"\x01a"]), 1), ([INCREMENT, KEY, 3], 3)],
)
def test_a_bitmap_with_only_masks_is_a_missing_key(write, result):
    cluster, others = cut_off_during(call("bitmap.set", 2, True))
    for offset in (1, 5):
        cluster.ask(others[0], call("bitmap.set", offset, False))
    assert cluster.ask(others[1], list(READ))[0] == MISS
    assert cluster.ask(others[0], list(write))[2] == result
    entry = entry_of(cluster.record(others[1], KEY), 0)
    assert entry.values[0].expire_ms == 0
    assert len(entry.members) <= 1


@pytest.mark.parametrize("is_conditional", [False, True])
@pytest.mark.parametrize(
    "writes",
    [
        [call("bitmap.set", offset, True) for offset in (1, 2)],
        [call("hyperloglog.merge_in", [0, bytes((place, 1))]) for place in (1, 2)],
    ],
)
def test_deleted_content_stays_deleted(writes, is_conditional):
    cluster, others = cut_off_during(writes[1], [list(writes[0])])
    condition = [WriteCondition.IF_VERSION, version(cluster, others[0])] if is_conditional else []
    assert cluster.ask(others[0], [DELETE, KEY, Level.QUORUM, 0, 0, *condition])[:3:2] == [DONE, True]
    assert {reply[0] for reply in after_healing(cluster, READ)} == {MISS}
