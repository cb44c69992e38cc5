"""The commands: last lines, exit codes, JSON, options that are fixed or refused."""

import json
import re
from typing import Any

import pytest

from dynacache.errors import InvalidOption
from sim import cli
from sim.checkers import CHECKERS
from sim.checkers.names import NAMES
from sim.cli import app, main
from sim.runner import coverage, many


def _run(capsys: pytest.CaptureFixture[str], *arguments: str) -> tuple[Any, str]:
    code = app(list(arguments), result_action="return_value")
    return code, capsys.readouterr().out


def test_one_seed_ends_with_its_line(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = _run(capsys, "--seed", "3", "--duration-s", "1", "--nodes", "3")
    assert code == 0
    assert re.fullmatch(r"seed 3 trace [0-9a-f]{32} held", text.splitlines()[-1])
    assert re.search(r"^checked +no fault +one fault +several faults$", text, re.MULTILINE)


def test_one_seed_is_told_in_words_and_its_exemptions_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    small = ("--seed", "3", "--duration-s", "1", "--nodes", "3", "--read-level", "1", "--write-level")
    faults = ("--set", "fault_kinds=split", "--set", "faults_per_minute=120")
    _, plain = _run(capsys, *small, "Quorum", *faults)
    _, verbose = _run(capsys, *small, "2", *faults, "--verbose")
    for words in ("3 nodes", "writes at quorum, reads at one", "a network partition separates n", NAMES["I21"]):
        assert words in plain
    assert "exemption" in verbose
    assert [line for line in verbose.splitlines() if "exemption" not in line] == plain.splitlines()


def test_every_invariant_has_a_name() -> None:
    assert set(CHECKERS) <= set(NAMES)


def test_explain_takes_the_options_of_the_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert _run(capsys, "explain", "--seed", "3", "--duration-s", "1", "--nodes", "3", "--no-faults")[0] == 0


def test_one_seed_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = _run(capsys, "--seed", "3", "--duration-s", "1", "--nodes", "3", "--output", "json")
    reported = json.loads(text)
    assert (code, reported["seed"], reported["verdict"], reported["violations"]) == (0, 3, "held", [])


def test_many_end_with_one_summary_line(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = _run(capsys, "run", "--seeds", "2", "--first", "5", "--jobs", "1", "--duration-s", "1", "--no-faults")
    assert code == 0
    assert re.fullmatch(r"2 seeds: 2 held, 0 violated, 0 unknown; \d+ operations, .*", text.splitlines()[-1])
    assert re.match(r"\d+% of \d+ sets were direct", text.splitlines()[-2])


def test_a_brief_run_prints_no_tables(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = _run(capsys, "run", "--seeds", "1", "--jobs", "1", "--duration-s", "1", "--nodes", "3", "--brief")
    assert code == 0
    assert re.fullmatch(r"1 seeds: 1 held, .*\n", text)


@pytest.mark.parametrize(("has_scenario", "expected"), [(False, 1), (True, 0)])
def test_an_unreached_branch_fails_a_run_that_requires_coverage(capsys, monkeypatch, has_scenario, expected) -> None:
    branch = "fault standstill"
    monkeypatch.setattr(coverage, "EXPECTED", {branch: "many nodes away at once"})
    monkeypatch.setattr(cli, "DIRECTED", [each for each in cli.DIRECTED if has_scenario and branch in each.branches])
    code, _ = _run(
        capsys, "run", "--seeds", "1", "--jobs", "1", "--duration-s", "1", "--no-faults", "--require-coverage"
    )
    assert code == expected


def test_an_interrupted_run_has_no_verdict(capsys, monkeypatch) -> None:
    def interrupt(seed, **fixed):
        raise KeyboardInterrupt

    monkeypatch.setattr(many, "run", interrupt)
    assert _run(capsys, "run", "--seeds", "1", "--jobs", "1")[0] == 2


def test_the_schedule_can_be_printed(capsys: pytest.CaptureFixture[str]) -> None:
    _, text = _run(capsys, "--seed", "28", "--duration-s", "2", "--schedule")
    assert all(len(fault) == 3 for fault in json.loads(text.splitlines()[0]))


@pytest.mark.parametrize(
    "setting", ["unheard_of=1", "keys=many", "fault_kinds=flood", "read_level=9", "startup_faults=perhaps"]
)
def test_an_unknown_option_is_refused_by_name(setting: str) -> None:
    with pytest.raises(InvalidOption, match=setting.split("=")[0]):
        app(["--seed", "1", "--set", setting], result_action="return_value")


@pytest.mark.parametrize("arguments", [("--sed", "1"), ("run",), ("--seed", "1", "--set", "unheard_of=1")])
def test_a_usage_error_is_one_line_and_no_verdict(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(arguments)
    reported = capsys.readouterr()
    assert (reported.out, reported.err.count("\n")) == ("", 1)
    assert reported.err.startswith("sim: ")


@pytest.mark.parametrize("arguments", [(), ("split-brain",), ("split-brain", "--compare")])
def test_a_newcomer_is_pointed_to_play(arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(arguments)
    assert "dynacache sim play split-brain" in capsys.readouterr().err


def test_the_help_lists_the_commands_of_maintainers_apart(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="0"):
        main(["--help"])
    users, _, maintainers = capsys.readouterr().out.partition("For the maintainers")
    assert ("example" in users, "explain" in users, "explain" in maintainers) == (True, False, True)
    assert "--seed" in maintainers


def test_any_option_can_be_set(capsys: pytest.CaptureFixture[str]) -> None:
    settings = ("--set", "keys=1", "--set", "startup_faults=false", "--set", "fault_kinds=pause,reset")
    code, _ = _run(capsys, "--seed", "2", "--duration-s", "1", *settings)
    assert code == 0
