"""New protocol features are enabled only once every member supports them."""

from dynacache.common.features import NEWEST_VERSION
from dynacache.core.node.peers import cluster_version
from dynacache.core.node.peers.cluster_version import PeerVersions
from tests.fake_cluster import FakeCluster


def test_the_version_rises_with_the_last_upgraded_member(monkeypatch):
    old, new = NEWEST_VERSION, NEWEST_VERSION + 1
    monkeypatch.setattr(cluster_version, "PROTOCOL_VERSION_MAX", new)
    versions = PeerVersions()
    versions.announced("a", new, old)
    assert versions.common("ab") == old
    versions.announced("b", old, old)
    assert versions.common("ab") == old
    versions.announced("b", new, old)
    assert versions.common("ab") == new
    assert versions.common("abc") == new


def test_a_single_node_uses_its_own_version():
    assert FakeCluster(1).nodes["n1"].cluster.version == NEWEST_VERSION
