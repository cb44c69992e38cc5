"""A timeline names the cause of each change, and the report counts the repairs."""

import re
from pathlib import Path

import pytest

from sim.play.command import examples
from sim.play.timeline import Entry, _joined, timeline
from tests.sim.play.scenarios import CALM, played

GUIDE = Path(__file__).parents[3] / "docs/guides/partition-testing.md"
REPAIRS = ("hint_repairs", "read_repairs", "anti_entropy_repairs", "transfer_repairs")


def lines(run, key="k1"):
    return [entry.what for entry in timeline(run, key)]


def repairs(run):
    return {name: count for name in REPAIRS if (count := getattr(run.totals(), name))}


def test_a_healthy_cluster_only_writes():
    run = played(CALM)
    assert repairs(run) == {}
    assert {line.rpartition(" ")[2] for line in lines(run) if line.startswith("replica")} == {"(write)"}


def test_a_shared_line_keeps_the_order_of_each_node():
    changes = [Entry(1.0, "n1", "new"), Entry(1.0, "n2", "new"), Entry(1.0, "n3", "old"), Entry(1.0, "n3", "new")]
    assert [(each.who, each.what) for each in _joined(changes)] == [("n1 n2", "new"), ("n3", "old"), ("n3", "new")]


def test_a_node_that_restarts_empty_is_filled_by_state_transfer():
    run = played("duration = 2\nload = { rate = 1, reads = 1 }\nfault = [{ at = 1, duration = 0.5, crash = 'n2' }]")
    counts = repairs(run)
    assert counts["transfer_repairs"] >= 200  # the keys at rest; a read may bring one of the other 20 sooner
    assert sum(counts.values()) == 220
    _, lost, filled = (line for line in lines(run, "r1") if line.startswith("replica"))
    assert lost == "replica: lost with the node's memory"
    assert re.fullmatch(r"replica: v0 \{n\d:1\} \(state transfer from n[13]\)", filled)


def test_a_node_with_a_disk_needs_no_repair_of_what_it_had():
    fault = "fault = [{ at = 1, duration = 0.5, crash = 'n2' }]"
    run = played(f"duration = 2\nfsync = 'always'\nload = {{ rate = 1, reads = 1 }}\n{fault}")
    assert repairs(run) == {}
    assert len([line for line in lines(run, "r1") if line.startswith("replica")]) == 1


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


def test_the_hint_of_an_owner_is_shown_until_it_is_lost():
    faults = "fault = [{ at = 0.1, crash = 'n3' }, { at = 2, crash = ['n1', 'n2'] }]"
    run = played(f"duration = 2.5\ntimeout = 0.5\nload = {{ rate = 2, keys = 1, reads = 0 }}\n{faults}")
    *kept, last = (line for line in lines(run) if line.startswith("hint"))
    assert set(kept) == {"hint for n3: refers to the replica"}
    assert last == "hint for n3: lost with the node's memory"


@pytest.mark.slow
def test_the_guide_walks_through_the_example():
    """The times are left out, because any change to the protocol moves them a little."""
    shown = re.findall(r"^ +[\d.]+ s +((?:n\d )+) *(.*)$", GUIDE.read_text(encoding="utf-8"), re.MULTILINE)
    run = played(examples()["repair"])
    changes = {(node, entry.what) for entry in timeline(run, "k1") for node in entry.who.split()}
    assert len(shown) == 7
    assert {(node, what) for nodes, what in shown for node in nodes.split()} <= changes
    assert repairs(run).keys() == {"hint_repairs", "anti_entropy_repairs"}
