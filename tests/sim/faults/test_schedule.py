"""Schedules: checked, and the same after JSON."""

import json

import pytest

from sim.faults.schedule import FAULT_KINDS, Fault, to_json


def test_json_round_trip() -> None:
    faults = (Fault(1.5, "pause", {"node": "n1", "duration_s": 2.0}), Fault(-1.0, "join", {"node": "j1"}))
    assert tuple(Fault(*row) for row in json.loads(to_json(faults))) == faults


@pytest.mark.parametrize(
    ("kind", "arguments", "named"),
    [("unheard_of", {}, "unheard_of"), ("join", {}, "join"), ("join", {"node": "j1", "more": 1}, "more")],
)
def test_a_malformed_fault_is_refused(kind: str, arguments: dict[str, object], named: str) -> None:
    with pytest.raises(ValueError, match=named):
        Fault(0.0, kind, arguments)


def test_every_lasting_fault_has_a_duration() -> None:
    lasting = {kind for kind, arguments in FAULT_KINDS.items() if {"duration_s", "down_s"} & set(arguments)}
    assert set(FAULT_KINDS) - lasting == {"reset", "join", "repair_now", "upgrade"}
