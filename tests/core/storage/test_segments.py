"""Segments hold no more address space than they need, and the store stays right whichever mappings are refused."""

import mmap
import random
import sys
from unittest.mock import Mock

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import initialize

from dynacache.config.storage import EVICTION_POLICIES
from dynacache.core.storage import sorted_keys
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.segments import segment_bytes_for
from dynacache.errors import OutOfMemory
from tests.builds import in_pure_build
from tests.core.storage.builders import START_MS, Mirror, engine_of, key_of, table_of, tombstone, value
from tests.core.storage.engine_model import AgainstModel
from tests.core.storage.ordering import RECORD, ordered
from tests.core.storage.system import RESIZING, System
from tests.core.storage.table_model import Tables

ALWAYS = range(sys.maxsize)
REFUSED = st.sets(st.integers(0, 40)) | st.builds(slice, st.integers(0, 12), st.none(), st.integers(1, 3)).map(
    ALWAYS.__getitem__
)


@pytest.mark.parametrize("can_resize", RESIZING)
def test_sealed_segments_keep_no_unused_address_space(can_resize, monkeypatch):
    system, segment_bytes = System(monkeypatch, can_resize), 64 * mmap.PAGESIZE
    table, queue = table_of(1, segment_bytes)
    draws, model = random.Random(1), {}
    for _ in range(600):
        key = key_of(draws.randrange(100))
        table.remove(0, key)
        model[key] = value(int(segment_bytes * draws.choice([0.001, 0.1, 0.3, 0.6, 1.5])))
        table.insert(0, key, model[key], queue)
        sealed = [segment.data for segment in queue.segments if segment is not queue.head]
        assert all(len(data) - data.tell() < mmap.PAGESIZE for data in sealed)
        head_and_spares_bytes = len(queue.head.data) + 2 * segment_bytes
        assert system.mapped_bytes <= sum(map(len, sealed)) + head_and_spares_bytes
    assert dict(table.items(0)) == model


def test_segment_sizes_do_not_depend_on_the_page_size(monkeypatch):
    def sizes(page_bytes):
        monkeypatch.setattr(mmap, "PAGESIZE", page_bytes)
        table, queue = table_of(1, 65_536)
        for number in range(20):
            table.insert(0, key_of(number), value(1_500 * number), queue)
        return segment_bytes_for(160_000), [len(segment.data) for segment in queue.segments]

    assert sizes(4_096) == sizes(16_384)


@pytest.mark.slow
@pytest.mark.parametrize("can_resize", RESIZING)
@pytest.mark.parametrize("eviction", EVICTION_POLICIES)
def test_the_nth_mapping_and_all_after_it_may_fail(eviction, can_resize, monkeypatch):
    for first in range(0, 60, 5):
        for refused in ({first}, ALWAYS[first:]):
            System(monkeypatch, can_resize).refused = refused
            engine = engine_of(1, limit_bytes=100_000, eviction=eviction)
            churn(engine, random.Random(first))
            assert engine.statistics().mappings_refused or len(refused) == 1  # which may have been advice


def churn(engine, draws):
    """Write, delete and store batches. A refusal changes none of their keys, and held keys can always be deleted."""
    mirror, now_ms = Mirror(engine), START_MS
    for step in range(100):
        keys = [key_of(number) for number in draws.sample(range(40), draws.choice([1, 1, 3]))]
        before = [engine.peek(0, key) for key in keys]
        deletes = all(before) and draws.random() < 0.4
        length, ttl_ms = draws.choice([10, 900, 1_900, 5_000]), draws.choice([0, 1_000])
        records = [
            tombstone(old=old, now_ms=now_ms) if deletes else value(length, old=old, now_ms=now_ms, ttl_ms=ttl_ms)
            for old in before
        ]
        try:
            with engine.admission.at_once(0, list(zip(keys, records, strict=True))):
                for key, record in zip(keys, records, strict=True):
                    engine.put(0, key, record)
                if len(keys) > 1 and not deletes:
                    assert [engine.peek(0, key) for key in keys] == records
        except OutOfMemory:
            assert not deletes
            assert engine.peek(0, keys[0]) == before[0]
            assert all(engine.peek(0, key) != record for key, record in zip(keys, records, strict=True))
        assert engine.budget.limit_bytes <= engine.store.ceiling.limit_bytes
        if step == 50:
            engine.store.set_groups([GroupSettings(b"\0\1a", "lru")], draws.choice(EVICTION_POLICIES))
        if step % 5 == 0:
            now_ms += 400
            engine.cleanup.collect(now_ms)
    mirror.check()
    assert engine.store.usage() == engine.store.recount()
    assert engine.budget.used_bytes == engine.store.usage().total_bytes
    assert engine.replica.check_trees(0)


class RefusedTables(Tables):
    @initialize(refused=REFUSED, can_resize=st.sampled_from(RESIZING))
    def refuse(self, refused, can_resize):
        System(self.patch, can_resize).refused = refused
        self.table.log.segment_bytes = 4 * mmap.PAGESIZE  # so that sealing has pages to give back


class RefusedEngine(AgainstModel):
    def __init__(self):
        super().__init__()
        self.patch = pytest.MonkeyPatch()

    @initialize(refused=REFUSED)
    def refuse(self, refused):
        System(self.patch).refused = refused

    def teardown(self):
        self.patch.undo()


TestRefusedTables = RefusedTables.TestCase
TestRefusedTables.settings = settings(max_examples=30, stateful_step_count=20)
TestRefusedEngine = RefusedEngine.TestCase
TestRefusedEngine.settings = settings(max_examples=40, stateful_step_count=60)


@pytest.mark.parametrize("refused", [ALWAYS, ALWAYS[::2]])
def test_a_scan_needs_no_mapping(refused, monkeypatch):
    table, queue = table_of(1)
    keys = [b"%06d" % number for number in range(3 * sorted_keys.RUN_COUNT)]
    for key in keys:
        table.insert(0, key, RECORD, queue)
    System(monkeypatch).refused = refused
    orders = sorted_keys.SortedKeys(table)
    assert ordered(orders) == keys
    for _ in range(2):
        orders.tend(sorted_keys.IDLE_MS)
    assert not orders.kept
    assert not orders.dropped


class Unreadable(bytes):
    """Stands for a segment from which the heap cannot take a copy of a large record."""

    def __getitem__(self, index):
        if len(found := super().__getitem__(index)) > 1_000:
            raise MemoryError
        return found


@in_pure_build
def test_a_read_that_the_heap_refuses_leaves_the_store_consistent():
    engine = engine_of(1, limit_bytes=100_000)
    small, large, record = key_of(1), key_of(2), value(5_000)
    engine.put(0, small, value(10))
    engine.put(0, large, record)
    segment = engine.store.live.find(0, large)[0]
    data, segment.data = segment.data, Unreadable(segment.data)
    assert engine.peek(0, small)
    for _ in range(2):
        with pytest.raises(MemoryError):
            engine.peek(0, large)
    policy = Mock(victim=lambda spared: engine.store.live.find(0, small) or segment.first())  # the small one first
    with pytest.raises(MemoryError):
        engine.evictor.evict(None, 0, within=policy)
    segment.data = data
    assert engine.evicted == 1
    assert engine.peek(0, large) == record
    assert engine.replica.check_trees(0)


@pytest.mark.skipif(sys.platform != "linux", reason="needs mremap")
def test_a_large_value_that_grows_reuses_the_mappings_that_it_has_left():
    engine = engine_of(limit_bytes=256 * 2**20)
    mapped = []
    engine.store.log.on_mapped = mapped.append
    record = None
    for size in range(900_000, 900_010):
        record = value(size, old=record)
        engine.put(0, b"k", record)
        engine.store.live.forget()
        assert engine.peek(0, b"k") == record
    assert len(mapped) == 2
