"""Scenario files as people write them, and their mistakes."""

import re

import pytest

from dynacache.errors import InvalidOption
from sim.play.reading import LOAD, SETTINGS
from tests.pages import ROOT
from tests.sim.play.scenarios import read

FAULT = "[[fault]]\nat = 1\n"


@pytest.mark.parametrize(
    "spelling",
    [
        "delay = 'n1'\nextra = '200ms'\nduration = '0.5 min'",
        "kind = 'Delay'\nnode = 'N1'\nextra_s = 0.2\nDuration-S = 30",
        "delay = ['z1']\nextra = '0.2'\nduration = 30",
    ],
)
def test_spellings_of_a_fault(spelling):
    (event,) = read(f"zones = 3\n{FAULT}{spelling}").events
    assert event.text == "from 1 s to 31 s: messages to and from n1 take 200 ms longer"


@pytest.mark.parametrize("offset", ["offset = '-1m'", "offset = -60", "offset_ms = -60_000", "offset_ms = '-60s'"])
def test_a_clock_can_be_behind(offset):
    (event,) = read(f"{FAULT}clock_wrong = 'n1'\n{offset}").events
    assert event.faults[0].arguments["offset_ms"] == -60_000


def test_phases_follow_the_faults():
    faults = "{at = 5, duration = 10, loss = '5%'}, {at = 1, duration = 9, stop = 'n1'}, {at = 30, blackout = true}"
    phases = [(phase.name, phase.end_s) for phase in read(f"fault = [{faults}]").phases()]
    assert phases == [
        ("before", 1), ("during 1", 5), ("during 1+2", 10), ("during 2", 15), ("after 2", 30), ("during 3", 60),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("text", "line", "complaint"),
    [
        ("\nnodez = 3", 2, "did you mean nodes?"),
        ("nodes = 1000", 1, "from 1 to 32"),
        ("nodes = true", 1, "whole number"),
        ("duration = '2 days'", 1, "1 s to 3600 s"),
        ("read_level = 'most'", 1, "one of one, quorum, strict_quorum"),
        ("clients = ['n1']", 1, "not a node's"),
        ('clients = ["\\u001b[2J"]', 1, r"'\x1b[2J'"),
        ("keys = 3", 1, "belongs under [load]"),
        ("[load]\nrate = 1000", 2, "120,000 calls"),
        ("[zones]\neast = ['n1']", 1, "n2 is in 0 zones"),
        ("[expect]\nstale = 0", 2, "stale_reads"),
        ("[expect]\nhints = {min = 2, max = 1}", 2, "min to be at most max"),
        ("[[faults]]\nat = 1", 1, "did you mean fault?"),
        ("[[fault]]\ncrash = 'n1'", 1, "the time at which"),
        ("[[fault]]\nat = 60\ncrash = 'n1'", 2, "before the scenario ends"),
        (FAULT + "crash = 'n1'\nduration = 60", 4, "ends at 61 s"),
        (FAULT + "crash = 'n1'\n" + FAULT + "crash = 'a'", 6, "expected one of n1, n2, n3"),
        (FAULT + "crash = 'n1'\npause = 'n2'", 4, "table for each"),
        (FAULT + "partion = []", 3, "did you mean partition?"),
        (FAULT + "partition = ['n1', 'n2']", 3, "two or more sides"),
        (FAULT + "partition = [['a'], ['b']]", 3, "separates no node"),
        (FAULT + "delay = 'n1'", 1, "expected a value for extra"),
        (FAULT + "disk_full = 'n1'", 3, "set fsync"),
    ],
)
def test_a_mistake_names_its_line_and_the_choices(text, line, complaint):
    with pytest.raises(InvalidOption, match=rf"^test.toml, line {line}: .*{re.escape(complaint)}.*$"):
        read(text)


def test_the_manual_lists_every_setting_and_its_scenarios_are_valid():
    reference = (ROOT / "docs/reference/scenarios.md").read_text(encoding="utf-8")
    assert [name for name in (*SETTINGS, *LOAD) if f"| `{name}` |" not in reference] == []
    guide = (ROOT / "docs/guides/partition-testing.md").read_text(encoding="utf-8")
    for block in re.findall(r"```toml\n(.*?)```", reference + guide, re.DOTALL):
        read(block)
