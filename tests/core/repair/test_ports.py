"""The node's adapter implements the port that the repair cores use."""

from dynacache.core.repair.ports import RepairPort
from tests.fake_cluster import FakeCluster


def test_the_node_adapter_implements_the_repair_port() -> None:
    port: RepairPort = FakeCluster(3).nodes["n1"].repair_port
    assert port.node_id == "n1"
    assert port.hybrid >> 16 == port.now_ms
    assert port.placement.digest
    assert port.is_up("n2")
    assert not port.is_up("n9")
