"""The readiness options for load balancers and updates."""

from types import SimpleNamespace

import pytest

from dynacache.errors import NotReady
from dynacache.gateway.http.health import _readyz
from tests.fake_cluster import FakeCluster


def test_only_the_plain_probe_passes_on_an_isolated_node():
    cluster = FakeCluster()
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    cluster.run(0.6)

    def status(name, target):
        return _readyz(SimpleNamespace(node=cluster.nodes[name]), SimpleNamespace(target=target)).status

    assert status("n1", b"/readyz") == status("n2", b"/readyz?majority=true") == 200
    with pytest.raises(NotReady, match="isolated"):
        status("n1", b"/readyz?majority=true")
    for gate in (b"/readyz?complete=true", b"/readyz?recovered=true"):
        with pytest.raises(NotReady, match="under half of the ring, with no answer from n2, n3"):
            status("n1", gate)


def test_a_node_that_has_just_started_counts_only_the_peers_that_have_answered():
    cluster = FakeCluster()
    cluster.kill("n1")
    cluster.kill("n3")
    cluster.cut_link("n1", "n2")
    cluster.restart("n1")
    status = cluster.nodes["n1"].reports.status
    assert status()["unreached_majority"] == ["n2", "n3"]
    assert [row["state"] for row in status()["members"]] == ["alive", "suspect", "suspect"]
    cluster.heal()
    cluster.run(15.0)
    assert "unreached_majority" not in status()
    assert [row["state"] for row in status()["members"]] == ["alive", "alive", "dead"]
