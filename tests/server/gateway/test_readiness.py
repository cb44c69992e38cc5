"""The readiness options for load balancers and updates."""

from types import SimpleNamespace

import pytest

from dynacache.config import NetworkConfig
from dynacache.core.node.admin.neighbors import Neighbors
from dynacache.errors import NotReady
from dynacache.server.gateway.http.health import _readyz
from sim.cluster import SimulatedCluster
from tests.fake_cluster import FakeCluster

OF_PODS = b"/readyz?majority=true&excuse_stopped=true"


def passes(node, target):
    try:
        return _readyz(SimpleNamespace(node=node), SimpleNamespace(target=target)).status == 200
    except NotReady:
        return False


def test_only_the_plain_probe_passes_on_an_isolated_node():
    cluster = FakeCluster()
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    cluster.run(0.6)

    def status(name, target):
        return _readyz(SimpleNamespace(node=cluster.nodes[name]), SimpleNamespace(target=target)).status

    assert status("n1", b"/readyz") == status("n2", b"/readyz?majority=true") == 200
    for probe in (b"/readyz?majority=true", OF_PODS):
        with pytest.raises(NotReady, match="isolated"):
            status("n1", probe)
    for gate in (b"/readyz?complete=true", b"/readyz?recovered=true"):
        with pytest.raises(NotReady, match="under half of the ring, with no answer from n2, n3"):
            status("n1", gate)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "is_excused"), [(("stop", "stop"), True), (("stop", "crash"), False), (("crash", "crash"), False)]
)
def test_only_peers_that_have_announced_their_stop_are_excused(faults, is_excused):
    cluster = SimulatedCluster.start(seed=1, nodes=3)
    for fault, name in zip(faults, ("n2", "n3"), strict=True):
        cluster.fault(fault, node=name)
        cluster.advance(40)
    node = cluster.world.machines["n1"].node
    assert (passes(node, b"/readyz?majority=true"), passes(node, OF_PODS)) == (False, is_excused)
    cluster.close()


@pytest.mark.parametrize(
    ("state", "has_connected", "counts"), [("alive", True, True), ("alive", False, False), ("dead", True, False)]
)
def test_a_returned_peer_counts_by_its_own_connection_while_gossip_hears_it(state, has_connected, counts):
    members = SimpleNamespace(
        cluster=SimpleNamespace(node_id="n1"),
        table=SimpleNamespace(voters=("n1", "n2", "n3")),
        liveness={"n1": "alive", "n2": state, "n3": "stopped"}.get,
    )
    handover = SimpleNamespace(is_followed_by=lambda name: has_connected)
    assert Neighbors(members, handover, NetworkConfig(), workers=0).has_majority_of_running() == counts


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
