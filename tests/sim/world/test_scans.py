"""Scans of the workload take the client's own way, at every level."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind, Outcome
from sim.runner.run import run_scenario


@pytest.mark.slow
@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.ALL])
@pytest.mark.parametrize("one_is_hidden", [False, True])
def test_a_scan_finds_its_keys_if_enough_owners_answer(level: Level, one_is_hidden: bool) -> None:
    script = Script.of(partition_count=16, namespaces=1, key_orders=True)
    keys = [qualify("s1", b"k%d" % number) for number in range(20)]
    for key in (*keys, b"k0"):
        script.set(0.5, key=key, level=Level.ALL.value)
    if one_is_hidden:
        script.hide(1.5, 30.0, 0, ["n2"])
    script.at(2.0, OperationKind.SCAN, key=b"", level=level.value, prefix=qualify("s1", b""), pattern=b"k?")
    evidence = run_scenario(script.scenario(30.0), keep=True).evidence
    assert evidence is not None
    (scan,) = [record for record in evidence.history if record.kind is OperationKind.SCAN]
    if one_is_hidden and level is Level.ALL:
        assert scan.outcome is Outcome.FAILED
    else:
        assert sorted(scan.result) == keys[:10]
