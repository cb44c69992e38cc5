"""Simulated nodes answer reads of small collections without a turn, as real ones do."""

from sim.directed.script import Script
from sim.runner.run import run_scenario


def test_a_read_at_one_is_direct_and_a_quorum_read_is_not():
    script = Script.of()
    script.call(0.5, "set.add", [b"a"], level=3)
    for number in range(5):
        script.call(1.013 + number / 7, "set.members", level=1)
        script.call(1.077 + number / 7, "set.members", level=2)
    result = run_scenario(script.scenario(2.0))
    assert result.verdict == "held"
    assert 0 < result.coverage["a direct read of a collection"] <= 5
