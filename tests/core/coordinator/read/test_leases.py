"""Leases on whole nodes, message by message."""

import pytest

from dynacache.common.wire.leases import CLAIM_FALLBACK, FAILED, PAUSE
from dynacache.common.wire.messages import BATCH, DELETE, ERROR, FLAG_METADATA, GET, LEASE, MISS, SET, VALUE
from dynacache.common.wire.metadata import META_FILL_TOKEN, META_LEASE
from dynacache.core.coordinator.read import leases
from dynacache.errors import InvalidRequest
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message


def read(holder, key=b"k", level=1):
    return [GET, key, level, 0, FLAG_METADATA, None, None, None, [holder, 1000, 0]]


def is_granted(cluster, node, holder, key=b"k"):
    return cluster.ask(node, read(holder, key), 0.05)[-1].get(META_LEASE)


@pytest.fixture
def cluster():
    return FakeCluster(4)


def test_one_holder_through_any_node(cluster):
    assert [is_granted(cluster, node, node.encode()) for node in cluster.nodes] == [True, False, False, False]
    assert is_granted(cluster, "n2", b"n1")
    assert not cluster.ask("n3", [LEASE, b"k", [b"n3", 0, 0]], 0.05).applied
    assert not is_granted(cluster, "n3", b"n3")
    assert cluster.ask("n3", [LEASE, b"k", [b"n1", 0, 0]], 0.05).applied
    assert is_granted(cluster, "n3", b"n3")
    cluster.run(1.0)
    assert is_granted(cluster, "n4", b"n4")


def test_a_read_that_began_before_the_release_gets_no_lease(cluster):
    """It may have missed the holder's fill."""
    assert is_granted(cluster, "n1", b"first")
    (owner,) = [name for name, node in cluster.nodes.items() if node.updater.leases.held]
    cluster.ask(owner, read(b"second", level=2), 0.0)
    cluster._turn(owner, [(CLIENT + 1, [[LEASE, 1, b"k", [b"first", 0, 0]]])], [])
    cluster.run(0.05)
    assert [(reply[0], reply[-1][META_LEASE]) for reply in cluster.replies[cluster.next_rid - 1]] == [(MISS, False)]
    assert is_granted(cluster, owner, b"third")


def test_an_earlier_attempt_that_finds_a_value_does_not_release_the_lease_of_its_retry(cluster):
    cluster.ask("n1", set_message(b"k", b"value", level=4))
    owner, *others = cluster.owners(b"k")
    cluster.paused = set(others)
    cluster.ask(owner, read(b"a", level=2), 0.0)
    cluster._turn(owner, [(CLIENT + 1, [[GET, 1, *read(b"a")[1:-1], [b"a", 1000, 1]]])], [])
    cluster.paused = set()
    cluster.run(0.05)
    assert cluster.ask(owner, [*read(b"b")[:-1], [b"b", 1000, 1]], 0.05)[-1][META_LEASE] is False


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_fill_releases_the_lease_through_any_node(cluster, is_overtaken):
    for node in cluster.nodes:
        key = node.encode()
        token = cluster.ask("n1", read(b"a", key), 0.05)[-1][META_FILL_TOKEN]
        if is_overtaken:
            cluster.ask("n2", [DELETE, key], 0.05)
        fill = set_message(key, b"value", level=1, fill=token, lease=[b"a", 1000, 0])
        assert cluster.ask(node, fill, 0.05).applied is not is_overtaken
        assert not any(each.updater.leases.held for each in cluster.nodes.values())


def test_a_hit_holds_no_lease(cluster):
    assert cluster.ask("n1", read(b"a"), 0.05)[0] == MISS
    cluster.ask_many("n1", [set_message(b"k", b"value", level=4), [LEASE, b"k", [b"a", 0, 0]]])
    assert {cluster.ask(node, read(b"b"), 0.05)[0] for node in cluster.nodes} == {VALUE}
    assert not any(node.updater.leases.held for node in cluster.nodes.values())


def test_a_full_table_drops_the_oldest_lease(monkeypatch):
    monkeypatch.setattr(leases, "LEASES_LIMIT", 2)
    cluster = FakeCluster(1, copies=1)
    assert all(is_granted(cluster, "n1", b"a", key) for key in (b"1", b"2", b"3"))
    assert [is_granted(cluster, "n1", b"b", key) for key in (b"3", b"2", b"1")] == [False, False, True]


@pytest.mark.parametrize(
    "message",
    [
        [LEASE, b"k"],
        [LEASE, b"k", [b"", 1000, 0]],
        [LEASE, b"k", [b"a", 10**9, 0]],
        [LEASE, b"k", [b"a", 1000, "all"]],
        [BATCH, [[LEASE, b"k", [b"a", 1000, 0]]]],
    ],
)
def test_bad_requests(message):
    reply = FakeCluster(1, copies=1).ask("n1", message)
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)


def test_a_failure_is_forgotten_with_its_value_and_beyond_the_limit(monkeypatch):
    monkeypatch.setattr(leases, "LEASES_LIMIT", 2)
    cluster = FakeCluster(1)
    keys = [b"oldest", b"replaced", b"kept"]
    for key in keys:
        cluster.ask("n1", [SET, key, 1, b"old"], 0.01)
        cluster.ask("n1", [LEASE, key, [b"a", 60_000, 0], 1, 0, PAUSE | FAILED], 0.01)
    cluster.ask("n1", [SET, b"replaced", 1, b"new"], 0.01)
    replies = [cluster.ask("n1", [*read(b"b", key)[:-1], [b"b", 1000, CLAIM_FALLBACK]], 0.01)[-1] for key in keys]
    assert [(each["l"], "x" in each) for each in replies] == [(True, False), (True, False), (False, True)]
