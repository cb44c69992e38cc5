"""A table equals a dictionary through cleaning, index growth and hash collisions, and gives its memory back."""

import random

import pytest
from hypothesis import settings

from dynacache.core.storage import buckets
from dynacache.core.storage.formats import SLOT_BYTES
from tests.core.storage.builders import engine_of, key_of, table_of, value
from tests.core.storage.table_model import Tables

TestTables = pytest.mark.slow(Tables.TestCase)
TestTables.settings = settings(max_examples=60, stateful_step_count=30)


def test_buckets_stay_short_and_are_freed_with_their_entries():
    table, queue = table_of(1)
    for number in range(5_000):
        table.insert(0, key_of(number), value(1), queue)
    assert max(map(len, table.shards[0].slots)) < 4 * buckets.SPLIT_COUNT * SLOT_BYTES
    for number in range(5_000):
        table.remove(0, key_of(number))
    assert table.shards[0].slots == [b"", b""]
    assert not any(table.log.segments)


@pytest.mark.parametrize("eviction", ["s3fifo", "lru", "noeviction"])
def test_writes_alone_keep_dead_bytes_small_and_nothing_is_evicted_for_them(eviction):
    engine, draws = engine_of(limit_bytes=1 << 20, eviction=eviction, tombstone_share=0.01), random.Random(1)
    store = engine.store
    for _ in range(12_000):
        number = draws.randrange(3_000)
        engine.put(number % 4, key_of(number), value(draws.randrange(440)))
        assert store.budget.used_bytes + store.log.dead_bytes <= 1.08 * store.budget.limit_bytes
    assert store.budget.used_bytes > 0.85 * store.budget.limit_bytes
    assert engine.evicted == 0
