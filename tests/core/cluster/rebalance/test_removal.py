"""Who is removed, by whom, and in which steps."""

import attrs
import pytest

from dynacache.common.placement.table import MemberState
from dynacache.config.cluster import ClusterConfig
from dynacache.errors import InvalidRequest
from tests.common.placement.strategies import entry
from tests.core.cluster.rebalance.world import RingWorld, world

S = MemberState


def with_dead(size: int = 4, name: str = "node-3", settings: ClusterConfig | None = None) -> RingWorld:
    """A ring with one dead member."""
    found = world(size, settings=settings)
    found.fake.down[name] = "dead"
    found.tick()
    return found


def test_a_removal_goes_step_by_step_as_enough_confirm() -> None:
    under_test = with_dead()
    under_test.core.removals.request("node-3")
    assert under_test.fake.table.entries["node-3"].removal == 1
    assert under_test.state_of("node-3") is S.NORMAL
    under_test.tick()
    assert under_test.state_of("node-3") is S.NORMAL, "one of three voters knows"
    under_test.confirm(["node-1"])
    assert under_test.state_of("node-3") is S.REMOVING
    under_test.tick(1.0)
    assert under_test.state_of("node-3") is S.REMOVING
    under_test.confirm(["node-1"])
    assert under_test.state_of("node-3") is S.REMOVING, "of node-2's and node-3's partitions with us one knows"
    under_test.tick(1.0)
    under_test.confirm(["node-2"])
    assert under_test.state_of("node-3") is S.REMOVED
    assert under_test.fake.notes == ["ring.condemned", "ring.removing", "ring.removed"]
    assert under_test.core.statistics()["removals_finished"] == 1


def test_of_two_members_the_dead_one_can_be_removed() -> None:
    under_test = with_dead(2, "node-1")
    under_test.core.removals.request("node-1")
    for _ in range(3):
        under_test.tick(1.0)
    assert under_test.state_of("node-1") is S.REMOVED


@pytest.mark.parametrize(
    ("name", "sentence"),
    [
        ("node-1", "node-1 is alive, only a dead or stopped member can be removed"),
        ("node-0", "node-0 is alive"),
        ("x", "x is alive"),
        ("nobody", "got 'nobody', expected one of node-0, node-1"),
    ],
)
def test_impossible_removals_are_refused_with_a_reason(name: str, sentence: str) -> None:
    under_test = with_dead()
    under_test.fake.write_entry(entry("x", S.OUTSIDE))
    with pytest.raises(InvalidRequest, match=sentence):
        under_test.core.removals.request(name)
    assert not under_test.core.confirmations.removals


@pytest.mark.parametrize("unheard", [S.OUTSIDE, S.JOINING, S.NORMAL])
def test_a_node_that_never_joined_is_removed_unless_it_has_taken_a_later_step(unheard: S) -> None:
    under_test = with_dead()
    stray = entry("x", S.OUTSIDE)
    under_test.fake.write_entry(stray)
    under_test.fake.down["x"] = "dead"
    for _ in range(2):
        under_test.core.removals.request("x")
        under_test.fake.write_entry(stray)
        assert under_test.state_of("x") is S.LEFT
    under_test.fake.write_entry(attrs.evolve(stray, state=unheard, version=stray.version + 1))
    assert under_test.state_of("x") is unheard


def test_the_last_ring_member_is_not_removed() -> None:
    """Otherwise all others would wait for a removal that no voter is left to confirm."""
    under_test = world(2, S.JOINING)
    under_test.fake.down["node-1"] = "dead"
    under_test.tick()
    with pytest.raises(InvalidRequest, match="node-1 is the last member of the ring"):
        under_test.core.removals.request("node-1")
    assert not under_test.core.confirmations.removals


def test_a_repeated_request_changes_nothing() -> None:
    under_test = with_dead()
    under_test.core.removals.request("node-3")
    table = under_test.fake.table
    under_test.core.removals.request("node-3")
    assert under_test.fake.table is table


def test_a_stopped_member_can_be_removed() -> None:
    under_test = with_dead()
    under_test.fake.down["node-3"] = "stopped"
    under_test.core.removals.request("node-3")
    assert under_test.fake.table.entries["node-3"].removal == 1


def test_automatic_removal_is_off_by_default() -> None:
    under_test = with_dead()
    under_test.live(1e4)
    assert under_test.fake.table.entries["node-3"].removal == 0


def test_a_member_that_stays_down_is_removed_by_the_first_live_member() -> None:
    settings = ClusterConfig(auto_remove_after_s=60.0)
    under_test = with_dead(settings=settings)
    under_test.live(59.0)
    assert under_test.fake.table.entries["node-3"].removal == 0
    under_test.tick(1.0)
    assert under_test.fake.table.entries["node-3"].removal == 1
    later = with_dead(settings=settings)
    later.fake.node_id = "node-1"
    later.core.confirmations.own = later.fake.table.entries["node-1"]
    later.live(61.0)
    assert later.fake.table.entries["node-3"].removal == 0, "node-0 is alive and does it"


def test_a_member_that_gossip_has_not_reported_is_not_removed_while_its_link_works() -> None:
    under_test = with_dead(settings=ClusterConfig(auto_remove_after_s=60.0))
    under_test.fake.linked.add("node-3")
    under_test.live(100.0)
    assert under_test.fake.table.entries["node-3"].removal == 0
    under_test.fake.linked.clear()
    under_test.tick()
    assert under_test.fake.table.entries["node-3"].removal == 1


def test_a_member_that_returns_in_time_is_not_removed() -> None:
    under_test = with_dead(settings=ClusterConfig(auto_remove_after_s=60.0))
    under_test.live(50.0)
    del under_test.fake.down["node-3"]
    under_test.tick(1.0)
    under_test.fake.down["node-3"] = "dead"
    under_test.live(20.0)
    assert under_test.fake.table.entries["node-3"].removal == 0


def test_a_pause_of_this_node_does_not_count_as_downtime() -> None:
    """If all nodes were paused together, the first to wake must not remove the owner of the last replicas."""
    under_test = with_dead(settings=ClusterConfig(auto_remove_after_s=60.0))
    under_test.live(30.0)
    under_test.tick(1000.0)
    assert under_test.fake.table.entries["node-3"].removal == 0
    under_test.live(27.0)
    assert under_test.fake.table.entries["node-3"].removal == 0
    under_test.live(2.0)
    assert under_test.fake.table.entries["node-3"].removal == 1, "what was seen before counts"


@pytest.mark.parametrize("liveness", ["dead", "suspect"])
def test_automatic_removal_needs_a_reachable_majority(liveness) -> None:
    under_test = with_dead(settings=ClusterConfig(auto_remove_after_s=60.0))
    under_test.fake.down["node-2"] = liveness
    under_test.live(100.0)
    under_test.live(100.0)
    assert all(each.removal == 0 for each in under_test.fake.table.entries.values())


@pytest.mark.parametrize("state", [S.JOINING, S.SETTLING, S.LEAVING, S.RETIRING])
def test_a_member_that_dies_during_its_change_is_removed_soon(state: MemberState) -> None:
    under_test = world(4, settings=ClusterConfig(join_undo_after_s=5.0))
    under_test.put("x", state)
    under_test.fake.down["x"] = "dead"
    under_test.tick()
    under_test.live(4.9)
    assert under_test.fake.table.entries["x"].removal == 0
    under_test.tick(0.2)
    assert under_test.fake.table.entries["x"].removal == 1
    assert under_test.state_of("x") is state


def test_automatic_removal_waits_for_other_ring_changes() -> None:
    under_test = with_dead(settings=ClusterConfig(auto_remove_after_s=60.0))
    under_test.put("x", S.JOINING)
    under_test.live(61.0)
    assert under_test.fake.table.entries["node-3"].removal == 0
    under_test.put("x", S.NORMAL)
    under_test.tick()
    assert under_test.fake.table.entries["node-3"].removal == 1


def test_any_voter_advances_a_stalled_removal() -> None:
    under_test = with_dead()
    under_test.fake.node_id = "node-1"
    under_test.core.confirmations.own = under_test.fake.table.entries["node-1"]
    under_test.fake.write_entry(under_test.fake.table.entries["node-3"].at_removal(1))
    under_test.tick()
    assert not under_test.fake.asked, "node-0 is alive and does it"
    under_test.live(5.0)
    under_test.live(5.0)
    assert under_test.state_of("node-3") is S.NORMAL
    under_test.confirm()
    assert under_test.state_of("node-3") is S.REMOVING


def test_downtime_is_reported() -> None:
    under_test = with_dead()
    before_s = under_test.core.removals.down_for_s("node-3")
    under_test.live(5.0)
    assert under_test.core.removals.down_for_s("node-3") == before_s + 5.0
    assert under_test.core.removals.down_for_s("node-1") == 0.0
    under_test.fake.down.clear()
    under_test.tick(1.0)
    assert under_test.core.removals.down_for_s("node-3") == 0.0


def all_condemned(*levels: int) -> RingWorld:
    """Live members at these removal levels."""
    found = world(len(levels))
    for number, level in enumerate(levels):
        known = found.fake.table.entries[f"node-{number}"]
        found.fake.write_entry(known.at_removal(level))
    found.tick()
    return found


def test_in_a_stalemate_the_least_removed_member_is_reinstated_once_all_confirm() -> None:
    """If two sides of a network partition condemn each other, no voter is left and no change could begin."""
    under_test = all_condemned(1, 2, 2)
    place = under_test.fake.table.entries["node-0"].place
    under_test.confirm(["node-1"])
    assert under_test.fake.table.entries["node-0"].removal == 1, "node-2 may not know, and vote"
    under_test.tick(1.0)
    under_test.confirm(["node-2"])
    own = under_test.fake.table.entries["node-0"]
    assert (own.removal, own.state, own.place) == (0, S.NORMAL, place + 1)
    assert under_test.fake.notes == ["ring.reprieved"]
    for _ in range(3):
        under_test.tick(1.0)
        under_test.confirm()
    assert [under_test.state_of(name) for name in ("node-1", "node-2")] == [S.REMOVED, S.REMOVED]


def test_earlier_confirmations_do_not_count_for_a_stalemate() -> None:
    under_test = all_condemned(1, 2, 2)
    under_test.confirm(["node-1"])
    under_test.fake.write_entry(under_test.fake.table.entries["node-1"].at_removal(3))
    under_test.tick(1.0)
    assert under_test.fake.table.entries["node-0"].removal == 1, "node-2 has not confirmed"
    under_test.confirm(["node-2"])
    assert under_test.fake.table.entries["node-0"].removal == 0


def test_only_the_first_of_the_least_removed_reinstates_itself() -> None:
    under_test = all_condemned(2, 1, 1)
    for _ in range(3):
        under_test.tick(1.0)
        under_test.confirm()
    assert [under_test.fake.table.entries[f"node-{number}"].removal for number in range(3)] == [2, 1, 1]


def test_a_condemned_sole_member_stays() -> None:
    under_test = all_condemned(1, 3)
    under_test.tick(1.0)
    assert under_test.fake.table.entries["node-0"].removal == 0
