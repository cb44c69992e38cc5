"""The checker of strong namespaces and locks, on made-up histories."""

import math

import pytest

from sim.checkers.i06_consensus import findings, until
from sim.recording.consensus import Action, ConsensusHistory, Tenure

UNKNOWN = object()


def faults(*calls):
    """Judge calls that follow each other: (action, value, result) or with a TTL."""
    actions = [
        Action("k", action, at, math.inf if result is UNKNOWN else at + 0.5, value, result, None, *ttl)
        for at, (action, value, result, *ttl) in enumerate(calls)
    ]
    return [text for _, text in findings(ConsensusHistory(actions), 0.1)]


@pytest.mark.parametrize(
    ("calls", "holds"),
    [
        ([("add", 1, True), ("add", 2, False)], True),
        ([("add", 1, True), ("add", 2, True)], False),
        ([("set", 1, UNKNOWN), ("add", 2, False)], True),
        ([("set", 1, UNKNOWN), ("add", 2, False), ("add", 3, True)], False),
        ([("set", 1, True), ("delete", None, False)], False),
        ([("set", 1, True), ("get_and_set", 2, 1), ("get_and_delete", None, 1)], False),
        ([("increment", None, 1), ("increment", None, UNKNOWN), ("increment", None, 3)], True),
        ([("increment", None, 1), ("increment", None, UNKNOWN), ("increment", None, 4)], False),
        ([("set", 1, True, 1.2), ("get", None, 1), ("get", None, None)], True),
        ([("set", 1, True, 5.0), ("get", None, None)], False),
        ([("set", 1, True, 0.2), ("get", None, 1)], False),
        ([("set", 1, True, 1.5), ("get", None, None), ("get", None, 1)], False),
    ],
)
def test_histories_of_a_key(calls, holds):
    assert (not faults(*calls)) == holds


@pytest.mark.parametrize(
    ("second", "fault"),
    [
        (Tenure("lock", 8, 1.0, 2.0, 3.0), None),
        (Tenure("lock", 7, 2.0, 2.1, 3.0), "issued twice"),
        (Tenure("lock", 6, 2.0, 2.1, 3.0), "token 6 after 7"),
        (Tenure("lock", 8, 1.0, 1.9, 3.0), "at once"),
    ],
)
def test_tenures_of_a_lock(second, fault):
    found = list(findings(ConsensusHistory(tenures=[Tenure("lock", 7, 0.0, 0.1, 2.0), second]), 0.1))
    assert [fault in text for _, text in found] == ([True] if fault else [])


@pytest.mark.parametrize(("end_s", "holds"), [(0.9, True), (1.2, True), (1.6, False)])
def test_a_history_is_split_where_its_cluster_ended(end_s, holds):
    history = ConsensusHistory([Action("k", "increment", at, at + 0.5, result=1) for at in (0, 1)])
    assert (not list(findings(until(history, end_s), 0.1))) == holds
