import json

import pytest

from tests.sim.planted import command
from tests.sim.planted.catalogue import searched
from tests.sim.planted.command import planted
from tests.sim.planted.hunting import Chunk, Searched

pytestmark = pytest.mark.slow


def test_a_bug_is_hunted_and_reported(capsys: pytest.CaptureFixture[str]) -> None:
    assert planted(seeds=0, only=("growth is not accounted",), jobs=1, output="json") == 0
    (row,) = json.loads(capsys.readouterr().out)
    assert (row["name"], row["invariant"], row["directed"], row["seed"]) == (
        "growth is not accounted", "I15", True, None,
    )  # fmt: skip
    assert planted(seeds=0, only=("growth is not accounted",), jobs=1) == 0
    assert "1 planted bugs: 1 caught by scenario, 0 rare" in capsys.readouterr().out


def test_an_unknown_name_is_refused() -> None:
    with pytest.raises(ValueError, match="no such bug"):
        planted(only=("no such bug",))


def test_a_table_for_the_documentation(capsys: pytest.CaptureFixture[str]) -> None:
    assert planted(seeds=5, only=("growth is not accounted",), jobs=1, output="markdown") == 0
    printed = capsys.readouterr()
    *_, row, _ = printed.out.splitlines()
    assert row.startswith(
        "| growth is not accounted | an entry that grows is accounted at its old size | I15 | caught |"
    )
    assert "growth is not accounted (I15): " in printed.err


def test_processes_share_the_work_and_change_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    only = ("growth is not accounted", "memory limit ignored")
    reported = []
    for jobs in (1, 2):
        planted(seeds=1, only=only, jobs=jobs, output="json")
        reported.append(json.loads(capsys.readouterr().out))
    assert reported[0] == reported[1]
    assert [each["name"] for each in reported[0]] == list(only)


def test_an_interrupt_prints_what_was_done(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(chunk: Chunk) -> Searched:
        if chunk.count:
            raise KeyboardInterrupt
        return searched(chunk)

    monkeypatch.setattr(command, "searched", interrupted)
    assert planted(seeds=9, only=("growth is not accounted",), jobs=1) == 0
    printed = capsys.readouterr().out
    assert "not tried" in printed
    assert "interrupted" in printed


def test_a_negative_seed_count_is_refused() -> None:
    with pytest.raises(ValueError, match="got -1"):
        planted(seeds=-1)
