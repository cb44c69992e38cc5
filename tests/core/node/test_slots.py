"""Namespaces that are partitioned by hash slot in whole nodes: placement and the setting."""

import attrs
import pytest

from dynacache.client.routing.router import Router
from dynacache.common.namespaces.names import prefix, qualify
from dynacache.common.placement.partitions import partition_of_key, slot_of
from dynacache.common.wire.messages import BATCH, COMMAND, ERROR, REPORTED, SET
from dynacache.errors import InvalidRequest
from tests.core.node.layouts import KEYS, RAW, configure, entries, found, started, write


@pytest.mark.parametrize(
    ("key", "slot"),
    [
        (b"123456789", 12739),
        (b"foo", 12182),
        (b"a{foo}b{bar}", 12182),
        (b"}{foo}", 12182),
        (b"foo{}{bar}", 8363),
        (b"foo{{bar}}zap", 4015),
        (b"{foo", 13308),
    ],
)
def test_a_slot_is_that_of_redis(key, slot):
    assert slot_of(key) == slot


def test_a_partition_is_the_same_range_of_slots_in_every_release():
    assert [partition_of_key(prefix("1", layout) + b"foo", 22) for layout in (32, 34)] == [761, 2048 + 761]
    assert partition_of_key(prefix("1", 32) + b"foo", 18) == 12182


@pytest.mark.parametrize("factor", [0, 2])
def test_nodes_and_clients_place_keys_by_slot(factor):
    cluster = started(slots=True, replication_factor=factor)
    write(cluster)
    assert [cluster.partition(key) for key in KEYS] == [factor * 1024 + slot_of(key[3:]) // 16 for key in KEYS]
    assert all(found(cluster, node) == KEYS for node in cluster.nodes)
    pushed = cluster.pushed[-1]
    router = Router()
    router.update(pushed.table, pushed.states, 0.0, factors=pushed.factors, slotted=pushed.slotted)
    assert [router.choose(key, 0, 0.0).node_id for key in KEYS] == [cluster.owners(key)[0] for key in KEYS]
    assert router.numbers_of(prefix("1")) == range(factor * 1024, (factor + 1) * 1024)


def test_an_inner_hash_tag_counts_only_in_a_slotted_namespace():
    cluster = started(slots=True)

    def batch(name, *keys):
        return cluster.ask("n1", [BATCH, [[SET, qualify(name, key), RAW, b"v"] for key in keys], 0, 0])

    assert batch("1", b"cart:{7}", b"{7}:total", b"7")[0] != ERROR
    assert "must have the same hash tag" in batch("1", b"cart:{7}", b"cart:{8}").text
    assert "must begin with the same hash tag" in batch("2", b"cart:{7}", b"total:{7}").text


def test_refusals_name_their_cause():
    cluster = started(3)
    assert "use a named one" in configure(cluster, "", slots=True).text
    assert "strong namespace does not support slots" in configure(cluster, slots=True, mode="strong").text
    assert "both colocated and" in configure(cluster, slots=True, colocated=True).text
    write(cluster)
    refusal = configure(cluster, slots=True)
    assert (refusal.code, "slots: namespace 1 holds data" in refusal.text) == (InvalidRequest.code, True)
    members = cluster.nodes["n1"].members
    members.table = attrs.evolve(members.table, partition_count=32_768)
    request = [COMMAND, "namespace_set", {"name": "2", "options": {"slots": True}}]
    assert "expected at most 16384" in cluster.ask("n1", request, 0.0).text


def test_it_is_turned_off_only_while_the_namespace_is_empty_or_by_a_drop():
    cluster = started(slots=True)
    assert configure(cluster, slots=False, colocated=True)[0] == REPORTED
    assert configure(cluster, slots=True, colocated=False)[0] == REPORTED
    write(cluster)
    assert "holds data" in configure(cluster, slots=False).text
    assert configure(cluster, slots=True, default_ttl_ms=600_000)[0] == REPORTED
    assert cluster.ask("n2", [COMMAND, "namespace_drop", {"name": "1"}], 0.5)[0] == REPORTED
    assert found(cluster) == []


def test_writes_that_raced_with_the_change_are_moved():
    cluster = started()
    write(cluster)
    first = cluster.nodes["n1"]  # as if its check had passed just before the writes
    first.catalogue.merge(*first.namespaces.change("1", {"slots": True}, None, first.turn.timestamp()))
    cluster.run(25.0)
    assert found(cluster, "n4") == KEYS
    assert sum(entries(cluster)) == 3 * len(KEYS)
