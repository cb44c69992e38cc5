"""A node knows before a turn which gets it will forward."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import COMMAND, ERROR, GET
from dynacache.core.coordinator.request.locality import is_elsewhere
from dynacache.core.events import HTTP_ROUTING, NATIVE_ROUTING
from tests.fake_cluster import CLIENT, FakeCluster

NAMESPACES = {"single": {"replication_factor": 1}, "careful": {"default_read_level": "quorum"}}
KEYS = [b"k%d" % number for number in range(6)] + [qualify(name, key) for name in NAMESPACES for key in (b"a", b"b")]


def five_nodes():
    cluster = FakeCluster(5)
    for name, options in NAMESPACES.items():
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": options}])[0] != ERROR
    return cluster


@pytest.mark.parametrize("policy", [NATIVE_ROUTING, HTTP_ROUTING], ids=["native", "http"])
def test_a_key_is_elsewhere_exactly_if_its_get_is_forwarded(policy):
    cluster = five_nodes()
    node = cluster.nodes["n1"]
    node.router.connected(CLIENT, policy)
    outcomes = set()
    for key in KEYS:
        before = node.counters.forwarded
        cluster.ask("n1", [GET, key])
        was_forwarded = node.counters.forwarded > before
        assert is_elsewhere(node.cluster, node.namespaces, [GET, 1, key], policy) == was_forwarded
        outcomes.add(was_forwarded)
    assert outcomes == {True, False}
    for fields in ([], [1], [1, b""], [1, b"\0"], [1, b"\0\x09x"], [1, "text"], [1, [1]], [1, None]):
        assert not is_elsewhere(node.cluster, node.namespaces, [GET, *fields])
