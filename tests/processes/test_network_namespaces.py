"""Five nodes with an address each, cut two from three under load on both sides, and joined again: nothing is lost.

Each node is a real process in a network namespace of its own; the cut is in the switch, so nobody is told of it, and
both sides go on writing the same keys. `DYNACACHE_TEST_CUT_SECONDS` lengthens the cut (60 for the minute that the
promise speaks of). Where namespaces are refused, the summary of the run says so.
"""

import os
import pickle
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from dynacache.cli.harness.checker import Verdict, acknowledged_keys, check_writes
from dynacache.cli.harness.journal import Journal
from dynacache.cli.harness.network_lab import Lab
from dynacache.cli.harness.workload import Counts
from tests.processes.namespace_load import key_of
from tests.processes.nodes import until
from tests.processes.partitioned import KEYS, NODES, USERS, WEST, Cluster, lab

__all__ = ["lab"]

pytestmark = [pytest.mark.processes, pytest.mark.slow]

CUT_SECONDS = float(os.environ.get("DYNACACHE_TEST_CUT_SECONDS", "15"))
CHECKED_KEYS = 200
FIGURES = (
    "siblings_created",
    "siblings_resolved",
    "late_versions_discarded",
    "hints_delivered",
    "exchange_conflicts_merged",
)


@pytest.fixture
def cluster(lab: Lab, tmp_path: Path) -> Iterator[Cluster]:
    """A cluster to be started; nothing of it outlives the test."""
    with closing(Cluster(lab, tmp_path)) as made:
        yield made


def finish(child: "subprocess.Popen[bytes]", output: Path, said: bytes = b"") -> Any:
    """Close a load's input, wait for its end, and return what it found."""
    child.communicate(said, timeout=60)
    assert child.returncode == 0
    return pickle.loads(output.read_bytes())


def verdict_of(cluster: Cluster, journals: Sequence[Journal], folder: Path) -> Verdict:
    """Read every key that has an acknowledged write from the machine in the east, and check it."""
    positions = acknowledged_keys(journals)
    reader = cluster.load("east", folder / "readings", 0, rate=0)
    readings = finish(reader, folder / "readings", pickle.dumps(positions))
    return check_writes(journals, [key_of(number) for number in range(KEYS)], readings)


def served_during(journals: Sequence[Journal], since_s: float, until_s: float) -> int:
    """Writes acknowledged within a stretch of time."""
    return sum(since_s <= ended_s < until_s for journal in journals for ended_s in journal.ended)


def told(counts: Sequence[Counts]) -> str:
    """What became of one side's requests."""
    total = Counts()
    for each in counts:
        total = total.plus(each)
    errors = ", ".join(f"{count} x {error}" for error, count in total.errors.most_common(3))
    return f"{total.requests} requests, {total.failed} failed, {total.unknown} of unknown fate {errors}"


def test_two_nodes_cut_from_three_and_joined_again(
    cluster: Cluster, tmp_path: Path, say_aloud: Callable[[str], None]
) -> None:
    cluster.start()
    until(cluster.agree, 40, "five nodes agree")
    outputs = {side: tmp_path / side for side in ("east", "west")}
    loads = {"east": cluster.load("east", outputs["east"], 0), "west": cluster.load("west", outputs["west"], USERS)}
    until(lambda: cluster.figures("writes")["writes"] > 300, 30, "load flows")

    cluster.lab.cut(WEST)
    cut_s = time.monotonic()
    until(lambda: _apart(cluster), 12, "both sides know that the other cannot be reached")
    time.sleep(max(0.0, cut_s + CUT_SECONDS - time.monotonic()))
    assert _apart(cluster)
    healed_s = time.monotonic()
    cluster.lab.heal()

    until(cluster.agree, 60, "five nodes agree again")
    agreed_s = time.monotonic()
    time.sleep(2)
    found = {side: finish(load, outputs[side]) for side, load in loads.items()}
    until(lambda: cluster.hints() == 0, 60, "hints delivered")
    sample = [key_of(number) for number in range(0, KEYS, KEYS // CHECKED_KEYS)]
    for key in sample:
        until(partial(cluster.is_settled, key), 60, f"owners of {key!r} hold the same")
    converged_s = time.monotonic()

    journals = [journal for side in ("east", "west") for journal in found[side][0]]
    verdict = verdict_of(cluster, journals, tmp_path)
    figures = cluster.figures(*FIGURES)
    late_s = cut_s + CUT_SECONDS / 2
    served = {side: served_during(found[side][0], late_s, healed_s) for side in found}
    say_aloud(
        _summary(found, served, verdict, figures, (healed_s - cut_s, agreed_s - healed_s, converged_s - healed_s))
    )
    assert [crash for side in found.values() for crash in side[2]] == []
    assert verdict.acknowledged_writes > 500
    assert (verdict.lost_acknowledged_writes, verdict.foreign_values, verdict.refused_but_applied) == (0, 0, 0), verdict
    # Both halves went on, and what they wrote apart met as conflicts that somebody counted.
    assert min(served.values()) > 50
    assert figures["siblings_created"] > 0


def _apart(cluster: Cluster) -> bool:
    """Whether each side holds no node of the other for alive."""
    west = set(WEST)
    for node in NODES:
        seen = cluster.seen(node)
        others = [state for other, state in seen.items() if (other in west) != (node in west)]
        if not others or "alive" in others:
            return False
    return True


def _summary(
    found: Mapping[str, Any], served: Mapping[str, int], verdict: Verdict, figures: Mapping[str, int], spans_s: Any
) -> str:
    cut_s, agreed_s, converged_s = spans_s
    sides = "; ".join(f"{side}: {told(found[side][1])}, {served[side]} writes late in the cut" for side in found)
    return (
        f"network cut for {cut_s:.0f} s, agreed {agreed_s:.1f} s after it, converged after {converged_s:.1f} s;"
        f" {sides}; {verdict.acknowledged_writes} acknowledged writes, {verdict.lost_acknowledged_writes} lost;"
        f" {dict(figures)}"
    )
