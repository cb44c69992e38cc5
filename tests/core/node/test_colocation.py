"""Colocated namespaces in whole nodes: one partition, the conditions for the setting, races and older clients."""

import pytest

from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.scanning import ScanWalk, selection
from dynacache.common.namespaces import names
from dynacache.common.namespaces.names import prefix
from dynacache.common.placement import partitions
from dynacache.common.wire.messages import BATCH, COMMAND, DONE, ERROR, INVALIDATE, REPORTED, SCAN, SET
from dynacache.errors import InvalidRequest, Overloaded
from tests.core.node.layouts import KEYS, RAW, configure, entries, found, started, write
from tests.fake_cluster import FakeCluster


def router_of(cluster, knows_colocation=True):
    topology, router = cluster.nodes["n1"].members.topology_message(), Router()
    router.update(*topology[2:4], 0.0, *topology[5:7], None, topology[9] if knows_colocation else None)
    return router


def test_every_layout_is_below_every_byte_of_a_name():
    for byte in range(names.MAX_LAYOUT + 1):
        with pytest.raises(InvalidRequest):
            names.check_name("a" + chr(byte))


def test_the_partition_of_a_name_is_the_same_in_every_release():
    assert [partitions.partition_of_key(prefix("1", layout) + b"k", 22) for layout in (16, 18)] == [85, 2855]


@pytest.mark.parametrize("factor", [0, 2])
def test_all_keys_share_one_partition_which_clients_know(factor):
    cluster = started(colocated=True, replication_factor=factor)
    write(cluster)
    (partition,) = {cluster.partition(key) for key in KEYS}
    assert partition // 1024 == factor
    assert entries(cluster) == [0] * (4 - (factor or 3)) + [len(KEYS)] * (factor or 3)
    assert all(found(cluster, node) == KEYS for node in cluster.nodes)
    router = router_of(cluster)
    assert {router.choose(key, 0, 0.0).node_id for key in KEYS} == {cluster.owners(KEYS[0])[0]}
    assert router.numbers_of(prefix("1")) == range(partition, partition + 1)
    for node in cluster.nodes:
        assert cluster.ask(node, [BATCH, [[SET, key, RAW, b"2"] for key in KEYS], 0, 0])[0] != ERROR


def test_a_client_cannot_name_a_layout():
    reply = started(3).ask("n1", [SET, prefix("1", names.COLOCATED) + b"k", RAW, b"v"])
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)


@pytest.mark.parametrize("knows_colocation", [True, False])
@pytest.mark.parametrize("factor", [0, 2])
def test_a_scan_finds_each_key_once(factor, knows_colocation):
    cluster = started(colocated=True, replication_factor=factor)
    write(cluster)
    router = router_of(cluster, knows_colocation)

    def owners(partition):
        return [(Endpoint((each.node_id, 1)), True) for each in router.owners_of(partition)]

    for level in ("one", "quorum"):
        walk = ScanWalk.of(selection(prefix("1"), "", None, 5), level, None, owners, router.numbers_of)
        keys, steps = [], 0
        while calls := walk.calls():
            for call in calls:
                steps += 1
                node = call.address[0] if call.address else f"n{steps % 4 + 1}"
                call.reply = cluster.ask(node, [SCAN, *call.message[2:]], 0.02)
            keys += walk.take(calls, 0)
        assert keys == sorted(key[3:] for key in KEYS)
        assert steps < 40


def test_the_setting_changes_only_while_the_namespace_is_empty():
    cluster = started(replication_factor=1, default_ttl_ms=600_000)
    for colocated in (True, False):
        write(cluster, KEYS[:1])
        refusal = configure(cluster, colocated=colocated)
        assert (refusal.code, "holds data" in refusal.text) == (InvalidRequest.code, True)
        assert configure(cluster, colocated=not colocated, sliding=True)[0] == REPORTED
        assert found(cluster) == KEYS[:1]
        assert cluster.ask("n2", [INVALIDATE, ord("f"), b"1", b"", 0, 0], 0.5)[0] == DONE
        assert found(cluster) == []
        cluster.run(11.0)
        assert configure(cluster, colocated=colocated).report["settings"]["colocated"] is colocated


@pytest.mark.parametrize("change", [{"colocated": True}, {"mode": "strong"}])
def test_flushed_keys_only_delay_the_change(change):
    cluster = started()
    for _ in range(2):  # the sweep rests after the first flush
        write(cluster)
        assert cluster.ask("n2", [INVALIDATE, ord("f"), b"1", b"", 0, 0], 0.5)[0] == DONE
    refusal = configure(cluster, **change)
    assert (refusal.code, "still being removed" in refusal.text) == (Overloaded.code, True)
    assert configure(cluster, **change)[0] == REPORTED


def test_refusals_name_their_cause():
    cluster = started(3)
    assert "database 0" in configure(cluster, "", colocated=True).text
    assert "strong" in configure(cluster, colocated=True, mode="strong").text
    assert "true or false" in configure(cluster, colocated="yes").text
    cluster.kill("n3")
    cluster.run(0.5)
    refusal = configure(cluster, colocated=True)
    assert (refusal.code, "n3" in refusal.text) == (InvalidRequest.code, True)
    assert not cluster.nodes["n1"].namespaces.by_name


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("1", {"mode": "strong"}),
        ("1", {"colocated": True}),
        ("1", {"slots": True}),
        ("0", {"colocated": True, "database_zero": True}),
    ],
)
def test_a_setting_in_force_can_be_repeated_while_a_member_is_down(name, options):
    cluster = started(3)
    first = configure(cluster, name, **options).report
    cluster.kill("n3")
    cluster.run(0.5)
    assert configure(cluster, name, **options).report == first


def test_the_setting_fails_without_retry_if_a_member_does_not_answer():
    cluster = started()
    cluster.paused.add("n3")
    refusal = cluster.ask("n1", [COMMAND, "namespace_set", {"name": "1", "options": {"colocated": True}}], 0.9)
    assert (refusal.code, "every member to be up" in refusal.text) == (InvalidRequest.code, True)


def test_a_founder_that_never_announced_its_version_is_reported_missing_not_old():
    cluster = FakeCluster(3, cut={frozenset(("n1", "n3")), frozenset(("n2", "n3"))})
    cluster.run(3.0)
    assert "every member to be up; missing: n3" in configure(cluster, colocated=True).text


def test_writes_and_hints_that_raced_with_the_change_are_moved():
    cluster = started()
    cluster.kill("n4")
    cluster.run(0.5)
    write(cluster)
    assert any(node.hints.total_bytes for node in cluster.nodes.values())
    first = cluster.nodes["n1"]  # as if its check had passed just before the writes
    first.catalogue.merge(*first.namespaces.change("1", {"colocated": True}, None, first.turn.timestamp()))
    cluster.run(8.0)
    cluster.restart("n4")
    cluster.run(25.0)
    assert found(cluster, "n4") == KEYS
    assert entries(cluster) == [0] + [len(KEYS)] * 3
    assert all(node.key_migration.is_idle and not node.hints.total_bytes for node in cluster.nodes.values())


def test_a_dropped_namespace_is_empty_and_spread_again():
    cluster = started(colocated=True)
    write(cluster)
    assert cluster.ask("n2", [COMMAND, "namespace_drop", {"name": "1"}], 0.5)[0] == REPORTED
    assert found(cluster) == []
    write(cluster, KEYS[:5])
    cluster.run(15.0)
    assert found(cluster) == KEYS[:5]
    assert sum(entries(cluster)) == 15
    assert len({cluster.partition(key) for key in KEYS}) > 10
