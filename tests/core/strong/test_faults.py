"""Partitions, restarts and ring changes, step by step."""

import pytest

from dynacache.common.wire.messages import ERROR, HOLDS, LOCK, PAXOS, PAXOS_REPLY, PAXOS_STATUS, SET
from dynacache.core.events import Effects, TablesSynced
from dynacache.core.runtime.durable_tables import DurableTables
from dynacache.core.strong.acceptor import BALLOT, NO_BALLOT, QUERY, Acceptor
from dynacache.core.strong.configuration import Configuration, Member
from dynacache.errors import InvalidRequest, NotEnoughReplicas, UncertainError
from tests.core.strong.nodes import LIFETIME_S, REQUESTS, Nodes, strong_cluster

KEY = b"\x00\x01sk"


def lock(nodes, name, owner, ttl_ms=1_000, renews=False):
    reply = nodes.ask(name, [LOCK, b"name", owner, ttl_ms, 0, renews], 0.05)
    assert reply[0] != ERROR, reply
    return reply.value


def test_a_cluster_that_uses_nothing_strong_sends_nothing_for_it():
    nodes = Nodes(3)
    nodes.on("n1").set("k", 1)
    nodes.run(3)
    assert not {message[0] for *_, message in nodes.seen} & {PAXOS, PAXOS_REPLY, PAXOS_STATUS, HOLDS}


def test_only_the_majority_side_wins_and_the_other_says_what_it_knows():
    nodes = strong_cluster()
    first, second, third = nodes.owners(KEY)
    nodes.on(first).set("k", 0)
    nodes.paused |= {second, third}
    with pytest.raises(UncertainError, match="may have been applied"):
        nodes.on(first).increment("k")
    with pytest.raises(NotEnoughReplicas, match="was not applied"):
        nodes.on(first).increment("k")
    nodes.isolate(first)
    nodes.paused.clear()
    for refused in (nodes.on(first).get, nodes.on(first).delete):
        with pytest.raises(NotEnoughReplicas, match="no majority"):
            refused("k")
    counted = nodes.on(third).increment("k", 10)
    assert counted in (10, 11)
    nodes.heal()
    assert nodes.on(first).increment("k", 100) == counted + 100


def test_competing_proposers_all_succeed_and_count_once():
    nodes = strong_cluster()
    for node in nodes.nodes.values():
        node.strong.service.router = type("Local", (), {"forwards_proposal": staticmethod(lambda *_, **__: False)})
    results = [nodes.send(name, REQUESTS.increment("k")) for _ in range(10) for name in nodes.nodes]
    assert sorted(result() for result in results) == list(range(1, 31))
    assert sum(node.strong.proposer.conflicts for node in nodes.nodes.values())


@pytest.mark.parametrize("size", [2, 3, 4])
def test_a_rolling_restart_without_disks_keeps_every_key(size):
    nodes = strong_cluster(size)
    for number in range(5):
        nodes.on("n1").set(str(number), number)
    for name in list(nodes.nodes):
        nodes.kill(name)
        nodes.restart(name)
        nodes.ask(name, [SET, KEY, 1, b"in the store"], 0.0)  # it waits for the namespace settings
        early_rid = nodes.next_rid - 1
        nodes.run(0.004)
        assert "being changed" in nodes.on(name).report("ready")["strong_pending"]
        nodes.run(1)
        assert nodes.replies[early_rid]
        assert not nodes.holders(KEY)
        assert "strong_pending" not in nodes.on(name).report("ready")
    assert [nodes.on("n1").get(str(number)) for number in range(5)] == list(range(5))


def test_acceptors_follow_joins_leaves_and_removals():
    nodes = strong_cluster(1)
    nodes.on("n1").set("k", "v")
    for name in ("n2", "n3", "n4"):
        nodes.join(name)
        nodes.on(name).command("join", {"node": name})
        nodes.run(20)
    assert nodes.acceptors("n4") == ["n1", "n2", "n3", "n4"]
    nodes.on("n1").command("leave", {"node": "n1"})
    nodes.run(20)
    assert "n1" in nodes.stopped
    nodes.kill("n1")
    nodes.kill("n2")
    nodes.run(35)
    assert nodes.acceptors("n4") == ["n2", "n3", "n4"]
    nodes.on("n3").command("remove", {"node": "n2"})
    nodes.run(5)
    assert nodes.acceptors("n4") == ["n3", "n4"]
    assert nodes.on("n4").get("k") == "v"


def test_a_lost_majority_needs_a_reset_which_keeps_what_survived():
    nodes = strong_cluster()
    nodes.on("n1").set("k", "v")
    token = lock(nodes, "n1", b"first")
    with pytest.raises(InvalidRequest, match="refused"):
        nodes.on("n1").command("strong_reset")
    nodes.kill("n2")
    nodes.kill("n3")
    nodes.restart("n2")
    nodes.restart("n3")
    nodes.run(3)
    with pytest.raises(NotEnoughReplicas, match="strong reset"):
        nodes.on("n2").get("k")
    assert [node.statistics()["strong_unavailable"] for node in nodes.nodes.values()] == [1, 1, 1]
    assert nodes.on("n3").command("strong_reset")["survivors"] == ["n1"]
    nodes.run(1)
    assert nodes.acceptors("n2") == ["n1", "n2", "n3"]
    assert nodes.on("n2").get("k") == "v"
    assert lock(nodes, "n2", b"second") > token


def test_the_first_configuration_is_created_on_one_side_only():
    nodes = Nodes(3)
    nodes.isolate("n3")
    assert "first use" in nodes.ask("n3", [LOCK, b"name", b"minority", 60_000]).text
    assert lock(nodes, "n1", b"majority", 60_000)
    nodes.kill("n2")
    nodes.cut = {frozenset(("n1", "n2")), frozenset(("n1", "n3"))}
    nodes.restart("n2")
    nodes.run(2)
    assert "first use" in nodes.ask("n3", [LOCK, b"name", b"forgetful majority", 60_000]).text
    nodes.heal()
    nodes.run(2)
    assert lock(nodes, "n3", b"other") == 0


def test_a_lock_has_one_owner_and_rising_tokens():
    nodes = Nodes(3)
    first = lock(nodes, "n1", b"a")
    assert (lock(nodes, "n2", b"b"), lock(nodes, "n2", b"b", 0), lock(nodes, "n3", b"a")) == (0, 0, first)
    nodes.run(0.9)
    assert lock(nodes, "n2", b"a", renews=True) == first
    nodes.run(1.3)
    assert lock(nodes, "n1", b"b") == 0  # the lease is longer by the allowed clock skew
    nodes.run(0.2)
    assert lock(nodes, "n2", b"a", renews=True) == 0
    second = lock(nodes, "n1", b"b")
    assert lock(nodes, "n3", b"b", 0) == second
    nodes.run(2 * LIFETIME_S)
    assert nodes.registers() == [0, 0, 0]
    assert first < second < lock(nodes, "n1", b"c") < 2**53


@pytest.mark.parametrize("paused", ["n1", "n2", "n3"])
def test_a_renewal_does_not_wait_for_a_paused_node(paused):
    nodes = Nodes(3)
    token = lock(nodes, "n1", b"a")
    nodes.paused.add(paused)
    assert [lock(nodes, name, b"a", renews=True) for name in nodes.nodes if name != paused] == [token, token]


@pytest.mark.parametrize("position", [0, 1])
def test_a_pipeline_on_one_key_shares_its_rounds_and_keeps_its_order(position):
    nodes = strong_cluster()
    name, before = nodes.owners(KEY)[position], len(nodes.seen)
    results = [nodes.send(name, call) for _ in range(300) for call in (REQUESTS.increment("k"), REQUESTS.get("k"))]
    assert [result() for result in results] == [number for number in range(1, 301) for _ in range(2)]
    assert sum(message[0] == PAXOS for *_, message in nodes.seen[before:]) < 20


def test_an_acceptor_resumes_only_from_an_intact_disk():
    durable, ballot = DurableTables(is_enabled=True), BALLOT.pack(1, 7, b"proposer", 0)
    acceptor = Acceptor("n1", b"cluster", 1, durable)
    acceptor.adopt(Configuration(1, (Member("n1", 1, 1),)))
    for name in (KEY.rjust(9, b"\x01"), b"\x02lock"):
        assert acceptor.accept(name, ballot, b"") is None
    acceptor.drop([(b"\x02lock", ballot)])
    durable.is_intact = True
    resumed = Acceptor("n1", b"cluster", 2, durable)
    assert (resumed.serves(1, 1), resumed.used_bytes) == (True, acceptor.used_bytes)
    assert resumed.accept(b"\x02lock", BALLOT.pack(1, 6, b"proposer", 0), b"") == [ballot]
    durable.is_intact = False
    fresh = Acceptor("n1", b"cluster", 3, durable)
    assert (fresh.serves(1, 1), fresh.registers.entries, fresh.used_bytes) == (False, {}, 0)
    durable.is_intact = True
    again = Acceptor("n1", b"cluster", 4, durable)
    assert (again.generation, again.configuration) == (3, acceptor.configuration)
    assert Acceptor("n1", b"another cluster", 5, durable).configuration is None


def test_an_acceptor_refuses_requests_of_another_epoch():
    nodes = strong_cluster()
    group = nodes.nodes["n1"].strong.group
    outdated, answers = group.configuration, []
    nodes.kill("n3")
    nodes.restart("n3")
    nodes.run(1)
    for configuration in (outdated, group.configuration):
        group.turn.effects = effects = Effects()
        group.ask(configuration, QUERY, [b"\x02lock"], answers.append)
        nodes.perform("n1", effects)
        nodes.run(0.1)
    assert answers == [None, [[NO_BALLOT]] * 2]


def test_an_acceptor_that_is_added_again_starts_empty():
    acceptor = Acceptor("n1", b"cluster", 1, DurableTables())
    acceptor.adopt(Configuration(1, (Member("n1", 1, 1),)))
    acceptor.accept(b"\x02lock", BALLOT.pack(1, 7, b"proposer", 0), b"")
    acceptor.adopt(Configuration(4, (Member("n1", 1, 4),), (Member("n2", 1, 2),)))
    assert not acceptor.registers.entries


def test_no_answer_leaves_before_its_change_is_synced():
    nodes = strong_cluster(1)
    durable = nodes.nodes["n1"].durable
    durable.is_enabled = True
    rid = nodes.next_rid
    result = nodes.send("n1", REQUESTS.add("k", 1))
    for _ in ("prepare", "accept"):
        nodes.run(0.1)
        assert rid not in nodes.replies
        nodes.tell("n1", TablesSynced(durable.position))
    assert result()
