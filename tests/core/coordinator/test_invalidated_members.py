"""A large collection loses the members of an invalidated tag in short steps."""

import pytest

from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import CALL, INVALIDATE, RESULT
from dynacache.core.storage import invalidation
from dynacache.core.versioning.collections.record import member_count, pages_in
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS
from tests.core.datatypes.large import pages_per_turn
from tests.fake_cluster import FakeCluster

COUNT = 2_000
STEP_PAGES = 4


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    monkeypatch.setattr(invalidation, "STEP_PAGES", STEP_PAGES)
    monkeypatch.setattr(invalidation, "_PAGE_COST", 10_000)


def half_tagged(size, operation="set.add"):
    cluster = FakeCluster(size, repair=False)
    for tag in (b"kept", b"gone"):
        members = [b"%b %d" % (tag, number) for number in range(COUNT // 2)]
        reply = cluster.ask("n1", [CALL, KEY, NUMBERS[operation], [members], Level.ALL, 0, 0, [tag]], 0.01)
        assert reply[0] == RESULT
    assert len(pages_in(cluster.record("n1", KEY)).pages) > 6 * STEP_PAGES
    return cluster


@pytest.mark.parametrize("operation", ["set.add", "list.push_left"])
def test_the_sweep_takes_short_steps(monkeypatch, operation):
    cluster = half_tagged(3, operation)
    with pages_per_turn(cluster, monkeypatch) as counts:
        cluster.ask("n1", [INVALIDATE, TAG, b"", b"gone"], 5.0)
    assert [member_count(cluster.record(name, KEY)) for name in cluster.nodes] == [COUNT // 2] * 3
    assert max(counts) <= 2 * STEP_PAGES


def test_reads_wait_for_short_steps_and_keep_their_order(monkeypatch):
    cluster = half_tagged(1)
    cluster.ask("n1", [INVALIDATE, TAG, b"", b"other"], 1.0)  # the next sweep must rest first
    cluster.ask("n1", [INVALIDATE, TAG, b"", b"gone"], 0.1)
    assert member_count(cluster.record("n1", KEY)) == COUNT
    size = [CALL, KEY, NUMBERS["set.size"], []]
    requests = [*[list(size) for _ in range(20)], [CALL, KEY, NUMBERS["set.add"], [[b"new"]]], list(size)]
    with pages_per_turn(cluster, monkeypatch) as counts:
        replies = cluster.ask_many("n1", requests, 0.1)
    assert [reply[2] for reply in replies] == [*[COUNT // 2] * 20, 1, COUNT // 2 + 1]
    assert max(counts) <= 2 * STEP_PAGES
