"""The rules for completing a warming partition."""

from itertools import combinations

import attrs
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberState
from dynacache.core.repair.transfer.warming import Decision, Ending, OwnerSets, ReplicaState, View, decide, owner_sets
from tests.core.repair.transfer.world import table_of

COMPLETE, STALE, WARMING, UNHEARD = (
    ReplicaState.COMPLETE,
    ReplicaState.STALE,
    ReplicaState.WARMING,
    ReplicaState.UNHEARD,
)
STEADY = OwnerSets(("a", "b", "x"), ("a", "b", "x"), ("a", "b", "x"))
JOINING = OwnerSets(("a", "b", "d"), ("a", "b", "d"), ("a", "b", "x"), displaced="d")


@attrs.define
class Known:
    """The known state of the other owners."""

    replica_state: dict[str, ReplicaState]
    down: str = ""
    merged: str = ""
    merged_complete: str = ""
    stalled: bool = False
    lost_quorum: bool = False

    def decide(self, sets: OwnerSets, partition: int = 0) -> Decision:
        """Decide for the node x."""
        view = View(
            lambda each: self.replica_state.get(each, UNHEARD),
            lambda each: each not in self.down,
            lambda each: each in self.merged or each in self.merged_complete,
            lambda each: each in self.merged_complete,
            self.stalled,
            self.lost_quorum,
        )
        return decide("x", partition, sets, view)


def test_a_joiner_pulls_only_from_the_displaced_node() -> None:
    known = Known({"a": COMPLETE, "b": COMPLETE, "d": COMPLETE})
    assert known.decide(JOINING) == Decision(ask=("d",))
    known.merged_complete = "d"
    assert known.decide(JOINING) == Decision(Ending.DISPLACED)


def test_the_displaced_nodes_state_is_awaited_first() -> None:
    assert Known({"a": COMPLETE, "b": COMPLETE}).decide(JOINING) == Decision(wait=("d",))


def test_two_others_replace_an_unreachable_or_incomplete_displaced_node() -> None:
    for replica_state, down in ((COMPLETE, "d"), (UNHEARD, "d"), (WARMING, ""), (STALE, "")):
        known = Known({"a": COMPLETE, "b": COMPLETE, "d": replica_state}, down)
        assert set(known.decide(JOINING).ask) == {"a", "b"}
        known.merged_complete = "a"
        assert known.decide(JOINING).ask == ("b",), "one is not enough"
        known.merged_complete = "ab"
        assert known.decide(JOINING).ending is Ending.QUORUM


def test_a_displaced_node_that_was_warming_completes_nothing() -> None:
    known = Known({"a": WARMING, "b": WARMING, "d": WARMING}, merged="d")
    assert known.decide(JOINING).ending is None


def test_a_restarted_node_rotates_its_first_source() -> None:
    known = Known({"a": COMPLETE, "b": COMPLETE})
    assert known.decide(STEADY, 0).ask == ("a", "b")
    assert known.decide(STEADY, 1).ask == ("b", "a")


def test_an_unreachable_owner_may_be_complete() -> None:
    for replica_state in (COMPLETE, UNHEARD):
        known = Known({"a": COMPLETE, "b": replica_state}, down="b")
        assert known.decide(STEADY) == Decision(ask=("a",), wait=("b",))
        known.merged_complete = "a"
        assert known.decide(STEADY) == Decision(wait=("b",))
        known.stalled = True
        assert known.decide(STEADY) == Decision(wait=("b",)), "however long it takes"


def test_with_too_few_complete_owners_all_are_merged_once_progress_stops() -> None:
    known = Known({"a": COMPLETE, "b": WARMING})
    assert known.decide(STEADY) == Decision(ask=("a",), wait=("b",))
    known.merged_complete = "a"
    assert known.decide(STEADY) == Decision(wait=("b",))
    known.stalled = True
    assert known.decide(STEADY) == Decision(ask=("b",))
    known.merged = "b"
    assert known.decide(STEADY) == Decision(Ending.EVERYONE)
    known.stalled = False
    assert known.decide(STEADY).ending is None


def test_an_owner_that_completes_meanwhile_counts_as_complete() -> None:
    known = Known({"a": COMPLETE, "b": COMPLETE}, merged="b", merged_complete="a")
    assert known.decide(STEADY) == Decision(ask=("b",))


def test_a_stale_replica_is_merged_only_when_none_is_complete() -> None:
    known = Known({"a": COMPLETE, "b": STALE}, merged_complete="a", stalled=True)
    assert known.decide(STEADY) == Decision(wait=("b",))
    known = Known({"a": WARMING, "b": STALE}, stalled=True)
    assert known.decide(STEADY).ask == ("a", "b")


def test_a_sole_owner_does_not_wait() -> None:
    alone = OwnerSets(("x",), ("x",), ("x",))
    assert Known({}).decide(alone) == Decision(Ending.EVERYONE)


def test_of_two_owners_the_other_is_enough() -> None:
    both = OwnerSets(("a", "x"), ("a", "x"), ("a", "x"))
    assert Known({"a": COMPLETE}, merged_complete="a").decide(both).ending is Ending.QUORUM


def test_of_two_owners_the_other_is_not_enough_if_the_third_was_removed_meanwhile() -> None:
    both = OwnerSets(("a", "x"), ("a", "x"), ("a", "x"))
    known = Known({"a": COMPLETE}, merged_complete="a", lost_quorum=True)
    assert known.decide(both).ending is None, "patience first"
    known.stalled = True
    assert known.decide(both).ending is Ending.EVERYONE


def test_with_fewer_members_than_replicas_all_are_needed() -> None:
    growing = OwnerSets(("a", "b"), ("a", "b"), ("a", "b", "x"))
    known = Known({"a": COMPLETE, "b": COMPLETE}, merged_complete="a")
    assert known.decide(growing) == Decision(ask=("b",)), "what was written with three copies may be on one node only"
    known.merged_complete = "ab"
    assert known.decide(growing).ending is Ending.QUORUM


def test_added_replicas_displace_no_owner() -> None:
    growing = OwnerSets(("a",), ("a",), ("a", "x"))
    assert Known({"a": COMPLETE}).decide(growing) == Decision(ask=("a",))
    assert Known({"a": COMPLETE}, merged_complete="a").decide(growing).ending is Ending.QUORUM


def test_the_sets_come_from_the_placement() -> None:
    states = dict.fromkeys("abcd", MemberState.NORMAL)
    placement = Placement.from_table(table_of({**states, "x": MemberState.JOINING}))
    for partition in placement.owned_by("x"):
        sets = owner_sets(placement, partition, "x")
        assert sets.read == sets.old == tuple(sorted(placement.owners(partition)))
        assert sets.displaced in sets.old
        assert set(sets.others("x")) == set(sets.old) | set(sets.new) - {"x"}
        assert owner_sets(placement, partition, "a").displaced is None


@st.composite
def _situations(draw: st.DrawFn) -> tuple[OwnerSets, Known, list[frozenset[str]]]:
    """The owners before and after, those that lost their data, and the quorums of earlier writes."""
    count = draw(st.integers(1, 5))
    names = tuple("abcdefg"[:count])
    kind = draw(st.sampled_from(["restart", "join", "leave", "settled", "removed"]))
    before = (*names[:-1], "x") if kind == "restart" else names
    after = before if kind == "restart" else (*names[:-1], "x")
    displaced = None if kind in ("restart", "removed") else names[-1]
    read = after if kind in ("settled", "removed") else before
    old = after if kind == "removed" else before
    replica_state = {
        name: draw(st.sampled_from([COMPLETE, COMPLETE, COMPLETE, STALE, WARMING, UNHEARD])) for name in names
    }
    down = "".join(name for name in names if draw(st.integers(0, 4)) == 0)
    quorum = count // 2 + 1
    writes = [frozenset(each) for each in combinations(before, quorum)]
    return (
        OwnerSets(read, old, after, count, displaced),
        Known(replica_state, down, stalled=draw(st.booleans())),
        writes,
    )


@given(_situations(), st.integers(0, 9))
def test_completion_within_the_fault_model_misses_no_acknowledged_write(
    situation: tuple[OwnerSets, Known, list[frozenset[str]]], partition: int
) -> None:
    sets, known, writes = situation
    for _ in range(10):
        decision = known.decide(sets, partition)
        if decision.ending is not None or not decision.ask:
            break
        for name in decision.ask[:1]:
            assert name not in known.down
            assert name != "x"
            known.merged += name
            if known.replica_state[name] is COMPLETE:
                known.merged_complete += name
    else:
        raise AssertionError("no end of asking")
    if decision.ending in (None, Ending.EVERYONE):
        return
    complete = {name for name, replica_state in known.replica_state.items() if replica_state is COMPLETE}
    for quorum in combinations(sets.new, len(sets.new) // 2 + 1):
        if "x" not in quorum or not set(quorum) - {"x"} <= complete:
            continue
        for write in writes:
            held = write & (set(quorum) | set(known.merged_complete))
            assert held - {"x"}, f"{write} is unknown to {quorum}, having merged {known.merged_complete}"
