"""Writes with a context."""

from types import SimpleNamespace

import pytest

from sim.checkers.i44_contexts import check
from sim.recording.carts import Visit
from sim.recording.history import Outcome

OK, FAILED, UNKNOWN = Outcome


@pytest.mark.parametrize(
    ("read", "outcome", "left", "finding"),
    [
        ((1,), OK, (2,), None),
        ((), OK, (2, 1), None),
        ((1,), UNKNOWN, (1,), None),
        ((1,), UNKNOWN, (2,), None),
        ((), OK, (2,), "no writer had read it"),
        ((1,), FAILED, (), "no writer had read it"),
        ((1,), OK, (2, 1), "still there"),
        ((), FAILED, (2, 1), "refused"),
        ((1,), OK, (2, 2), "twice"),
    ],
)
def test_the_fate_of_a_value_and_its_successor(read, outcome, left, finding):
    visits = [Visit(b"k", "set", 1, (), OK), Visit(b"k", "set", 2, read, outcome), Visit(b"k", "audit", 3, left, OK)]
    assert [finding in each.text for each in check(SimpleNamespace(visits=visits))] == ([True] if finding else [])
