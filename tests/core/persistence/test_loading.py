"""The bulk loader, and starts after a snapshot was interrupted."""

from random import Random

import attrs
import pytest

from dynacache.common import fast_paths
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire import messages as wire
from dynacache.config import Config, StorageSettings
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.persistence.layout import segment_number
from dynacache.core.storage.loading import BulkLoader
from dynacache.core.storage.uses import uses_of
from tests.core.persistence.lone import Lone, disk_of, files_of
from tests.messages import set_message


def limited(limit_bytes):
    return Config(storage=StorageSettings(limit_bytes=limit_bytes))


def mixed_log(config):
    """Return the files after sets, overwrites, deletes, counters and reads, in two namespaces and with TTLs."""
    random = Random(1)
    lone = Lone(disk_of({}), "no", config=config)
    for _ in range(12):
        requests = []
        for _ in range(150):
            key = qualify(random.choice(["", "", "shop"]), b"k%d" % random.randrange(900))
            ttl_ms = random.choice([0, 0, 5_000, random.randrange(2_000_000, 9_000_000)])
            value = bytes(random.choice([10, 300, 3_000]))
            writes = [set_message(key, value, rid=1, ttl_ms=ttl_ms)] * 6
            requests.append(
                random.choice([*writes, (wire.DELETE, 1, key), (wire.GET, 1, key), (wire.INCREMENT, 1, key + b"n", 1)])
            )
        lone.turn(*requests, after_s=0.1)
        lone.turn(after_s=0.1)
        lone.flush()
    lone.stop()
    return files_of(lone.disk)


def described(lone):
    for _ in range(20):  # expired values become tombstones in slices
        lone.turn(after_s=0.1)
    engine = lone.node.engine
    store = engine.store
    assert store.usage() == store.recount()
    assert store.budget.used_bytes == store.usage().total_bytes
    assert all(engine.replica.check_trees(partition) for partition in range(16))
    records = {key: record for partition in range(16) for key, record in store.items(partition)}
    assert all(
        store.peek(partition, key) == record for partition in range(16) for key, record in store.items(partition)
    )
    tenants = {prefix: attrs.astuple(tenant) for prefix, tenant in store.census.tenants.items()}
    counts = (store.live.count, store.wheel.count, store.ghosts.count, engine.evicted)
    return records, list(store.trees.roots), tenants, counts, uses_of(store.groups, sorted(records))


@pytest.mark.slow
@pytest.mark.parametrize(("limit_bytes", "evicts"), [(50_000_000, False), (500_000, True)])
def test_the_bulk_loader_gives_the_same_store_as_the_general_path(monkeypatch, limit_bytes, evicts):
    files = mixed_log(limited(limit_bytes))
    singly = []

    def counting_loader(*arguments):
        *others, general = arguments

        def load_singly(partition, key, record):
            singly.append(record is not None)
            general(partition, key, record)

        return BulkLoader(*others, load_singly)

    monkeypatch.setattr("dynacache.core.persistence.records.BulkLoader", counting_loader)
    bulk = Lone(disk_of(files), now_s=1_000, config=limited(50_000_000))
    left_by_bulk = sum(singly)
    singly.clear()
    monkeypatch.setattr(fast_paths, "enabled", False)
    general = Lone(disk_of(files), now_s=1_000, config=limited(50_000_000))
    assert sum(singly) - left_by_bulk > 300
    assert bool(bulk.node.engine.store.ghosts.count) == evicts
    assert described(bulk) == described(general)
    for _ in range(4):
        for lone in (bulk, general):
            engine = lone.node.engine
            lone.now_s += 2_500
            due, _ = engine.store.wheel.take(lone.now().wall_ms, 10_000)
            lone.due = sorted(key for _, _, _, key, _ in due)
        assert bulk.due == general.due
        assert bulk.due


def filled():
    lone = Lone(disk_of({}))
    for number in range(150):
        lone.set(b"k%d" % number, bytes(40_000))
    lone.flush()
    return lone


def segments(disk):
    return [name for name in disk.sizes() if segment_number(name) is not None]


@pytest.mark.slow
def test_a_killed_compaction_is_finished_by_later_starts():
    lone = filled()
    live_bytes = sum(lone.disk.sizes().values())
    lone.core._wants_snapshot = True
    for start in range(1, 4):
        lone.set(b"k%d" % start, b"new")
        lone.write()
        lone.delete(b"k%d" % (10 + start))
        lone.write()
        expected = lone.records()
        lone.disk.crash()
        lone = Lone(lone.disk, now_s=100 + start)
        assert lone.records() == expected
        assert len(segments(lone.disk)) == 2
    lone.flush()
    assert len(segments(lone.disk)) == 1
    assert sum(lone.disk.sizes().values()) < 1.25 * live_bytes
    assert Lone(lone.disk, now_s=110).records() == expected


@pytest.mark.slow
def test_a_start_that_rewrites_the_log_removes_what_a_killed_one_left(monkeypatch):
    disk = filled().disk
    take_batch = PersistentNode.take_batch

    def killed_after_one(core, now_s):
        if core._next.start is None:
            raise SystemExit
        return take_batch(core, now_s)

    monkeypatch.setattr(PersistentNode, "take_batch", killed_after_one)
    for start in range(1, 4):
        with pytest.raises(SystemExit):
            Lone(disk, now_s=1_000 * start, config=limited(4_000_000))
        assert len(segments(disk)) == 2
    monkeypatch.undo()
    assert len(Lone(disk, now_s=9_000).records()) == 150
    assert len(segments(disk)) == 1
