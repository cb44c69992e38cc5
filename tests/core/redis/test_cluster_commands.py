"""The commands that a cluster client sends to every node, on three node cores."""

from itertools import chain

import pytest

from dynacache.common.placement.partitions import slot_of
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import COMMAND, GET, REPORTED, VALUE
from tests.core.redis.node_link import NodeLink
from tests.fake_cluster import FakeCluster
from tests.messages import set_message
from tests.server.gateway.resp.link import NIL, OK, error_of

KEYS = [b"key:%d" % number for number in range(90)]
LONG_KEYS = [b"{tag}%d" % number + b"x" * 1000 for number in range(500)]
"""They share a slot, which takes several pages."""


@pytest.fixture
def cluster():
    cluster = FakeCluster()
    options = {"slots": True, "replication_factor": 2}  # so each node lacks some partitions
    assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": "cluster", "options": options}], 3.0)[0] == REPORTED
    return cluster


@pytest.fixture
def links(cluster):
    links = [NodeLink(cluster, name) for name in cluster.nodes]
    cluster.run(1.0)
    assert sorted(chain.from_iterable(link.own(KEYS) for link in links)) == sorted(KEYS)
    return links


def test_each_node_lists_and_counts_the_keys_of_its_slots(links):
    links[0].store(KEYS)
    for link in links:
        keyspace = b"db0:keys=%d,expires=0,avg_ttl=0" % len(link.own(KEYS))
        assert {b"redis_mode:cluster", b"cluster_enabled:1", b"tcp_port:7000", keyspace} <= set(link("INFO").split())
    links[0].store(LONG_KEYS)
    for link in links:
        own = link.own(KEYS + LONG_KEYS)
        assert link.scan() == sorted(link("KEYS *")) == own
        assert link.scan("MATCH", "key:1*", "COUNT", 1000) == [key for key in own if key.startswith(b"key:1")]
        assert link("DBSIZE") == len(own)
        assert set(link.pipeline(["RANDOMKEY"] * 10)) <= set(own)


def test_any_node_lists_and_counts_the_keys_of_one_slot(links):
    neighbor = next(key for key in map(b"%d".__mod__, range(10**6)) if slot_of(key) == slot_of(b"tag") ^ 1)
    links[0].store([b"{tag}a", b"{tag}b", b"x{tag}", neighbor])
    for link in links:
        assert link("CLUSTER", "COUNTKEYSINSLOT", slot_of(b"tag")) == 3
        assert link("CLUSTER", "GETKEYSINSLOT", slot_of(b"tag"), 2) == [b"x{tag}", b"{tag}a"]
        assert link("CLUSTER", "GETKEYSINSLOT", slot_of(neighbor), 10) == [neighbor]
    assert error_of(links[0]("CLUSTER COUNTKEYSINSLOT 16384")) == "ERR Invalid slot"


def test_a_cursor_finishes_the_slots_that_it_began_with(cluster, links):
    first, second, third = links
    first.store(KEYS)
    own = first.own(KEYS)
    cursor, found = first("SCAN 0")
    assert 0 < len(found) < len(own)
    assert set(second.scan(cursor=cursor)) >= set(own) - set(found)
    third.host.node.cluster_ports.announce(None)
    cluster.run(1.0)
    assert len(first.own(KEYS)) > len(own)
    assert sorted(found + first.scan(cursor=cursor)) == own
    assert third.pipeline(["SCAN 0", "KEYS *", "DBSIZE", "RANDOMKEY"]) == [[b"0", []], [], 0, NIL]
    assert sorted(first.scan() + second.scan()) == sorted(KEYS)


def _info(link):
    return dict(line.removeprefix("cluster_").split(":") for line in link("CLUSTER INFO").decode().split())


def _listing(link, name):
    """Return the flags of a node, the state of its link, and whether it has slots."""
    for line in link("CLUSTER NODES").decode().splitlines():
        _, address, flags, _, _, _, _, state, *slots = line.split()
        if address == f"{name}:7000@7000":
            return flags, state, bool(slots)
    return None


@pytest.mark.parametrize("is_planned", [False, True])
def test_a_member_is_listed_until_it_leaves_the_ring(cluster, links, is_planned):
    first, _, third = links
    assert _listing(first, "n3") == ("master", "connected", True)
    if is_planned:
        third.host.node.cluster_ports.announce(None)
        cluster.run(0.1)
        assert _listing(third, "n3") == ("myself,master", "connected", False)
    cluster.kill("n3")
    cluster.run(1.0)
    assert _listing(first, "n3") == ("master,fail", "disconnected", False)
    assert [node[-1] for _, slots, _, (node,) in first("CLUSTER SHARDS") if not slots] == [b"fail"]
    assert _info(first).items() >= {"state": "ok", "known_nodes": "3", "size": "2"}.items()
    cluster.set_state("n3", MemberState.REMOVED, known_to=("n1", "n2"))
    cluster.run(1.0)
    assert _listing(first, "n3") is None


def test_an_epoch_rises_with_each_change_of_slots_and_after_a_restart(cluster, links):
    first, _, third = links
    epochs = [int(_info(first)["my_epoch"])]
    for address in (None, third.host.cluster_address):
        third.host.node.cluster_ports.announce(address)
        cluster.run(1.0)
        epochs.append(int(_info(first)["my_epoch"]))
    third.host.node.cluster_ports.announce(("elsewhere", 7000))
    cluster.run(1.0)
    assert int(_info(first)["current_epoch"]) > int(_info(first)["my_epoch"]) == epochs[-1]
    epochs.append(int(_info(NodeLink(cluster, "n1"))["my_epoch"]))
    assert epochs == sorted(set(epochs))


@pytest.mark.parametrize("call", ["'keys', '*'", "'scan', 0", "'get', 'elsewhere'"])
def test_no_error_advises_a_colocated_database(links, call):
    error = error_of(links[0]("EVAL", f"return redis.call({call})", 1, "key"))
    assert "hash" in error
    assert "colocated" not in error


def test_flushes_at_every_node_leave_other_namespaces_and_later_writes(cluster, links):
    cluster.ask("n1", set_message(b"other", b"1"))
    links[0].store(KEYS)
    assert [link("FLUSHALL") for link in links] == [OK] * 3
    assert [link.pipeline(["DBSIZE", "RANDOMKEY", "KEYS *"]) for link in links] == [[0, NIL, []]] * 3
    links[0].store(KEYS)
    cluster.run(5.0)
    assert sum(link("DBSIZE") for link in links) == len(KEYS)
    assert cluster.ask("n1", [GET, b"other"])[0] == VALUE


def test_subscribers_are_counted_at_one_node(links):
    names = [b"news:%d" % number for number in range(10)]
    links[0].session.client.protocol = 3  # so it can ask while it is subscribed
    links[0].pipeline(["SUBSCRIBE news", "PSUBSCRIBE n*", *(("SSUBSCRIBE", name) for name in names)])
    questions = ["PUBSUB CHANNELS", "PUBSUB NUMSUB news", "PUBSUB NUMPAT"]
    nothing = [[], [b"news", 0], 0]
    assert [link.pipeline(questions) for link in links] == [[[b"news"], [b"news", 1], 1], nothing, nothing]
    for link in links:
        own = link.own(names)
        assert sorted(link("PUBSUB SHARDCHANNELS")) == own
        assert link("PUBSUB", "SHARDNUMSUB", *names)[1::2] == [int(name in own) for name in names]
