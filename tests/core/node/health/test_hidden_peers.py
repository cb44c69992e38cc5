"""A broken link between two live nodes gives no wrong answer, and a dead node causes no quorum reads."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, INCREMENT, MISS, READ, SET
from dynacache.core.node.health import peer_watch
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

WINDOW_S = 5


def break_link(cluster, fault, one, other):
    if fault == "closed":
        cluster.cut_link(one, other)
    if fault in ("both", "out"):
        cluster.block(one, other)
    if fault in ("both", "in"):
        cluster.block(other, one)


def value(cluster, name, key=b"k"):
    reply = cluster.ask(name, [GET, key, Level.ONE], 0.02)
    assert reply[0] != ERROR, reply
    return None if reply[0] == MISS else reply.payload


def sums(cluster, names, key=b"k"):
    return [cluster.ask(name, [INCREMENT, key, 1], 0.02).value for name in names]


def hidden(cluster):
    return {name: peers for name, node in cluster.nodes.items() if (peers := node.links.hidden_peers())}


def lagging(cluster):
    return [name for name, node in cluster.nodes.items() if node.cluster.is_lagging]


@pytest.mark.parametrize("fault", ["closed", "both", "out", "in"])
@pytest.mark.parametrize("ends", [(0, 1), (0, 2), (1, 2)])
def test_both_ends_of_a_link_that_broke_while_idle_read_each_others_writes(fault, ends):
    cluster = FakeCluster()
    one, other = (cluster.owners(b"k")[at] for at in ends)
    cluster.ask(one, [SET, b"k", 1, b"old"], 1)
    break_link(cluster, fault, one, other)
    cluster.run(WINDOW_S)
    assert hidden(cluster) == {one: [other], other: [one]}
    for writer, reader in [(one, other), (other, one)]:
        assert cluster.ask(writer, [SET, b"k", 1, writer.encode()], 0.02)[0] == DONE
        assert value(cluster, reader) == writer.encode()
    cluster.heal()
    cluster.run(8)
    assert (hidden(cluster), lagging(cluster)) == ({}, [])


@pytest.mark.parametrize("fault", ["closed", "both", "out"])
def test_one_node_decides_while_the_link_to_the_first_owner_is_broken(fault):
    cluster = FakeCluster()
    first, second, _ = cluster.owners(b"k")
    break_link(cluster, fault, first, second)
    cluster.run(WINDOW_S)
    for name in (first, second) * 3:
        cluster.ask(name, [INCREMENT, b"k", 1], 0)
    cluster.run(0.1)
    assert sorted(replies[0].value for replies in list(cluster.replies.values())[-6:]) == [1, 2, 3, 4, 5, 6]
    cluster.heal()
    assert sums(cluster, [second, first] * 2) == [7, 8, 9, 10]


def test_an_increment_stays_although_its_coordinator_missed_a_delete():
    cluster = FakeCluster()
    first, second, third = cluster.owners(b"k")
    sums(cluster, [first] * 3)
    break_link(cluster, "both", first, second)
    cluster.run(WINDOW_S)
    cluster.ask(second, [DELETE, b"k"], 1)
    assert sums(cluster, [first, third]) == [1, 2]


def test_a_substitute_reads_what_only_the_other_owners_have():
    cluster = FakeCluster()
    first, second, _ = cluster.owners(b"k")
    sums(cluster, [first])
    cluster.block(first, second)
    assert sums(cluster, [first]) == [2]
    cluster.kill(first)
    assert sums(cluster, [second]) == [3]


@pytest.mark.parametrize("many_peers", [16, 4])
def test_a_cut_between_two_machines_leaves_each_key_one_coordinator(monkeypatch, many_peers):
    monkeypatch.setattr(peer_watch, "_MANY_PEERS", many_peers)
    cluster = FakeCluster(size=6, machines="aabbcc")
    for one in ("n1", "n2"):
        for other in ("n3", "n4"):
            break_link(cluster, "both", one, other)
    cluster.run(WINDOW_S)
    assert hidden(cluster) == {"n1": ["n3", "n4"], "n2": ["n3", "n4"], "n3": ["n1", "n2"], "n4": ["n1", "n2"]}
    for key in (b"%d" % number for number in range(12)):
        for name in cluster.nodes:
            cluster.ask(name, [INCREMENT, key, 1], 0)
        cluster.run(0.05)
        assert sorted(replies[0].value for replies in list(cluster.replies.values())[-6:]) == [1, 2, 3, 4, 5, 6]


def test_a_hidden_owner_gets_no_fallback_node_that_would_keep_two_quorums_apart():
    cluster = FakeCluster(size=5)
    first, second, third = cluster.owners(b"k")
    break_link(cluster, "both", first, second)
    cluster.run(WINDOW_S)
    cluster.block(first, third)
    assert cluster.ask(first, [SET, b"k", 1, b"new"], 0.05) is None, "the only owner that both reach lacks it"


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_peer_that_nobody_reaches_is_never_hidden(fault):
    cluster = FakeCluster()
    first, second, _ = cluster.owners(b"k")
    cluster.ask(first, [SET, b"k", 1, b"value"], 3)
    if fault == "kill":
        cluster.kill(first)
    else:
        cluster.paused.add(first)
    for _ in range(100):
        cluster.run(0.1)
        assert value(cluster, second) == b"value"
        assert not cluster.nodes[second].cluster.is_lagging
    cluster.seen.clear()  # it has read a quorum until it was compared with the third owner
    assert value(cluster, second) == b"value"
    assert not [message for *_, message in cluster.seen if message[0] == READ]


def test_lag_ends_when_a_hidden_peer_dies():
    cluster = FakeCluster()
    break_link(cluster, "closed", "n1", "n2")
    cluster.run(WINDOW_S)
    cluster.kill("n1")
    cluster.run(WINDOW_S)
    assert (hidden(cluster), lagging(cluster)) == ({}, [])


@pytest.mark.parametrize("away_s", [3, 20])
def test_a_node_back_from_isolation_does_not_coordinate_beside_the_first_owner(away_s):
    cluster = FakeCluster()
    first, second, third = cluster.owners(b"k")
    for other in (first, third):
        cluster.cut_link(second, other)
    cluster.run(away_s)
    assert sums(cluster, [first]) == [1]
    cluster.cut.remove(frozenset((second, third)))
    while cluster.nodes[second].links.link(third).is_lost():
        cluster.run(0.01)
    assert sums(cluster, [second, first, second, first]) == [2, 3, 4, 5]


@pytest.mark.parametrize("away_s", [3, 20])
def test_a_returning_machine_does_not_answer_for_owners_that_it_cannot_reach_yet(away_s):
    cluster = FakeCluster(size=6, machines="aabbcc")
    key = next(key for key in (b"%d" % n for n in range(99)) if cluster.owners(key) == ["n1", "n3", "n5"])
    cluster.ask("n1", [SET, key, 1, b"old"])
    for one in ("n1", "n2"):
        for other in ("n3", "n4", "n5", "n6"):
            cluster.cut_link(one, other)
    cluster.run(away_s)
    cluster.ask("n3", [DELETE, key])
    for other in ("n4", "n6"):
        cluster.cut.remove(frozenset(("n1", other)))
    while cluster.nodes["n1"].links.link("n4").is_lost():
        cluster.run(0.01)
    assert [value(cluster, name, key) for name in ("n1", "n4", "n6")] == [None, None, None]


def test_a_node_takes_its_keys_back_only_when_it_reaches_another_machine():
    cluster = FakeCluster(size=4)
    first, second, third = owners = cluster.owners(b"k")
    (entry,) = cluster.nodes.keys() - set(owners)
    cluster.ask(first, [SET, b"k", 1, b"old"])
    for other in (second, third, entry):
        cluster.cut_link(first, other)
    cluster.run(6)
    cluster.ask(second, [DELETE, b"k"])
    cluster.nodes[entry].hints.remove(first, b"k")
    cluster.not_dialing.add(first)
    cluster.heal()
    for _ in range(20):
        cluster.run(0.01)
        assert value(cluster, entry) is None
    cluster.not_dialing.clear()
    cluster.run(2)
    assert cluster.nodes[entry].cluster.routes.route(cluster.partition(b"k")).first == first


def test_a_substitute_that_reaches_no_other_owner_updates_through_fallback_nodes():
    cluster = FakeCluster(size=5)
    first, second, third = cluster.owners(b"k")
    sums(cluster, [first])
    cluster.kill(first)
    cluster.kill(third)
    assert sums(cluster, [second, second]) == [2, 3]


def test_a_key_with_two_owners_takes_updates_while_their_link_is_broken():
    cluster = FakeCluster(copies=2)
    first, second = cluster.owners(b"k")
    sums(cluster, [first])
    cluster.cut_link(first, second)
    cluster.run(WINDOW_S)
    assert sums(cluster, [first, second, first]) == [2, 3, 4]


def test_a_substitute_updates_while_the_only_other_owner_is_warming():
    cluster = FakeCluster()
    first, second, third = cluster.owners(b"k")
    sums(cluster, [first])
    cluster.kill(third)
    cluster.restart(third)
    cluster.run(1.5)
    cluster.kill(first)
    assert sums(cluster, [second, second]) == [2, 3]


@pytest.mark.parametrize("entry", ["n5", "n6"])
def test_a_relayed_update_follows_those_that_its_sender_has_decided(entry):
    """A machine returns link by link. The first owner has not found a relay yet, so it does not know that it lags."""
    cluster = FakeCluster(size=6, machines="aabbcc")
    key = next(key for key in (b"%d" % n for n in range(99)) if cluster.owners(key) == ["n1", "n6", "n3"])
    assert sums(cluster, ["n1"], key) == [1]
    for one in ("n5", "n6"):
        for other in ("n1", "n2", "n3", "n4"):
            break_link(cluster, "both", one, other)
    cluster.run(4)
    cluster.ask(entry, [INCREMENT, key, 1], 0.05)
    waiting = cluster.next_rid - 1
    cluster.heal()
    for one in ("n5", "n6"):
        break_link(cluster, "both", one, "n1")
    cluster.run(0.05)
    assert [cluster.replies[waiting][0].value, *sums(cluster, [entry], key)] == [2, 3]
