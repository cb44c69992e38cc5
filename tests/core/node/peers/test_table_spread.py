"""How changes of the member table reach every node, and what a large table needs."""

import attrs
import pytest

from dynacache.common.placement.table import TESTED_MEMBERS, MemberEntry, MemberState
from dynacache.common.wire.messages import TABLE
from tests.fake_cluster import FakeCluster


def add_strangers(cluster: FakeCluster, count: int) -> None:
    """Let n1 add nodes outside the ring. They change no owner, so no request reveals them."""
    members = cluster.nodes["n1"].members
    added = {f"x{i}": MemberEntry(f"x{i}", 1, 1, MemberState.OUTSIDE, "", 1, f"x{i}", 1) for i in range(count)}
    cluster._turn("n1", [], [])
    members._set_table(attrs.evolve(members.table, entries={**members.table.entries, **added}))
    cluster.perform("n1", members.turn.effects)


def test_a_change_costs_one_table_per_peer() -> None:
    cluster = FakeCluster(size=8)
    cluster.seen.clear()
    add_strangers(cluster, 1)
    cluster.run(3)
    assert all("x0" in node.members.table.entries for node in cluster.nodes.values())
    assert sum(message[0] == TABLE for *_, message in cluster.seen) == 7


def test_a_change_spreads_although_its_author_reached_one_peer_and_died() -> None:
    cluster = FakeCluster(size=6)
    for name in ("n3", "n4", "n5", "n6"):
        cluster.cut_link("n1", name)
    add_strangers(cluster, 1)
    cluster.run(0.01)
    cluster.kill("n1")
    cluster.run(6)
    assert all("x0" in node.members.table.entries for node in cluster.nodes.values())


@pytest.mark.parametrize(("size", "warnings"), [(TESTED_MEMBERS, 0), (TESTED_MEMBERS + 1, 1)])
def test_a_node_starts_in_a_large_cluster_and_warns_above_the_tested_size(size: int, warnings: int) -> None:
    cluster = FakeCluster(size=1)
    add_strangers(cluster, size - 2)
    cluster.join("n2")
    cluster.run(0.1)
    assert len(cluster.nodes["n2"].members.peers) == size - 1
    assert sum((name, note.event) == ("n2", "cluster.above_tested_size") for name, note in cluster.notes) == warnings


def test_a_node_of_a_large_cluster_pushes_several_restarts_together() -> None:
    cluster = FakeCluster(size=1)
    add_strangers(cluster, 39)
    cluster.run(0.5)
    cluster.pushed.clear()
    members = cluster.nodes["n1"].members
    for index in range(5):
        members.write_entry(attrs.evolve(members.table.entries[f"x{index}"], generation=2))
        cluster._turn("n1", [], [])
    cluster.run(2)
    assert [table for _, _, table, *_ in cluster.pushed] == [members.table.wire]
