"""Scans, samples and intersections beside a node of the previous release, and after it has been upgraded."""

import contextlib
from itertools import cycle

import pytest

import dynacache
from tests.acceptance.cluster import Cluster
from tests.core.redis.members import members
from tests.processes.nodes import PATIENT_NODE, free_ports, nodes_in, until
from tests.server.gateway.resp.link import Link

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.timeout(600)]

NAMES = members(2_100)
KEYS = [f"set:{number}" for number in range(8)]
"""Enough for every node to be the first owner of one."""


def scan_pages(links, key, *options):
    pages = []
    cursor = 0
    for link in cycle(links):
        cursor, page = link("SSCAN", key, cursor, "COUNT", 500, *options)
        pages.append(page)
        if cursor == b"0":
            return pages


def check(cache, links):
    for key in KEYS:
        for options in ((), ("MATCH", "*?")):
            assert {name for page in scan_pages(links, key, *options) for name in page} == set(NAMES)
        assert {name.encode() for name in cache.set_of(key).scan()} == set(NAMES)
        assert cache.set_of("few").intersection(key) == {"1"}
        for link in links:
            assert len(link("SRANDMEMBER", key, -5)) == 5
            assert link("SINTERCARD", 2, key, KEYS[0], "LIMIT", 5) == 5
    for link in links:
        assert link("ZLEXCOUNT sorted - +") == 2
        assert link("ZRANDMEMBER sorted") in (b"a", b"b")
        assert link("LPOS list a RANK -1") == 2
        assert link("HSTRLEN hash field") == 5
        assert link("HRANDFIELD hash") == b"field"
    assert list(cache.hash("hash").scan()) == [("field", b"value")]
    assert sorted(cache.sorted_set("sorted").scan()) == [("a", 0), ("b", 0)]


def test_they_work_throughout_an_upgrade_and_have_pages_after_it(released, tmp_path):
    resp_ports = free_ports(3)
    with nodes_in(tmp_path) as nodes, contextlib.ExitStack() as stack:
        cluster = Cluster(nodes, persistent=False)
        cluster.options = [["--resp-port", str(port), *PATIENT_NODE] for port in resp_ports]
        cluster.start(0, 1, 2, source=released)
        for node in (0, 1):
            cluster.stop(node)
            cluster.start(node)
        links = [stack.enter_context(Link(port)) for port in resp_ports]
        cache = stack.enter_context(dynacache.Client(cluster.addresses, read_level="quorum", timeout=30))
        links[0].pipeline([["SADD", key, *NAMES] for key in KEYS])
        links[0].pipeline(["SADD few 1 x", "ZADD sorted 0 a 0 b", "RPUSH list a b a", "HSET hash field value"])
        until(lambda: all(link("SCARD", key) == len(NAMES) for link in links for key in KEYS), 30, "all have the sets")
        check(cache, links)
        cluster.stop(2)
        cluster.start(2)
        links[2] = stack.enter_context(Link(resp_ports[2]))
        until(lambda: all(len(scan_pages([link], KEYS[0])) > 1 for link in links), 60, "the cluster has pages")
        check(cache, links)
