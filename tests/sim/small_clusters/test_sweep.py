"""After a change of behavior, write the sweep's output to `expected.txt`, and review the difference."""

from pathlib import Path

import pytest

from tests.sim.small_clusters.sweep import cases, row_of

_, *ROWS = Path(__file__).with_name("expected.txt").read_text().splitlines()
EXPECTED = list(zip(cases(), ROWS, strict=True))


@pytest.mark.slow
@pytest.mark.parametrize(("case", "row"), EXPECTED, ids=[str(case) for case, _ in EXPECTED])
def test_an_event_has_its_expected_results(case, row):
    assert row_of(case) == row


def test_no_event_is_expected_to_lose_a_write():
    assert [row for row in ROWS if row.split()[-1] != "0"] == []
