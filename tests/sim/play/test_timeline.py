"""A timeline names the cause of each change, and the report counts the repairs."""

import re
from functools import partial
from pathlib import Path

import pytest

from sim.play.command import examples
from sim.play.timeline import timeline
from tests.sim.play import scenarios
from tests.sim.play.scenarios import CALM

GUIDE = Path(__file__).parents[3] / "docs/guides/partition-testing.md"
REPAIRS = ("hint_repairs", "read_repairs", "anti_entropy_repairs", "transfer_repairs")

played = partial(scenarios.played, records=True)


def lines(run, key="k1"):
    return [entry.what for entry in timeline(run, key)]


def repairs(run):
    return {name: count for name in REPAIRS if (count := getattr(run.totals(), name))}


@pytest.fixture(scope="module")
def calm():
    return played(CALM)


def test_a_healthy_cluster_only_writes(calm):
    assert repairs(calm) == {}
    assert {line.rpartition(" ")[2] for line in lines(calm) if line.startswith("replica:")} == {"(write)"}


def test_a_write_is_sent_stored_replicated_and_acknowledged_before_it_returns(calm):
    entries = [(each.who, each.what) for each in timeline(calm, "k1")]
    first, *others = calm.history.owners["k1"]
    client = next(call.client for call in calm.calls if (call.key, call.kind, call.value) == ("k1", "set", 1))
    begin = entries.index((f"{client} -> {first}", "set v1 at quorum"))
    end = next(index for index, (_, what) in enumerate(entries) if what.startswith("set v1 -> ok"))
    assert entries[end][0] == f"{first} -> {client}"
    assert entries[end][1].endswith(f"coordinated by {first}")
    between = entries[begin:end]
    assert between[1][0] == first
    assert re.fullmatch(r"replica: v1 \{.+\} \(write\)", between[1][1])
    assert {(f"{first} -> {other}", "replicates v1") for other in others} <= set(between)
    assert {(f"{other} -> {first}", "acknowledges") for other in others} & set(between)


def test_a_node_that_restarts_empty_is_filled_by_state_transfer():
    run = played("duration = 2\nload = { rate = 1, reads = 1 }\nfault = [{ at = 1, duration = 0.5, crash = 'n2' }]")
    counts = repairs(run)
    assert counts["transfer_repairs"] >= 200  # the keys at rest; a read may bring one of the other 20 sooner
    assert sum(counts.values()) == 220
    _, lost, filled = (line for line in lines(run, "r1") if line.startswith("replica:"))
    assert lost == "replica: lost with the node's memory"
    assert re.fullmatch(r"replica: v0 \{n\d:1\} \(state transfer from n[13]\)", filled)


def test_a_node_with_a_disk_needs_no_repair_of_what_it_had():
    fault = "fault = [{ at = 1, duration = 0.5, crash = 'n2' }]"
    run = played(f"duration = 2\nfsync = 'always'\nload = {{ rate = 1, reads = 1 }}\n{fault}")
    assert repairs(run) == {}
    assert len([line for line in lines(run, "r1") if line.startswith("replica:")]) == 1


@pytest.mark.slow
def test_a_read_repairs_a_peer_that_has_missed_writes():
    load = "read_level = 'all'\nload = { rate = 20, keys = 10, reads = 0.9 }"
    run = played(f"duration = 16\n{load}\nfault = [{{ at = 1, duration = 10, isolate = 'n3' }}]")
    causes = {line.rpartition("(")[2] for key in run.scenario.keys for line in lines(run, key)}
    assert "read repair from n1)" in causes


def test_a_read_repairs_its_empty_coordinator():
    run = played(
        "duration = 1.5\nload = { rate = 100, reads = 1 }\nfault = [{ at = 0.1, duration = 0.1, crash = 'n2' }]"
    )
    entries = [entry for key in run.scenario.keys for entry in timeline(run, key) if entry.at_s > 0]
    assert {entry.who for entry in entries if entry.what.endswith("(read repair)")} == {"n2"}
    assert [entry for entry in entries if entry.what.endswith("(write)")] == []


def test_the_hint_of_an_owner_is_shown_once_until_it_is_lost():
    faults = "fault = [{ at = 0.1, crash = 'n3' }, { at = 2, crash = ['n1', 'n2'] }]"
    run = played(f"duration = 2.5\ntimeout = 0.5\nload = {{ rate = 2, keys = 1, reads = 0 }}\n{faults}")
    hints = [each for each in timeline(run, "k1") if each.what.startswith("hint")]
    assert len(run.calls) > 5
    for node in {each.who for each in hints} or ["some node"]:
        assert [each.what for each in hints if each.who == node] == [
            "hint for n3: send this replica when n3 is back",
            "hint for n3: lost with the node's memory",
        ]
    assert "gossip: sees n3 as suspect" in lines(run)


@pytest.mark.slow
def test_the_guide_walks_through_the_example():
    """If this fails, also draw the guide's picture again: ``python -m tests.sim.report.guide_picture``."""
    section = GUIDE.read_text(encoding="utf-8").partition("## See why it happened")[2].partition("\n## ")[0]
    run = played(examples()["repair"])
    changes = [(each.who, each.what) for each in timeline(run, "k1")]
    both = "replica: v4 {n2:2, n5:1}, sibling v3 {n5:3}"
    steps = [
        ("n5", "replica: v3 {n5:3} (write)"),
        ("n3", "hint for n2: v3 {n5:3} (write)"),
        ("n2", "replica: v4 {n2:2, n5:1} (write)"),
        ("n2", f"{both} (hint from n3)"),
        ("n4", f"{both} (anti-entropy from n2)"),
        ("n5", "replica: v5 {n2:2, n5:4} (write)"),
    ]
    assert sorted(steps, key=changes.index) == steps
    clocks = re.findall(r"`(v\d \{.*?\})`", section)
    assert len(clocks) == 3
    assert [each for each in clocks if not any(each in what for _, what in steps)] == []
    assert repairs(run).keys() == {"hint_repairs", "anti_entropy_repairs"}
