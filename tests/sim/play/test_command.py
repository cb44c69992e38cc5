"""`sim play` and `sim example`: reports, JSON, exit codes, and the examples of an installed wheel."""

import json
import re
from contextlib import nullcontext
from itertools import dropwhile, takewhile
from pathlib import Path

import pytest

from sim.cli import main
from sim.play import command
from sim.report.causes import UNKNOWN
from tests import installed_wheel
from tests.cli.pseudo_terminal import in_terminal
from tests.sim.play.scenarios import CALM, MIXED, PATTERNS, SPLIT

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


@pytest.fixture
def play_in_terminal(monkeypatch):
    """Returns the lines of a report in a terminal of 80 columns, after checking that they fit."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(command, "_progress", lambda _: nullcontext(lambda _: None))  # the bar erases itself

    def run(file, **flags):
        lines = in_terminal(lambda: command.play(file, **flags)).splitlines()
        assert [line for line in lines if len(line) > 80] == []
        return lines

    return run


def phase_rows(lines):
    """Return the words of each row of the first table, which must end with two whole latencies."""
    rows = list(takewhile(bool, dropwhile(lambda line: not line.startswith("─"), lines)))[1:]
    assert rows
    assert [row for row in rows if not re.fullmatch(r"\S.*(  +[\d.]+ m?s){2}", row)] == []
    return [row.split() for row in rows]


def test_a_terminal_shows_each_row_of_figures_on_one_line(play, play_in_terminal):
    _, piped, _ = play(PATTERNS + "fault = [{at = 1, duration = 0.5, crash = 'n2'}]", "--timeline", "f1")
    heading, *rows = piped.split("\n\n")[1].splitlines()
    assert len(heading) > 80
    assert phase_rows(play_in_terminal("my.toml", timeline="f1")) == [row.split() for row in rows]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", [name for name in command.examples() if command.load(name).events])
def test_every_example_with_a_fault_fits_a_terminal(play_in_terminal, name):
    assert {row[0] for row in phase_rows(play_in_terminal(name))} >= {"before", "after"}


@pytest.mark.slow
def test_three_zones_shows_what_local_reads_gain_in_80_columns(play):
    code, text, _ = play(command.examples()["three-zones"])
    assert code == 0
    assert max(map(len, text.splitlines())) <= 80
    assert re.search(r"^Local reads +off +on$", text, re.MULTILINE)
    assert re.search(r"^Median latency of gets +1 ms +0.1 ms$", text, re.MULTILINE)


@pytest.mark.parametrize(("setting", "columns"), [("false", [False]), ("true", [True]), ("'Compare'", [False, True])])
def test_a_client_reads_in_its_zone_only_with_local_reads(play, monkeypatch, setting, columns):
    monkeypatch.setenv("DYNACACHE_ZONE", "z2")  # it is not the zone of a simulated client
    zones = "zones = 3\nzone_latency = '10ms'\nclients = { a = { zone = 'z1' }, b = {} }\n"
    code, text, _ = play(f"duration = 1\nload.reads = 1\n{zones}local_reads = {setting}", "--output", "json")
    result = json.loads(text)
    played = result.get("comparison", [result])
    assert (code, [each["local_reads"] for each in played]) == (0, columns)
    for each in played:
        a, b = each["runs"][0]["phases"]
        assert (a["latency_max_s"] < 0.01) == each["local_reads"]
        assert b["latency_max_s"] < 0.01


def test_the_report_has_a_row_for_each_client_and_phase(play):
    code, text, _ = play(SPLIT + "[expect]\nstale_reads = 0\nhints = { min = 1 }", "--timeline", "k1")
    rows = re.findall(r"^(\w+) +\d+-\d+ s +(\w)", text, re.MULTILINE)
    assert rows == [(phase, client) for phase in ("before", "during", "after") for client in "ab"]
    assert "separates n1, n2, a | n3, n4, b" in text
    assert "Expected stale_reads + misses at most 0: NOT MET" in text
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


@pytest.mark.parametrize(("expect", "expected"), [("lost_writes = 0", 1), ("failed_calls = { min = 1 }", 0)])
def test_a_run_without_any_success_fails_unless_that_is_expected(play, expect, expected):
    code, text, _ = play(f"duration = 1\nlatency = '80ms'\ntimeout = '100ms'\nload.rate = 2\n[expect]\n{expect}")
    assert (code, "no call succeeded" in text) == (expected, bool(expected))
    assert "No get and no set succeeded" in text


@pytest.mark.parametrize(
    ("bounds", "unmet"), [("stale_reads = 0", "stale_reads"), ("stale_reads = 0\nmisses = 0", "misses")]
)
def test_misses_are_stale_reads_only_for_a_file_that_does_not_bound_them(play, bounds, unmet):
    lost = "duration = 5\nload = { reads = 1, rate = 2 }\nfault = [{at = 0.5, duration = 0.1, kill = 'n1, n2, n3'}]"
    result = json.loads(play(f"{lost}\n[expect]\n{bounds}", "--output", "json")[1])
    assert result["misses"] > result["stale_reads"] == 0
    assert result["unmet_expectations"] == {unmet: [1]}


def test_the_last_line_names_a_loss_that_the_file_does_not_bound(play):
    lost = "nodes = 1\nduration = 1\nload = { reads = 1, rate = 4 }\nfault = [{at = 0.5, duration = 0.1, kill = 'n1'}]"
    code, text, _ = play(lost, "--timeline", "k1")
    assert code == 0
    assert re.fullmatch(r"WARNING: 220 lost writes, .* add lost_writes = 0 under \[expect\]\.", text.splitlines()[-1])
    code, text, _ = play(f"{lost}\nexpect.lost_writes = 0")
    assert (code, "WARNING" in text) == (1, False)


def test_a_stop_that_waits_for_another_owner_gets_a_warning(play):
    faults = "fault = [{at = 0.5, duration = 1, crash = 'n1'}, {at = 1, duration = 1, stop = 'n2'}]"
    code, text, _ = play(CALM + faults)
    assert code == 0
    assert text.splitlines()[-1].startswith("WARNING: n2 put off its stop at 1 s to keep its data available for n1,")


def test_a_memory_limit_below_an_empty_store_gets_a_warning(play):
    faults = (
        f"[[fault]]\nat = {at}\nduration = 0.5\nmemory = 'n1'\nlimit = '{limit}'\n"
        for at, limit in enumerate(("8MiB", "8KiB"))
    )
    warnings = json.loads(play(f"nodes = 1\n{CALM}{''.join(faults)}", "--output", "json")[1])["warnings"]
    assert [each.partition(":")[0] for each in warnings if "empty store" in each] == ["my.toml, line 9"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("duration", "fault", "line"),
    [
        (2, "join = 'j1'", r"join of j1 at 1 s finished at [\d.]+ s, only after the load and all faults had ended"),
        (30, "leave = 'n4'", r"leave of n4 at 1 s finished at [\d.]+ s"),
        (50, "remove = 'n4'", r"removal of n4 at 1 s finished at [\d.]+ s"),
        (2, "remove = 'n4'", "removal of n4 at 1 s DID NOT FINISH"),
    ],
)
def test_the_report_says_whether_a_ring_change_finished(play, duration, fault, line):
    _, text, _ = play(f"nodes = 4\njoiners = 1\nduration = {duration}\nload.rate = 1\n[[fault]]\nat = 1\n{fault}")
    assert re.fullmatch(f"The {line}", text.splitlines()[-1])


def test_the_report_has_each_kind_of_call_and_can_bound_the_slowest(play):
    code, text, _ = play(MIXED + "[expect]\nslowest_call = '1ms'\nfailed_adds = 0", "--timeline", "c1")
    assert re.search(r"^invalidate_tag +[1-9]\d* +0 ", text, re.MULTILINE)
    assert re.search(r"^Lost members +0 ", text, re.MULTILINE)
    assert "Expected slowest_call at most 1 ms: NOT MET" in text
    assert "Expected failed_adds at most 0: met" in text
    assert "with 0 lost increments" in text
    assert code == 1


def test_only_a_load_with_cached_calls_locks_or_jobs_reports_their_counts(play):
    words = ("database_loads", "Database loads", "Loads", "lock", "job", "pop", "push", "cached")
    plain = play(CALM)[1] + play(CALM, "--output", "json")[1]
    assert [word for word in words if word in plain] == []
    bounded = PATTERNS + "[expect]\ndatabase_loads = 1\nlocks_with_two_holders = 0"
    code, text, _ = play(bounded, "--timeline", "f1")
    result = json.loads(play(bounded, "--output", "json")[1])
    assert code == 1
    assert result["unmet_expectations"] == {"database_loads": [1]}
    assert result["runs"][0]["kinds"]["cached"]["database_loads"] == result["database_loads"] > 1
    assert re.search(rf"^Database loads +{result['database_loads']} ", text, re.MULTILINE)
    assert re.search(r"^Jobs taken twice +0 ", text, re.MULTILINE)
    assert re.search(r"cached -> v1 in .* \(loaded\)", text)


@pytest.mark.slow
def test_the_plot_shows_overlapping_faults_and_the_levels_of_each_client(play):
    faults = "fault = [{at = 1, duration = 1, pause = 'n1'}, {at = 1, duration = 1, loss = '1%'}]"
    _, text, _ = play(
        f"clients.a.read_level = 'all'\nclients.b = {{}}\n{faults}\n{CALM}", "--compare", "--plot", "my.svg"
    )
    assert re.search(r"Read level +one +quorum +strict_quorum +per client\n", text)
    picture = Path("my.svg").read_text(encoding="utf-8")
    assert [label for label in ("1: pause", "2: loss", "n1 is paused", "1% of all") if label not in picture] == []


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
        (CALM, "--timeline cart", "such as k1, k2, k3"),
        (CALM, "--seeds 0", "1 to 1,000"),
        (CALM, "--seeds 2 --plot my.png", "one run"),
        (CALM, "--seeds 2 --report my.html", "one run"),
        (CALM, "--report my.toml", ".html"),
        (CALM, "--report nowhere/my.html", "does not exist"),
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
    flags = ("--output", "json", "--report", "run.html")
    ran = installed_wheel.ran_elsewhere(installed, tmp_path, "-m", "dynacache", "sim", "play", name, *flags)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    page = (tmp_path / "run.html").read_text(encoding="utf-8")
    assert len(page.encode()) < 2_000_000
    assert UNKNOWN not in page
    (run,) = json.loads(ran.stdout)["runs"]
    assert {kind for kind, seen in run["kinds"].items() if seen["calls"]} == set(command.load(name).load.mix)
    assert run["agreed_after_s"] is not None


@pytest.mark.slow
def test_the_shopping_cart_explains_a_conflict_and_then_its_merge(play, capsys):
    command.example("shopping-cart")
    code, text, _ = play(capsys.readouterr().out, "--timeline", "cart1")
    conflict, *_, merge = re.findall(r"WHY +(.*)", text)
    assert re.match(r"n\d coordinated v\d+ .* without having v\d+", conflict)
    assert re.match(r"\w+ read the siblings v\d+ \(articles .*\) and v\d+ \(articles", merge)
    assert code == 0
