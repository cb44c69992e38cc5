"""With local reads, the compiled loop answers hits and misses at any owner, and relays others within its zone."""

import pytest

from tests.server.compiled.gateways import Caller, gateways

pytestmark = pytest.mark.xdist_group("compiled local reads")


@pytest.fixture(scope="module")
def nodes():
    with gateways(4, zones="aabc") as nodes:
        yield nodes


@pytest.mark.parametrize("protocol", ["http", "redis"])
@pytest.mark.parametrize("owner", ["n0", "n1"])
@pytest.mark.parametrize("prefix", ["present", "missing"])
def test_a_read_needs_no_other_zone_and_no_turn(nodes, protocol, owner, prefix):
    caller = Caller(nodes, protocol)
    key = nodes.key_where(lambda route: owner in route.readers[1:], prefix)
    if prefix == "present":
        nodes.set(key, "stored")
    for _ in range(6):  # admission control learns that its replies are small
        expected = caller.ask_python(caller.get(key))
    assert (b"stored" in expected) == (prefix == "present")
    nodes.paused = nodes.cluster.servers[2:]
    try:
        assert caller.ask(caller.get(key)) == expected
    finally:
        nodes.paused = []
    is_own_404 = (protocol, owner, prefix) == ("http", "n0", "missing")  # Python writes it, at a first owner too
    assert caller.needed_turn == is_own_404
