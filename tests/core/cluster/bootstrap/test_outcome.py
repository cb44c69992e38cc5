"""The member entry that a starting process gets."""

import attrs
import pytest

from dynacache.common.placement.checks import U64_MAX
from dynacache.common.placement.table import MAX_MEMBERS, MemberEntry, MemberState, MemberTable
from dynacache.core.cluster.bootstrap.outcome import Failed, Founded, Joined, outcome_of
from dynacache.core.placement.bootstrap_record import BootstrapRecord, Candidate
from dynacache.errors import StartupError

A = Candidate("a", 5, "10.0.0.1", 7400, "east", 2)
B = Candidate("b", 5, "10.0.0.2", 7400, "west", 1)
RECORD = BootstrapRecord.of_candidates([A, B], 1024, 3)
TABLE = RECORD.first_table([A, B])
RESTARTED = Candidate("a", 9, "10.0.0.9", 7401, "north", 1)


def with_state(state: MemberState) -> MemberTable:
    """The table with `a` in another state."""
    return TABLE.with_entry(attrs.evolve(TABLE.entries["a"], version=2, state=state))


def test_a_founder_is_complete() -> None:
    assert outcome_of(RECORD, TABLE, A) == Founded(RECORD, TABLE, TABLE.entries["a"])


def test_a_restarted_founder_stays_in_the_ring_but_is_not_complete() -> None:
    outcome = outcome_of(RECORD, TABLE, RESTARTED)
    assert isinstance(outcome, Joined)
    assert not outcome.complete
    assert outcome.entry == MemberEntry("a", 9, 1, MemberState.NORMAL, "east", 2, "10.0.0.9", 7401, place=5)
    assert outcome.table.entries == {"a": outcome.entry, "b": TABLE.entries["b"]}


def test_a_clock_set_back_does_not_hide_the_new_start() -> None:
    outcome = outcome_of(RECORD, TABLE, attrs.evolve(RESTARTED, incarnation=2))
    assert isinstance(outcome, Joined)
    assert outcome.entry.generation == 6
    assert outcome.table.entries["a"] == outcome.entry


def test_a_later_node_is_outside() -> None:
    outcome = outcome_of(RECORD, TABLE, Candidate("c", 1, "10.0.0.3", 7400, "east", 3))
    assert isinstance(outcome, Joined)
    assert outcome.entry == MemberEntry("c", 1, 1, MemberState.OUTSIDE, "east", 3, "10.0.0.3", 7400)
    assert outcome.table.entries["c"] == outcome.entry


@pytest.mark.parametrize("state", [MemberState.OUTSIDE, MemberState.LEFT, MemberState.REMOVED])
@pytest.mark.parametrize("process", [A, RESTARTED])
def test_a_node_that_left_the_ring_is_outside(process: Candidate, state: MemberState) -> None:
    outcome = outcome_of(RECORD, with_state(state), process)
    assert isinstance(outcome, Joined)
    assert outcome.entry.state is MemberState.OUTSIDE
    assert (outcome.entry.zone, outcome.entry.host) == (process.zone, process.host)
    assert outcome.table.entries["a"] == outcome.entry, "the new entry beats the old one"


@pytest.mark.parametrize(
    "state", [MemberState.JOINING, MemberState.SETTLING, MemberState.LEAVING, MemberState.RETIRING]
)
def test_a_restart_resumes_a_ring_change(state: MemberState) -> None:
    outcome = outcome_of(RECORD, with_state(state), RESTARTED)
    assert isinstance(outcome, Joined)
    assert outcome.entry.state is state


@pytest.mark.parametrize("level", [2, 3])
def test_a_removed_node_starts_a_new_membership(level: int) -> None:
    removed = TABLE.with_entry(TABLE.entries["a"].at_removal(level))
    outcome = outcome_of(RECORD, removed, RESTARTED)
    assert isinstance(outcome, Joined)
    assert (outcome.entry.state, outcome.entry.place) == (MemberState.OUTSIDE, 6)
    assert outcome.table.entries["a"] == outcome.entry, "the old place is over"


def test_an_outside_or_condemned_node_keeps_its_state() -> None:
    outside = outcome_of(RECORD, with_state(MemberState.OUTSIDE), RESTARTED)
    condemned = outcome_of(RECORD, TABLE.with_entry(TABLE.entries["a"].at_removal(1)), RESTARTED)
    assert isinstance(outside, Joined)
    assert isinstance(condemned, Joined)
    assert (outside.entry.version, outside.entry.place) == (3, 5)
    assert (condemned.entry.removal, condemned.entry.state, condemned.entry.place) == (1, MemberState.NORMAL, 5)


def test_a_full_table_fails_the_start() -> None:
    for table in (
        MemberTable.of(
            RECORD.cluster_id, 1024, 3, (attrs.evolve(TABLE.entries["b"], node_id=f"n{n}") for n in range(MAX_MEMBERS))
        ),
        TABLE.with_entry(attrs.evolve(TABLE.entries["a"], generation=U64_MAX)),
    ):
        outcome = outcome_of(RECORD, table, RESTARTED)
        assert isinstance(outcome, Failed)
        assert isinstance(outcome.error, StartupError)
        assert "cannot add a to the cluster" in str(outcome.error)
