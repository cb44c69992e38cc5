"""A rolling restart of stores that have long been full loses no counter and no job."""

import pytest

from sim.recording.history import OperationKind
from sim.runner.run import draw_scenario, run_scenario
from sim.scenario.drawn_options import draw


def test_some_seeds_restart_full_stores_with_and_without_disks():
    drawn = [options for options in map(draw, range(1, 301)) if options.full_restarts]
    assert {bool(options.fsync) for options in drawn} == {True, False}


@pytest.mark.slow
def test_the_stores_have_ghosts_and_watermarks_and_keep_every_count():
    scenario = draw_scenario(3, full_restarts=True, hint_target_limit_count=3, duration_s=45.0)
    result = run_scenario(scenario, keep=True)
    assert (result.verdict, result.violations) == ("held", ())

    evidence = result.evidence
    first_stop_s = evidence.start_s + scenario.faults[0].at_s
    early = [each for each in evidence.forgettings if each.at_s < first_stop_s]
    full_tables = {(each.node_id, each.partition) for each in early if each.newest_ghost}
    assert len(full_tables) > 2 * scenario.options.partition_count

    increments = [each for each in evidence.history if each.kind is OperationKind.INCREMENT]
    counts = [each.result for each in evidence.final_reads if each.key.startswith(b"count:")]
    assert sum(counts) == sum(each.key.startswith(b"count:") for each in increments) == 30
