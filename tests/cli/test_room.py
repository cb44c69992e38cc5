"""Membership changes warn when the nodes that gain partitions have no room for them."""

import re

import pytest

from dynacache.config import Config, StorageSettings
from dynacache.namespaces.names import qualify
from dynacache.wire.messages import SET
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize(("count", "factor", "fits"), [(200, 0, True), (900, 0, False), (900, 1, False)])
def test_a_leave_says_what_the_others_leave_out(command, cores, count, factor, fits):
    config = Config(storage=StorageSettings(limit_bytes=5_000_000))
    cores.cluster = cluster = FakeCluster(3, config, copies=3 if factor else 1)
    assert command(f"namespaces set web --replication-factor {factor}").code == 0
    cluster.run(3.0)
    cluster.ask_many("n1", [[SET, qualify("web", b"%d" % each), 1, bytes(10_000), 4] for each in range(count)])
    assert sum(node.engine.store.held()[0] for node in cluster.nodes.values()) == count
    planned = command("cluster plan --leave n3")
    left = command("cluster leave n3 --wait")
    assert (left.code, "will leave out" in planned.out) == (0, not fits)
    lost = count - sum(cluster.nodes[name].engine.store.held()[0] for name in ("n1", "n2"))
    lines = [line for line in left.err.splitlines() if line.startswith("warning: ")]
    counts = [sum(map(int, re.findall(r"(\d+) on n", line))) for line in lines]
    assert counts == ([] if fits else [pytest.approx(lost, rel=0.2), lost])
    notes = [note for _, note in cluster.notes if note.event == "transfer.no_room"]
    assert sum(note.fields["entries"] for note in notes) == lost
    assert bool(lost) != fits
