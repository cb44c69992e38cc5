import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from sim.checkers.i09_placement import check
from sim.options import Options
from sim.recording.evidence import Evidence, NodeSnapshot, TableEvent

NORMAL = MemberState.NORMAL


def event(sequence: int, states: dict[str, MemberState], node_id: str = "a") -> TableEvent:
    members = tuple((name, int(state), "", 1) for name, state in sorted(states.items()))
    entries = [MemberEntry(name, 9, 1, state, "", 1, name, 1) for name, state in states.items()]
    owners = Placement.from_table(MemberTable.of(b"c" * 16, 16, 3, entries)).owners_by_partition
    return TableEvent(sequence, 0.0, node_id, sequence, members, tuple(owners))


def evidence(*tables: TableEvent) -> Evidence:
    snapshots = {"a": NodeSnapshot("a", 1, 0, {}, table_digest=1)}
    return Evidence(Options(partition_count=16), tables=tables, snapshots=snapshots)


FOUR = dict.fromkeys("abcd", NORMAL)


def test_owners_that_follow_from_the_table() -> None:
    assert check(evidence(event(1, FOUR), event(2, FOUR | {"e": NORMAL}), event(3, FOUR))) == []


def test_other_owners_than_the_table_yields_are_found() -> None:
    right = event(1, FOUR)
    wrong = attrs.evolve(right, owners=(right.owners[0][::-1], *right.owners[1:]))
    assert ["partition 0" in violation.text for violation in check(evidence(right, wrong))] == [True]


def test_a_join_that_moves_two_owners_of_a_partition_is_found() -> None:
    first, second = event(1, FOUR), event(2, FOUR | {"e": NORMAL})
    moved = attrs.evolve(second, owners=(("x", "y", "z"), *second.owners[1:]))
    assert any("one member came or went" in violation.text for violation in check(evidence(first, moved)))


def test_a_change_that_never_ends_is_found() -> None:
    found = check(evidence(event(1, FOUR | {"e": MemberState.JOINING})))
    assert ["still joining" in violation.text for violation in found] == [True]


def test_tables_that_differ_at_the_end_are_found() -> None:
    case = evidence(event(1, FOUR))
    other = NodeSnapshot("b", 1, 0, {}, table_digest=2)
    found = check(attrs.evolve(case, snapshots=case.snapshots | {"b": other}))
    assert ["2 different member tables" in violation.text for violation in found] == [True]
