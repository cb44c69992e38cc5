"""The report of collections: every figure is shown, and what stays behind is a complaint."""

import attrs

from dynacache.bench.collections.memory import MemberFigures
from dynacache.bench.collections.report import types_report
from dynacache.bench.collections.run import TypesFigures
from dynacache.bench.collections.speed import SpeedFigures, Weight
from dynacache.bench.throughput.rounds import Spread

SPREAD = Spread(2_000.0, 1_000.0, 3_000.0)
SPEED = SpeedFigures("sorted_set", "rank", 1_000, {"dynacache": SPREAD}, {}, {"dynacache": Weight(40.0, 20.0, 60.0)})
MEMBERS = MemberFigures("set", 1_000, 43.5, 32.2, 215.0, 0)


def test_without_redis_its_cells_are_empty() -> None:
    answer = types_report(TypesFigures({"nodes": 3}, {16: [SPEED]}, [MEMBERS], []))
    assert (answer.exit_code, answer.error) == (0, "")
    assert answer.tables[0].rows[0][:7] == ("sorted set", "rank", "1,000", "2,000", "-", "-", "-")
    assert all(len(row) == len(table.columns) for table in answer.tables for row in table.rows)
    assert answer.record["operations"][0]["depth"] == 16


def test_beside_redis() -> None:
    speed = attrs.evolve(
        SPEED,
        rates={"dynacache": SPREAD, "redis": SPREAD},
        ratios={"redis": Spread(1.0, 0.9, 1.1)},
        weights={"dynacache": Weight(1.0, 1.0, 1.0), "redis": Weight(30.0, 4.0, 0.0)},
    )
    answer = types_report(TypesFigures({}, {16: [speed]}, [MEMBERS], [55.0]))
    assert answer.tables[0].rows[0][4:] == ("2,000", "1.00", "0.90-1.10", "1", "1", "1", "30", "4", "0")
    assert answer.tables[1].rows[0][4] == "55.0"


def test_what_is_left_after_the_horizon_is_a_complaint() -> None:
    answer = types_report(TypesFigures({}, {}, [attrs.evolve(MEMBERS, after_horizon=3)], []))
    assert answer.exit_code == 1
    assert "set of 1,000" in answer.error
