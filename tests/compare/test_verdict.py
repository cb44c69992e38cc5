"""What makes a row worse, and what excuses it."""

import pytest

from tests.compare import accepted
from tests.compare.rows import Kind, Record, Row
from tests.compare.verdict import BUSY, Mark, compare

DUPLICATES = Row(Kind.MISCOUNT, "kill", "job: duplicated")


def marks(old_runs, new_runs):
    return {each.row.what: each.mark for each in compare(old_runs, new_runs)}


@pytest.mark.parametrize(
    ("old", "new", "mark"),
    [
        ([0], [3], Mark.WORSE),
        ([0], [1], Mark.DOUBTFUL),
        ([3], [0], Mark.BETTER),
        ([0, 0], [5, 3], Mark.WORSE),
        ([0, 0], [5, 0], Mark.ALIKE),
        ([0, 4], [5, 5], Mark.ALIKE),
    ],
)
def test_a_row_is_worse_if_every_new_run_exceeds_every_old_one(old, new, mark):
    def runs(counts):
        return [{DUPLICATES: count} if count else {} for count in counts]

    assert marks(runs(old), runs(new)) == {DUPLICATES.what: mark}


def test_one_duplicate_is_worse_without_a_fault():
    planned = DUPLICATES._replace(phase="drains")
    assert marks([{}, {}], [{planned: 1}, {planned: 1}]) == {planned.what: Mark.WORSE}


def test_a_slow_machine_hides_no_cost_that_stands_out():
    def costs(**values):
        return [{Row(Kind.CPU_US, "aged", what): value for what, value in values.items()}]

    found = marks(costs(page=100, counter=400, tags=400), costs(page=300, counter=4000, tags=1200))
    assert found == {"page": Mark.ALIKE, "counter": Mark.WORSE, "tags": Mark.ALIKE}


@pytest.mark.parametrize(("busy_percent", "mark"), [(10, Mark.WORSE), (90, Mark.ALIKE)])
def test_only_a_busy_machine_excuses_that_everything_is_slow(busy_percent, mark):
    run = {Row(Kind.SLOW_CALLS, "quiet", what): 6 for what in "abc"} | {Row(Kind.BUSY, "quiet", BUSY): busy_percent}
    assert marks([{}], [run])["a"] is mark


@pytest.mark.parametrize(
    ("section", "is_excused"), [("Jobs can double.\n## 1.0", True), ("\n## 1.0\nJobs can double.", False)]
)
def test_only_a_line_of_the_newest_release_excuses_a_row(section, is_excused, tmp_path, monkeypatch):
    (tmp_path / "CHANGELOG.md").write_text(f"# Changelog\n\n## 2.0\n{section}\n")
    monkeypatch.setattr(accepted, "ROOT", tmp_path)
    monkeypatch.setattr(accepted, "ACCEPTED", {".*job: duplicated": "can double"})
    assert accepted.line_for(DUPLICATES) == ("Jobs can double." if is_excused else None)
    assert accepted.line_for(DUPLICATES._replace(what="job: lost")) is None


def test_an_error_counts_once_for_each_disturbance_whatever_its_numbers():
    record = Record()
    for ports in ([1, 2], [3]):
        record.begin_disturbance()
        for port in ports:
            with record.errors():
                raise ConnectionError(f"10.0.0.1:{port} is gone")
    assert record.take() == [("error", "ConnectionError: N is gone", 2)]
