"""Scenario files as people write them, and their mistakes."""

import re

import pytest

from dynacache.errors import InvalidOption
from sim.play.command import load
from sim.play.expectations import NAMES
from sim.play.load import Kind
from sim.play.reading import LOAD, SETTINGS
from tests.pages import ROOT
from tests.sim.play.scenarios import read

FAULT = "[[fault]]\nat = 1\n"


@pytest.mark.parametrize(
    "spelling",
    [
        "delay = 'n1'\nextra = '200ms'\nduration = '0.5 min'",
        "kind = 'Delay'\nnode = 'N1'\nextra_s = 0.2\nDuration-S = 30",
        "delay = ['n1']\nextra = '0.2'\nduration = 30",
    ],
)
def test_spellings_of_a_fault(spelling):
    (event,) = read(f"zones = 3\n{FAULT}{spelling}").events
    assert event.text == "from 1 s to 31 s: messages to and from n1 take 200 ms longer"


@pytest.mark.parametrize("offset", ["offset = '-1m'", "offset = -60", "offset_ms = -60_000", "offset_ms = '-60s'"])
def test_a_clock_can_be_behind(offset):
    (event,) = read(f"{FAULT}clock_wrong = 'n1'\n{offset}").events
    assert event.faults[0].arguments["offset_ms"] == -60_000


@pytest.mark.parametrize(
    ("fault", "effect"),
    [
        ("kill = 'z1'", "zone z1 (n1, n4) is killed"),
        ("kind = 'kill'\nnode = ['z1', 'n2']", "each of zone z1 (n1, n4), n2 is killed"),
        ("split = 'z1'", "a network partition separates n1, n4, a | n2, n3, b"),
        ("split = 'z3'", "a network partition separates n3 | n1, n2, n4, a, b"),
        ("partition = [['z1'], ['z2', 'a']]", "a network partition separates n1, n4 | n2, b, a"),
    ],
)
def test_a_zone_is_named_once_and_takes_its_clients_along(fault, effect):
    (event,) = read(f"nodes = 4\nzones = 3\nclients.a.zone = 'z1'\nclients.b.zone = 'Z2'\n{FAULT}{fault}").events
    assert event.effect == effect


@pytest.mark.parametrize(
    "text", ["reads = '75%'", "mix = { set = 1, get = 3, add = 0 }", "[load.mix]\nGet = '75 %'\nset = '25%'"]
)
def test_spellings_of_a_mix(text):
    assert list(read(f"[load]\n{text}").load.mix.items()) == [("get", 0.75), ("set", 0.25)]


def test_a_fault_that_is_over_at_once_is_in_a_phase():
    faults = "{at = 1, duration = 9, pause = 'n1'}, {at = 5, repair_now = 'n2'}"
    assert read(f"fault = [{faults}]").phases()[2].name == "during 1, after 2"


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
        ("[expect]\nlost_members = 0", 2, "the load has no add_member"),
        ("[expect]\nslowest_call = 500", 2, "0 s to 60 s"),
        ("[load]\nreads = 1\nmix = { get = 1 }", 2, "both reads and mix"),
        ("[load]\nget = 1", 2, "belongs under [load.mix]"),
        ("[load]\nmix = { get = 0 }", 2, "has no calls"),
        ("[load]\nmix = { get = '80%', set = '40%' }", 2, "adds up to 120%"),
        ("[load]\nttl = 0", 2, "10 ms to"),
        ("[load]\nkeys = 5\n[load.mix]\nget = 1\nincrements = 1", 5, "did you mean increment?"),
        ("zones = 3\nlocal_reads = 'east'", 2, 'true, false or "compare"'),
        ("zones = 3\nlocal_reads = true", 2, "needs a client in a zone"),
        ("zone_latency = '5ms'", 1, "two or more zones"),
        ("zones = 2\nlatency = '5ms'\nzone_latency = '1ms'", 3, "5 ms to 100 ms"),
        ("zones = 2\n[clients.a]\nzone = 'z1'\n[clients.b]\nzone = 'z3'", 5, "client b: got zone 'z3'"),
        ("[clients]\na = {}\nb = { level = 'one' }", 3, "write_level, read_level"),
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
        ("[load.mix]\nget = 1\ntouch = 1", 3, "no TTL to renew"),
        ("[expect]\nexpired_after_renewal = 0", 2, "the load has no touch"),
        ("[expect]\ndatabase_loads = 9", 2, "the load has no cached"),
        ("[expect]\nlost_jobs = 0", 2, "the load has no push or pop"),
        ("[load]\nhold_time = 100", 2, "1 ms to 60 s"),
        ("[load]\nrate = 100\nhold_time = 60\nmix = { lock = 1 }", 2, "query_time or hold_time"),
        (FAULT + "disk_full = 'n1'", 3, "set fsync"),
    ],
)
def test_a_mistake_names_its_line_and_the_choices(text, line, complaint):
    with pytest.raises(InvalidOption, match=rf"^test.toml, line {line}: .*{re.escape(complaint)}.*$"):
        read(text)


def test_the_scenario_in_the_manual_is_the_example():
    guide = (ROOT / "docs/guides/partition-testing.md").read_text(encoding="utf-8")
    blocks = re.findall(r"```toml\n(.*?)```", guide, re.DOTALL)
    (shown,) = [read(block) for block in blocks if "[[fault]]" in block]
    example = load("split-brain")
    assert (shown.cluster, shown.load, shown.common_levels) == (example.cluster, example.load, example.common_levels)
    assert [event.text for event in shown.events] == [event.text for event in example.events]


def test_the_manual_lists_every_setting_and_its_scenarios_are_valid():
    reference = (ROOT / "docs/reference/scenarios.md").read_text(encoding="utf-8")
    assert [name for name in (*SETTINGS, *LOAD, *Kind, *NAMES) if f"`{name}`" not in reference] == []
    guide = (ROOT / "docs/guides/partition-testing.md").read_text(encoding="utf-8")
    for block in re.findall(r"```toml\n(.*?)```", reference + guide, re.DOTALL):
        read(block)
