"""`sim play` and `sim example`: reports, JSON, exit codes, and the examples of an installed wheel."""

import json
import re
from pathlib import Path

import pytest

from sim.cli import main
from sim.play import command
from tests import installed_wheel
from tests.sim.play.scenarios import CALM, SPLIT

wheel = installed_wheel.wheel
installed = installed_wheel.installed


@pytest.fixture
def play(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(text, *flags, encoding="utf-8"):
        Path("my.toml").write_text(text, encoding=encoding)
        with pytest.raises(SystemExit) as ended:
            main(["play", "my.toml", *flags])
        return ended.value.code, *capsys.readouterr()

    return run


def test_the_report_has_a_row_for_each_client_and_phase(play):
    code, text, _ = play(SPLIT + "[expect]\nstale_reads = 0\nhints = { min = 1 }", "--timeline", "k1")
    rows = re.findall(r"^(\w+) +\d+-\d+ s +(\w)", text, re.MULTILINE)
    assert rows == [(phase, client) for phase in ("before", "during", "after") for client in "ab"]
    assert "separates n1, n2, a | n3, n4, b" in text
    assert "Expected stale_reads at most 0: NOT MET" in text
    assert "Expected hints at least 1: met" in text
    assert "Timeline of k1" in text
    assert code == 1


def test_seeds_are_summed_but_bounded_one_by_one(play):
    scenario = CALM + "[expect]\ncalls = 40"
    code, text, _ = play(scenario, "--seed", "7", "--seeds", "2", "--output", "json", encoding="utf-16")
    result = json.loads(text)
    assert [code, *(result[name] for name in ("calls", "failed_calls", "stale_reads", "lost_writes"))] == [
        0,
        80,
        0,
        0,
        0,
    ]
    assert [run["seed"] for run in result["runs"]] == [7, 8]
    assert re.search(r"^all +80 ", play(scenario, "--seeds", "2")[1], re.MULTILINE)


@pytest.mark.slow
def test_a_comparison_and_its_plot(play):
    code, text, _ = play(SPLIT + "[expect]\nstale_reads = { min = 1 }", "--compare", "--plot", "my.svg")
    assert re.search(r"Write level +one +quorum +quorum +strict_quorum\n", text)
    assert re.search(r"Stale reads( +[1-9]\d*){3} +0\n", text)
    assert "reads at strict_quorum" in Path("my.svg").read_text(encoding="utf-8")
    assert code == 0


def test_a_long_run_shows_progress_apart_from_its_result(play, monkeypatch):
    monkeypatch.setattr(command, "_LOG_INTERVAL_S", 0.0)
    _, text, progress = play(CALM, "--output", "json")
    assert json.loads(text)["passed"]
    assert "played 2 of 2 simulated seconds" in progress


@pytest.mark.parametrize(
    ("text", "flags", "complaint"),
    [
        ("duration = 60s", "", "line 1"),
        ("", "", "no settings"),
        pytest.param("nodes = " + "[" * 5000, "", "nested too deeply", id="nested"),
        (CALM, "--timeline cart", "k1 to k3"),
        (CALM, "--seeds 0", "1 to 1,000"),
        (CALM, "--seeds 2 --plot my.png", "one run"),
        (CALM, "--plot my.toml", ".png"),
        (CALM, "--plot nowhere/my.png", "does not exist"),
    ],
)
def test_a_mistake_is_one_line(play, text, flags, complaint):
    code, output, error = play(text, *flags.split())
    assert (code, output, error.count("\n")) == (2, "", 1)
    assert complaint in error


def test_an_example_can_be_printed_to_start_from(capsys, tmp_path):
    command.example()
    assert "split-brain      Two nodes" in capsys.readouterr().out
    command.example("split-brain")
    (tmp_path / "my.toml").write_text(capsys.readouterr().out)
    assert command.load(str(tmp_path / "my.toml")).events[0].text == command.load("split-brain").events[0].text


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", command.examples())
def test_every_example_plays_from_an_installed_wheel(installed, tmp_path, name):
    ran = installed_wheel.ran_elsewhere(installed, tmp_path, "-m", "dynacache", "sim", "play", name, "--output", "json")
    assert ran.returncode == 0, ran.stdout + ran.stderr
    (run,) = json.loads(ran.stdout)["runs"]
    assert run["calls"] > 0
    assert run["agreed_after_s"] is not None
