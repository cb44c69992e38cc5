"""Sets the layout of namespace 1 in a fake cluster, and writes and reads some keys there."""

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import COMMAND, DONE, GET, MISS, REPORTED, VALUE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
KEYS = [qualify("1", key) for key in (b"{a}x", b"{b}x", *(b"key %d" % number for number in range(20)))]


def started(count=4, **options):
    cluster = FakeCluster(count)
    cluster.run(3.0)
    if options:
        assert configure(cluster, **options)[0] == REPORTED
    return cluster


def configure(cluster, name="1", **options):
    return cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": options}], 1.5)


def write(cluster, keys=KEYS, node="n2"):
    replies = cluster.ask_many(node, [set_message(key, key, level=Level.QUORUM) for key in keys], 0.5)
    assert {reply[0] for reply in replies} == {DONE}


def found(cluster, node="n3"):
    replies = cluster.ask_many(node, [[GET, key, Level.QUORUM] for key in KEYS], 0.5)
    assert {reply[0] for reply in replies} <= {VALUE, MISS}
    return [reply.payload for reply in replies if reply[0] == VALUE]


def entries(cluster):
    """Return the sorted numbers of the namespace's entries on the nodes."""
    reports = (node.engine.store.census.tenants.values() for node in cluster.nodes.values())
    return sorted(sum(tenant.entries for tenant in tenants) for tenants in reports)
