"""A reader can check the manual's figures: ratios follow from their columns, and the README from docs/benchmarks.md."""

import math
import platform
import re
import shutil

import pytest

from docs.measure import tables
from docs.measure.failover import figures_in, tabulate_runs
from docs.measure.features import CPU_COLUMN, PRODUCTION
from docs.measure.headline import SPEEDS, derived_blocks
from docs.measure.processor import describe_processor
from docs.measure.tables import compared, markdown, read_block, read_rows, value_of, write_block
from dynacache.cli.bench.application import TARGETS
from dynacache.cli.bench.application_libraries import LIBRARY_ROWS
from tests.pages import ROOT, read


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
        "application": [*TARGETS, *LIBRARY_ROWS],
        "batches": [row["Calls per second"] for row in read_rows("batches")],
        "resp": [row["Requests per second"] for row in read_rows("resp")],
    }
    assert [case for table, case in SPEEDS.values() if case not in cases[table]] == []


def test_the_ratio_divides_the_medians_and_the_range_pairs_the_rounds():
    """The median of these rounds' ratios would be 2."""
    table = compared("Rate", {"get": {"dynacache": [2000, 3004, 8000], "redis": [1000, 6000, 4000]}})
    assert table.splitlines()[-1] == "| get | 3,000 | 4,000 | 0.75 (0.50 to 2.0) |"


def test_the_first_screen_of_the_readme_quotes_its_table():
    cut_off = read_rows("failures")[-1]
    (lost,) = re.findall(r"it lost no write, and Redis Sentinel.*? lost (\d+)", read(ROOT / "README.md"))
    assert f"**{lost} lost writes**" in cut_off["Redis Sentinel"]
    assert "lost" not in cut_off["dynacache"]


def test_derived_figures_are_current():
    derived = derived_blocks()
    assert {name: read_block(name) for name in derived} == derived, "run: python -m docs.measure --only"


@pytest.fixture
def scratch_pages(tmp_path, monkeypatch):
    """Tables are read from, and written to, copies of the pages."""
    copies = [shutil.copy(page, tmp_path / page.name) for page in tables.PAGES]
    monkeypatch.setattr(tables, "PAGES", copies)


def test_the_production_rate_allows_for_eviction_its_features_and_its_fullest_worker(scratch_pages):
    loads = [["Native", "20 to 26"], ["HTTP, behind a balancer", "101"]]
    write_block("cpu", markdown(["Protocol", "Nodes for 100,000/s"], loads))
    write_block("features", markdown(["Feature", CPU_COLUMN], [["TLS", "1.10"], [PRODUCTION, "2.00 (1.90 to 2.20)"]]))
    write_block("aged", markdown(["Figure", "dynacache", "dynacache, not full"], [["CPU per request, µs", 900, 600]]))
    rates = re.findall(r"\d+,\d+", derived_blocks()["production-rate"])
    # 192 and 120 nodes, each at 4,000 * 1.25 / 1.35 / 2, and at two thirds of that while it evicts.
    assert rates == ["230,000", "350,000", "140,000", "220,000"]


def test_the_processor_is_named_with_its_generation():
    cpuinfo = "cpu family\t: 25\nmodel\t\t: 1\nmodel name\t: AMD EPYC\ncpu MHz\t\t: 2445.412\n\nmodel\t\t: 2\n"
    assert describe_processor(cpuinfo) == "AMD EPYC (family 25, model 1, 2.4 GHz)"
    assert describe_processor("processor\t: 0\nCPU part\t: 0xd0c\n") == platform.machine()


@pytest.mark.parametrize(("full_us", "factor"), [(590, "1.0"), (601, "1.1"), (960, "1.6")])
def test_the_sizing_for_eviction_follows_the_full_cache(scratch_pages, full_us, factor):
    columns = ["Figure", "dynacache", "dynacache, not full"]
    write_block("aged", markdown(columns, [["CPU per request, µs", full_us, 600]]))
    assert f"multiply the nodes by {factor}." in derived_blocks()["recommended"]


def test_a_figure_is_derived_only_once_its_table_is_measured(scratch_pages):
    assert "failures" in derived_blocks()
    write_block("failover", "")
    assert "failures" not in derived_blocks()


def test_the_readme_has_the_worst_ratio_of_a_network_call():
    rows = [row for table in ("application", "batches", "resp") for row in read_rows(table)]
    ratios = [value_of(row["Ratio to Redis"]) for row in rows if "get, near-cache hit" not in row.values()]
    shown = [value_of(row["Ratio to Redis"]) for row in read_rows("speed")]
    assert shown[-1] == min(ratios), "choose other rows in docs/measure/headline.py"


def test_a_cell_of_the_failover_table_has_every_median_that_is_not_zero(scratch_pages):
    harmless = {"failed": 0, "lost_s": 0, "lost_writes": 0, "doubled_writes": 0, "stale_reads": 0}
    harmful = {"failed": 589, "lost_s": 14.7, "lost_writes": 58, "doubled_writes": 1, "stale_reads": 26}
    runs = {"a": [harmless, harmful, harmless], "b": [harmful, harmless, harmful]}
    rows = [{"fault": "kill", "system": system, **run} for system, each in runs.items() for run in each]
    write_block("failover", tabulate_runs(rows))
    (row,) = read_rows("failover")
    assert row == {"Fault": "kill", "a": "No effect", "b": "589 failed, 14.7 s, 58 lost, 1 doubled, 26 stale"}
    assert (figures_in(row["a"]), figures_in(row["b"])) == (harmless, harmful)
