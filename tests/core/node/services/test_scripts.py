"""A script that was loaded at one node is found at any."""

import hashlib

import pytest

from dynacache.common.wire.messages import ERROR, RESULT, SCRIPT
from tests.fake_cluster import FakeCluster

TEXT = b"return 1"
SHA = hashlib.sha1(TEXT).hexdigest().encode()


def ask(cluster, name, *fields):
    kind, _, result = cluster.ask(name, [SCRIPT, *fields], wait_s=2)
    assert kind == RESULT
    return result


def holders(cluster):
    return sorted(name for name, node in cluster.nodes.items() if node.scripts.find(SHA))


def test_a_load_and_a_flush_reach_every_node():
    cluster = FakeCluster(3)
    assert ask(cluster, "n2", "find", SHA) is None
    ask(cluster, "n1", "load", TEXT)
    assert holders(cluster) == ["n1", "n2", "n3"]
    ask(cluster, "n3", "flush")
    assert holders(cluster) == []


def test_a_node_that_restarted_or_joined_asks_its_peers():
    cluster = FakeCluster(3)
    ask(cluster, "n1", "load", TEXT)
    cluster.kill("n1")
    cluster.restart("n1")
    cluster.join("n4")
    cluster.run(3)
    cluster.kill("n2")
    assert holders(cluster) == ["n3"]
    assert [ask(cluster, name, "find", SHA) for name in ("n1", "n4")] == [TEXT] * 2
    assert holders(cluster) == ["n1", "n3", "n4"]


def test_an_isolated_node_answers_from_its_own_scripts():
    cluster = FakeCluster(3)
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    assert ask(cluster, "n1", "find", SHA) is None
    ask(cluster, "n1", "load", TEXT)
    assert holders(cluster) == ["n1"]


@pytest.mark.parametrize(
    "fields", [[], ["find", b"short"], ["load", "text"], ["load", bytes(600_000)], ["flush", 1], [[], None]]
)
def test_bad_requests_are_refused(fields):
    assert FakeCluster(1).ask("n1", [SCRIPT, *fields])[0] == ERROR
