"""The scenario of `sim scale`, at its smallest."""

import pytest

from sim.tools.studies.large_cluster import scale


@pytest.mark.slow
def test_a_machine_joins_and_another_is_lost(capsys):
    assert scale(machines=5, workers=2) == 0
    printed = capsys.readouterr().out
    assert "a machine dies and is removed" in printed
    assert "600 operations, 0 failed, 0 violations" in printed
