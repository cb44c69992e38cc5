"""A full node receives from its second source only what it lacks, and slow answers do not stop a transfer."""

import pytest

from dynacache.common.placement.partitions import key_hash
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import PULL
from dynacache.core.repair.transfer import comparison
from dynacache.core.repair.transfer.messages import read_pull
from dynacache.core.versioning.records import packed
from tests.core.repair.transfer.world import World, fill, table_of
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEYS = [key for number in range(50_000) if key_hash(key := b"%d" % number) >> 22 < 3]
"""About fifty keys in each of three partitions."""
THREE = dict.fromkeys("abc", MemberState.NORMAL)
VALUE_BYTES = 1_000


def evict_with_ghost(store, partition, key):
    record = store.live.get(partition, key)
    store.drop_live(store.live.find(partition, key), record)
    store.finish_eviction([(partition, key, record)])


def refilled():
    """Restart n3 after each source has missed, evicted and forgotten some keys. Return its records and the bytes."""
    cluster = FakeCluster(3)
    for node in cluster.nodes.values():
        del node.background.cores["exchange"]
    cluster.ask_many("n1", [set_message(key, bytes(VALUE_BYTES)) for key in KEYS])
    old = {key: cluster.record("n1", key) for key in KEYS}
    cluster.ask_many("n1", [set_message(key, b"new") for key in KEYS[:6]])
    cluster.kill("n3")
    for first, name in enumerate(("n1", "n2")):
        engine = cluster.nodes[name].engine
        for key in KEYS[first:6:2]:
            engine.put(cluster.partition(key), key, old[key])
        for key in KEYS[6 + first : 12 : 2] + KEYS[12:18]:
            evict_with_ghost(engine.store, cluster.partition(key), key)
        for key in KEYS[-6 + first :: 2]:
            engine.absence.evict(cluster.partition(key), key)
            engine.absence.inherit_watermark(cluster.partition(key), packed.time_of(old[key]) + 1)
    cluster.restart("n3")
    cluster.run(8.0)
    node = cluster.nodes["n3"]
    assert not node.engine.warming
    return [cluster.record("n3", key) for key in KEYS], node.transfer.bytes_in


@pytest.mark.parametrize("count", [7, comparison.INVENTORY_COUNT])
def test_inventories_halve_the_bytes_and_change_no_outcome(count, monkeypatch):
    monkeypatch.setattr(comparison, "INVENTORY_COUNT", count)
    records, size_bytes = refilled()
    assert all(record.endswith(b"new") for record in records[:6])
    assert all(records[6:12] + records[18:-6])
    assert not any(records[12:18] + records[-6:])
    monkeypatch.setattr(comparison.Comparison, "_needs_inventory", lambda self, partition: False)
    whole_records, whole_bytes = refilled()
    assert records == whole_records
    assert size_bytes < 0.6 * whole_bytes


@pytest.mark.parametrize("inventories", [[], [None], [[0, b"", b""]], [[1 << 15, b"", b""]], [[1, b"x", b""]], 7])
def test_a_malformed_inventory_is_refused(inventories):
    placement = World(table_of(THREE)).members["a"].placement
    with pytest.raises(ValueError, match="expected"):
        read_pull([PULL, 1, 0, 0, [[0, 0, 0]], 4_096, [b""], inventories], placement)


def test_saturated_nodes_still_transfer_a_thousand_records_a_second():
    world = World(table_of(THREE, partition_count=16))
    fill(world, 4_000, VALUE_BYTES)
    world.restart("c")
    world.run(0.01)
    world.delay_s = 0.05
    for member in world.members.values():
        member.load = 1.0
    world.run_until_complete("c", 4.0)
