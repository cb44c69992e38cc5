"""Races of moves between partitions."""

from types import SimpleNamespace

import pytest

from sim.checkers.i42_moves import check
from sim.recording.transactions import MoveCall

LOST = None


def evidence(calls, fault="crash"):
    return SimpleNamespace(moves=calls, faults=[SimpleNamespace(kind=fault)])


@pytest.mark.parametrize(
    ("won", "held", "finding"),
    [
        ({"b": 1, "c": 0}, "b", None),
        ({"b": LOST, "c": 0}, "ab", None),
        ({"b": LOST, "c": 1}, "bc", None),
        ({"b": 1, "c": 1}, "bc", "2 moves have won"),
        ({"b": LOST, "c": 0}, "", "in no key"),
        ({"b": 1, "c": LOST}, "ab", "has won, but"),
        ({"b": 1, "c": LOST}, "c", "has won, but"),
        ({"b": 0, "c": 0}, "a", "no move has won"),
        ({"b": 1, "c": 0}, "bb", "twice"),
        ({"b": 1, "c": 0}, "bc", "left its copy in c"),
    ],
)
def test_outcomes(won, held, finding):
    calls = [MoveCall(0, "fill", "a", 1)]
    calls += [MoveCall(0, "move", name, count or 0, "LOST" if count is LOST else "") for name, count in won.items()]
    calls += [MoveCall(0, "audit", name, held.count(name)) for name in "abc"]
    assert [finding in each.text for each in check(evidence(calls))] == ([True] if finding else [])


@pytest.mark.parametrize(("held", "count"), [("b", 0), ("c", 0), ("", 0), ("bc", 1)])
def test_after_an_overwrite_two_moves_may_win_but_not_with_one_value(held, count):
    calls = [MoveCall(0, "fill", "a", 1), MoveCall(0, "move", "b", 1), MoveCall(0, "overwrite", "c", 1)]
    calls += [MoveCall(0, "audit", name, held.count(name)) for name in "abc"]
    assert len(check(evidence(calls))) == count


@pytest.mark.parametrize("fault", ["stop", "drain"])
def test_a_planned_handover_excuses_no_second_copy(fault):
    calls = [MoveCall(0, "fill", "a", 1), MoveCall(0, "move", "b", 1), MoveCall(0, "move", "c", 0, "UNCERTAIN")]
    calls += [MoveCall(0, "audit", name, int(name != "a")) for name in "abc"]
    (violation,) = check(evidence(calls, fault))
    assert "the move has failed" in violation.text
