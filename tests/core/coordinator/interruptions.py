"""Interrupts the extension of a TTL, and reads the key after the network heals."""

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import (
    CALL,
    DELETE,
    INCREMENT,
)
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.packed import TOMBSTONE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"key"
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
ADD, MEMBERS = NUMBERS["set.add"], NUMBERS["set.members"]
OLD = {
    "value": set_message(KEY, b"old", level=Level.ALL, ttl_ms=2_500),
    "counter": [INCREMENT, KEY, 7, Level.ALL, 0, 2_500],
    "set": [CALL, KEY, ADD, [[b"\x01old"]], Level.ALL, 0, 2_500],
}


def expiry(cluster, name):
    record = cluster.record(name, KEY)
    return record and max(each.expire_ms or 1 << 62 for each in decode(record).dots.values() if each.kind != TOMBSTONE)


def isolate_once_extended(cluster, name, before):
    """Isolate a node at the moment when it alone has the longer TTL."""
    for _ in range(100):
        if expiry(cluster, name) != before:
            break
        cluster.run(0.0005)
    for other in cluster.nodes.keys() - {name}:
        cluster.cut_link(name, other)
        assert expiry(cluster, other) == before < expiry(cluster, name)


def interrupted(kind, extension):
    """Return a cluster and its owners, the first isolated with an extension of a key that expired on the others."""
    cluster = FakeCluster(3)
    owners = cluster.owners(KEY)
    if kind == "unread set":  # created without a quorum read
        cluster.ask(owners[0], [DELETE, KEY, Level.ALL])
        cluster.ask(owners[0], [*OLD["set"][:4], Level.QUORUM, 0, 2_500])
    else:
        cluster.ask(owners[0], list(OLD[kind]))
    before = expiry(cluster, owners[0])
    cluster.ask(owners[0], list(extension), 0.0)
    isolate_once_extended(cluster, owners[0], before)
    cluster.run(4.0)
    return cluster, owners


def after_healing(cluster, request):
    """Return what each node answers at once, and again after repair."""
    cluster.heal()
    cluster.run(0.01)
    replies = [cluster.ask(name, list(request), 0.02) for name in cluster.nodes]
    cluster.run(25.0)
    assert all(packed.same(cluster.record("n1", KEY), cluster.record(name, KEY)) for name in cluster.nodes)
    return replies + [cluster.ask(name, list(request)) for name in cluster.nodes]
