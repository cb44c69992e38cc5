"""The report of all namespaces takes linear time."""

from unittest.mock import patch

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import SET
from dynacache.core.node.admin.namespaces import NamespaceAdmin
from tests.fake_cluster import FakeCluster


def test_the_namespaces_are_counted_once():
    cluster = FakeCluster(1)
    cluster.ask_many("n1", [[SET, qualify(f"n{number}", b"key"), 0, b"1"] for number in range(20)])
    with patch.object(NamespaceAdmin, "held", autospec=True, side_effect=NamespaceAdmin.held) as held:
        report = cluster.nodes["n1"].namespace_admin.report()
    assert [each["entries"] for each in report["namespaces"]] == [0] + [1] * 20
    assert held.call_count == 1
