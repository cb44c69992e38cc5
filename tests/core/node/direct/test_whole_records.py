"""A replica that holds the base of a whole record adopts it. Any other ends with the result of a merge."""

import pytest

from dynacache.common.wire.messages import INCREMENT
from dynacache.core.storage.whole_records import ZONES_LIMIT_BYTES, adopted, as_whole, is_whole, opened
from dynacache.core.versioning.collections import record as collection_records
from dynacache.core.versioning.records import packed
from tests.core.node.direct.rig import DirectCluster, field, key_of

ADDITIONS = pytest.mark.parametrize(
    "addition", [lambda key, at: field(key, b"\1%d" % at), lambda key, at: [INCREMENT, key, 1]], ids=["hash", "counter"]
)


def records_of(addition, count):
    cluster = DirectCluster(3, repair=False)
    key = key_of(cluster)
    records = []
    for at in range(count):
        cluster.ask("n1", addition(key, at))
        records.append(cluster.record("n1", key))
    return cluster, key, records


@ADDITIONS
@pytest.mark.parametrize("packs", [False, True])
def test_adopting_gives_the_result_of_a_merge(addition, packs, monkeypatch):
    _, _, (first, second, third) = records_of(addition, 3)
    monkeypatch.setattr(collection_records, "packs", packs)  # the replica may run another build
    held = packed.held(opened(as_whole(None, first)))
    assert adopted(None, as_whole(None, first)) == held
    arrived = as_whole(first, second)
    assert packed.is_well_formed(opened(arrived))
    assert packed.wire(adopted(held, arrived)) == packed.wire(packed.merge(held, opened(arrived)))
    assert adopted(held, as_whole(second, third)) is None
    assert adopted(None, arrived) is None


@ADDITIONS
def test_damaged_bytes_are_refused(addition):
    _, _, (first, second) = records_of(addition, 2)
    arrived = as_whole(first, second)
    for at in range(1, len(arrived)):
        for damaged in arrived[:at] + bytes([arrived[at] ^ 1]) + arrived[at + 1 :], arrived[:at]:
            assert not is_whole(damaged) or adopted(first, damaged) is None
            assert not packed.is_well_formed(opened(damaged))


@ADDITIONS
def test_a_replica_that_lacks_the_key_gets_it_with_the_next_addition(addition):
    cluster, key, _ = records_of(addition, 2)
    third = cluster.owners(key)[2]
    cluster.nodes[third].engine.store.remove(cluster.partition(key), key)
    cluster.ask("n1", addition(key, 2))
    assert packed.same(cluster.record(third, key), cluster.record("n1", key))


@ADDITIONS
def test_a_small_result_travels_whole(addition):
    cluster, key, _ = records_of(addition, 1)
    node, now = cluster.nodes["n1"], cluster.instant("n1")
    kind, *fields = addition(key, 1)
    assert not node.direct_writes.take_updates(1 << 20, [[kind, 900, *fields]], None, now.monotonic_s, now.wall_ms)
    node.direct_writes.end_round()
    sent = [message[6][1] for messages in node.direct_writes.take_sends().values() for message in messages]
    assert [is_whole(record) for record in sent] == [True] * 2


@pytest.mark.parametrize("zones", ["", "abc"])
def test_between_zones_only_a_tiny_collection_travels_whole(zones):
    cluster = DirectCluster(3, repair=False, zones=zones)
    key = key_of(cluster)
    for at in range(40):
        cluster.ask("n1", field(key, b"\1field%d" % at))
    node, now = cluster.nodes["n1"], cluster.instant("n1")
    kind, *fields = field(key)
    assert not node.direct_writes.take_updates(1 << 20, [[kind, 900, *fields]], None, now.monotonic_s, now.wall_ms)
    node.direct_writes.end_round()
    sent = [message[6][1] for messages in node.direct_writes.take_sends().values() for message in messages]
    assert [len(record) < ZONES_LIMIT_BYTES for record in sent] == [bool(zones)] * 2
