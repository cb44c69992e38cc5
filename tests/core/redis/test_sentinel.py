"""Which node a sentinel names, on three node cores."""

from collections import Counter

import pytest

from dynacache.core.redis.sentinel import HOSTS_LIMIT, Assignments, Candidate
from tests.core.redis.node_link import NodeLink
from tests.fake_cluster import FakeCluster
from tests.server.gateway.resp.link import error_of

ASK = "SENTINEL GET-MASTER-ADDR-BY-NAME any"


def candidates(*names, near=()):
    return {name: Candidate((name, 6379), is_near=name in near, is_own=False) for name in names}


def test_hosts_are_spread_and_keep_their_node_while_it_is_healthy():
    assignments = Assignments()

    def choices(nodes, port):
        return [assignments.choose(f"10.0.0.{number}:{port}", nodes) for number in range(240)]

    first = choices(candidates("a", "b", "c"), 1)
    assert min(Counter(first)[name] for name in "abc") > 55
    without_a = choices(candidates("b", "c"), 2)
    assert all(before in ("a", after) for before, after in zip(first, without_a, strict=True))
    assert choices(candidates("a", "b", "c"), 3) == without_a


def test_the_own_zone_is_preferred_and_few_hosts_are_remembered():
    assignments = Assignments()
    nodes = candidates("a", "b", "c", near="bc")
    assert {assignments.choose(f"{number}:1", nodes) for number in range(HOSTS_LIMIT + 1)} == {"b", "c"}
    assert (assignments.has_asked("0:2"), assignments.has_asked("1:2")) == (False, True)


@pytest.fixture
def cluster():
    return FakeCluster()


@pytest.fixture
def links(cluster):
    links = {name: NodeLink(cluster, name) for name in cluster.nodes}
    for name, link in links.items():
        link.session.client.is_cluster = False
        link.host.standalone_address = (name, 6379)
    announce(cluster, links)
    return links


def announce(cluster, links):
    for link in links.values():
        link.host.node.redis_ports.announce(link.host.offered_address())
    cluster.run(1.0)


def test_all_sentinels_agree_and_pass_over_a_node_that_leaves(cluster, links):
    ((first, port),) = {tuple(link(ASK)) for link in links.values()}
    assert port == b"6379"
    ((*words,),) = links["n1"]("SENTINEL MASTERS")
    master = dict(zip(words[::2], words[1::2], strict=True))
    assert (master[b"name"], master[b"ip"], master[b"num-other-sentinels"]) == (b"mymaster", first, b"2")
    assert sorted(row[3] for row in links["n1"]("SENTINEL SENTINELS any")) == [b"n2", b"n3"]
    assert links["n1"]("SENTINEL REPLICAS any") == []
    assert links["n1"]("SENTINEL CKQUORUM any")[1].startswith("OK 3 usable Sentinels")
    links[first.decode()].host.is_leaving = True
    announce(cluster, links)
    ((second, _),) = {tuple(link(ASK)) for link in links.values()}
    assert second != first


def test_an_isolated_node_names_nobody(cluster, links):
    host = links["n1"].host
    for name in ("n2", "n3"):
        links[name].host.is_leaving = True
    announce(cluster, links)
    assert links["n1"](ASK) == [b"n1", b"6379"]
    host.node.cluster.links.is_isolated = True
    for command in (ASK, "HELLO 2"):
        assert error_of(links["n1"](command)).startswith("LOADING this node cannot reach a majority")
    links["n1"].session.client.address = "another host:1"
    assert b"standalone" in links["n1"]("HELLO 2")


def test_a_node_that_is_cut_off_is_named_by_nobody_until_it_returns(cluster, links):
    def named(name):
        """Ask from many new hosts, so that every candidate is chosen."""
        replies = set()
        for number in range(30):
            links[name].session.client.address = f"{cluster.now_s} {number}:1"
            reply = links[name](ASK)
            replies.add(None if error_of(reply) else reply[0].decode())
        return replies

    def settle():
        for _ in range(12):
            announce(cluster, links)

    failing, others = "n1", {"n2", "n3"}
    for other in sorted(others):
        cluster.block(failing, other)
        cluster.block(other, failing)
    settle()
    assert {name: named(name) for name in links} == {failing: {None}, **dict.fromkeys(others, others)}
    cluster.heal()
    settle()
    assert all(named(name) == set(links) for name in links)


def test_refusals_say_what_to_do(links):
    link = links["n1"]
    assert "cluster drain" in error_of(link("SENTINEL FAILOVER mymaster"))
    link.session.client.is_authenticated = False
    for command in (ASK, "HELLO 3"):
        assert "Sentinels need the password too" in error_of(link(command))
