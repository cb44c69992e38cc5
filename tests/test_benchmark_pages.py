"""A reader can check the manual's figures: ratios follow from their columns, and the README from docs/benchmarks.md."""

import math
import re

import pytest

from docs.measure.headline import SPEEDS, derived_blocks
from docs.measure.tables import compared, read_block, read_rows, value_of
from dynacache.bench.application import TARGETS


def before_rounding(cell):
    """Return the lowest and the highest value that a printed number may stand for."""
    value = value_of(cell)
    digits = 3 if value >= 100 else 2
    last_place = 10 ** (math.floor(math.log10(value)) + 1 - digits)
    return value - last_place / 2, value + last_place / 2


@pytest.mark.parametrize("table", ["speed", "application", "batches", "latency", "resp"])
def test_a_ratio_is_the_quotient_of_its_columns(table):
    for row in read_rows(table):
        *_, (title, cell) = row.items()
        our_low, our_high = before_rounding(row["dynacache"])
        their_low, their_high = before_rounding(row[title.removeprefix("Ratio to ")])
        low, high = before_rounding(cell)
        assert our_low / their_high <= high, row
        assert our_high / their_low >= low, row


@pytest.mark.parametrize("table", ["application", "batches", "latency", "resp"])
def test_a_ratio_lies_within_its_range(table):
    for row in read_rows(table):
        *_, cell = row.values()
        ratio, lowest, highest = map(value_of, re.findall(r"[\d.,]+", cell))
        assert lowest <= ratio <= highest, row


def test_a_ratio_is_rounded_once():
    table = compared("Rate", {"get": {"dynacache": [374_600], "redis": [517_400]}})
    assert table.splitlines()[-1] == "| get | 375,000 | 517,000 | 0.72 (0.72 to 0.72) |"


def test_every_speed_of_the_readme_has_a_benchmark():
    cases = {
        "application": list(TARGETS),
        "batches": [row["Calls per second"] for row in read_rows("batches")],
        "resp": [row["Requests per second"] for row in read_rows("resp")],
    }
    assert [case for table, case in SPEEDS.values() if case not in cases[table]] == []


def test_the_ratio_divides_the_medians_and_the_range_pairs_the_rounds():
    """The median of these rounds' ratios would be 2."""
    table = compared("Rate", {"get": {"dynacache": [2000, 3004, 8000], "redis": [1000, 6000, 4000]}})
    assert table.splitlines()[-1] == "| get | 3,000 | 4,000 | 0.75 (0.50 to 2.0) |"


def test_derived_figures_are_current():
    derived = derived_blocks()
    assert {name: read_block(name) for name in derived} == derived, "run: python -m docs.measure --only"
