"""Membership changes warn when the nodes that gain partitions have no room for them."""

import re

import pytest

from dynacache.config import Config, StorageSettings
from dynacache.wire.messages import SET
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize(("count", "fits"), [(200, True), (900, False)])
def test_a_leave_says_what_the_others_leave_out(command, cores, count, fits):
    cores.cluster = cluster = FakeCluster(3, Config(storage=StorageSettings(limit_bytes=5_000_000)), copies=1)
    cluster.run(3.0)
    cluster.ask_many("n1", [[SET, b"key:%d" % each, 1, bytes(10_000), 4] for each in range(count)])
    assert sum(node.engine.held()[0] for node in cluster.nodes.values()) == count
    planned = command("cluster plan --leave n3")
    left = command("cluster leave n3 --wait")
    assert (left.code, "will leave out" in planned.out) == (0, not fits)
    lost = count - sum(cluster.nodes[name].engine.held()[0] for name in ("n1", "n2"))
    lines = [line for line in left.err.splitlines() if line.startswith("warning: ")]
    counts = [sum(map(int, re.findall(r"(\d+) on n", line))) for line in lines]
    assert counts == ([] if fits else [pytest.approx(lost, rel=0.5), lost])
    notes = [note for _, note in cluster.notes if note.event == "transfer.no_room"]
    assert sum(note.fields["entries"] for note in notes) == lost
    assert bool(lost) != fits
