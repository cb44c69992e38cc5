"""Rounds alternate, ratios pair adjacent rounds, and errors and missed targets fail a run."""

import attrs
import pytest

from dynacache.cli.bench.capacity.run import nodes_for
from dynacache.cli.bench.load.job import Outcome
from dynacache.cli.bench.report import Target, table, with_targets
from dynacache.cli.bench.rounds import Spread, ratio_of, run_rounds
from dynacache.cli.bench.throughput import throughput_report


def outcome(requests, **changes):
    return attrs.evolve(Outcome(requests, 0, 0, 1.0, 1.0, 2.0, 3.0, 0.5, 0.1), **changes)


def test_every_other_round_runs_the_sides_in_reverse():
    order = []
    run_rounds({"case": {"a": 1, "b": 2}}, 3, order.append)
    assert order == [1, 2, 2, 1, 1, 2]


def test_ratios_pair_the_rounds():
    ours, theirs = ([outcome(requests) for requests in side] for side in ((10, 100, 30), (20, 50, 30)))
    assert ratio_of(ours, theirs) == Spread(1.0, 0.5, 2.0)
    with pytest.raises(ValueError, match="no replies"):
        ratio_of([outcome(1)], [outcome(0)])


@pytest.mark.parametrize("problem", ["failures", "misses", "unanswered"])
def test_a_request_that_is_not_served_fails_the_run(problem):
    assert throughput_report({}, {"GET": {"dynacache": [outcome(9)]}}, False).exit_code == 0
    result = throughput_report({}, {"GET": {"dynacache": [outcome(9, **{problem: 2})]}}, False)
    assert result.exit_code == 1
    assert result.error.startswith("GET, dynacache: 2 requests")


def test_a_missed_target_fails_the_run():
    assert with_targets({}, [], [Target("a", 5, 5)]).exit_code == 0
    result = with_targets({}, [], [Target("a", 5, 5), Target("b", 5.5, 5, "pause")])
    assert (result.exit_code, result.error) == (1, "pause: 5.5, target at most 5")
    assert result.record["promises"][1] == {"name": "b", "figure": 5.5, "limit": 5, "kept": False}


def test_a_table_has_a_column_for_every_field():
    shown = table("", [{"calls_per_s": 12345.6, "ratio": 0.123456}, {"is_met": True, "ratio": 0}])
    assert shown.columns == ("calls/s", "ratio", "is met")
    assert shown.rows == (("12,346", "0.1235", "-"), ("-", "0", "yes"))


def test_capacity_leaves_room_for_skew_and_one_failure():
    assert nodes_for(100_000, 56.0) == 13  # 5.6 cores x 1.25 / 0.6 = 11.7
    assert nodes_for(1, 56.0) == 4
