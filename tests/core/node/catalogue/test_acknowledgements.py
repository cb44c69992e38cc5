"""The consistency level of a catalogue change, compared with a count over every partition."""

from itertools import combinations

import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.versioning.hybrid_clock import HybridClock
from dynacache.common.wire.messages import CATALOGUE_TAKEN
from dynacache.core.node.catalogue.acknowledgements import CatalogueChange, LevelCheck
from dynacache.types import Level
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_a_catalogue_quorum_needs_a_quorum_of_every_partition(count: int) -> None:
    cluster = FakeCluster(count)
    members = cluster.nodes["n1"].members
    levels, placement = LevelCheck(members), members.placement
    names = list(cluster.nodes)
    for size in range(count + 1):
        for acknowledged in combinations(names, size):
            everywhere = all(
                2 * len(set(owners) & set(acknowledged)) > len(owners)
                for partition in range(placement.partition_count)
                for owners in placement.write_sets(partition)
            )
            for level in (Level.QUORUM, Level.STRICT_QUORUM):
                assert (levels.lacking(level, set(acknowledged)) is None) == everywhere
            lacking = levels.lacking(Level.ALL, set(acknowledged))
            assert (lacking or []) == [name for name in names if name not in acknowledged]
            assert levels.lacking(Level.ONE, set(acknowledged)) == (None if acknowledged else names)


def test_a_member_that_is_gone_is_not_waited_for() -> None:
    cluster = FakeCluster(4)
    members = cluster.nodes["n1"].members
    levels = LevelCheck(members)
    assert levels.lacking(Level.ALL, {"n1", "n2", "n3"}) == ["n4"]
    cluster.set_state("n4", MemberState.LEFT)
    assert levels.lacking(Level.ALL, {"n1", "n2", "n3"}) is None


def test_finished_is_called_once() -> None:
    levels = LevelCheck(FakeCluster(3).nodes["n1"].members)
    outcomes: list[object] = []
    sent: list[object] = []
    waiting = {7: "n2", 8: "n3"}
    change = CatalogueChange(
        levels, Level.QUORUM, outcomes.append, send=sent.append, waiting=waiting, acknowledged={"n1"}
    )
    assert change.refused(8)
    assert not change.refused(99)
    assert sent == [(8,)]
    assert not change.step()
    assert not change.replied(7, ())
    assert outcomes == [None]
    assert not change.lost(99)
    assert change.lost(8)
    change.overdue()
    assert outcomes == [None]


def test_a_clock_poll_counts_only_accepted_clocks() -> None:
    levels = LevelCheck(FakeCluster(2).nodes["n1"].members)
    for peer_clock, counts in ((99, True), (100, True), (101, False)):
        outcomes: list[object] = []
        clock = HybridClock(last=100)
        change = CatalogueChange(
            levels, Level.ALL, outcomes.append, clock=clock, waiting={7: "n2"}, acknowledged={"n1"}
        )
        assert change.replied(7, (CATALOGUE_TAKEN, 1, peer_clock))
        assert (outcomes == [None]) is counts
