"""The largest valid numbers, which must not overflow a C integer or a packed field."""

import pytest

from dynacache.common.versioning import layout
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS
from dynacache.core.storage.records import due_of
from tests.core.storage.builders import START_MS, engine_of, key_of, key_with_hash, timers_of, value

U64_MAX = 2**64 - 1
LAST_TIMER_S = 2**44 - 1


def version(counter, expire_ms, time=U64_MAX):
    header = layout.HEADER.pack(0, layout.VALUE, 1, 1, 0, time, expire_ms, U64_MAX)
    return header + layout.ENTRY.pack(U64_MAX, 2**32 - 1, counter) + b"value"


@pytest.mark.parametrize("expire_ms", [START_MS + TTL_LIMIT_MS, 2**53 + 1, 2**63, U64_MAX])
def test_a_far_expiry_is_merged_read_and_evicted(expire_ms):
    engine = engine_of(1)
    engine.store.set_hash_seed(2**32 - 1)
    key = key_with_hash(1, 2**32 - 1)
    for record in (version(2**31 - 1, expire_ms), version(2**31, START_MS + 1), version(layout.N_LIMIT, expire_ms)):
        assert not list(engine.overwrites.merge([key, record], 32, len, START_MS))
        assert engine.get(0, key, START_MS) == record
        assert timers_of(engine.store.live) == {(0, key): min(due_of(record), LAST_TIMER_S)}
    assert engine.get_values([0], [key], [2**32 - 1], expire_ms - 1, 100).payloads == [b"value"]
    assert engine.get(0, key, expire_ms) is None

    assert engine.evictor.evict_one()
    assert engine.absence.missing(0, key) == U64_MAX
    assert engine.replica.check_trees(0)
    assert engine.budget.used_bytes == engine.store.recount().total_bytes


def test_the_highest_partition_and_hash_are_reported_whole():
    engine = engine_of(8_192)
    engine.store.add_factor(7)
    partition = engine.store.shard_count - 1
    key = key_with_hash(1, 2**32 - 1)
    engine.hits = 2**53
    engine.put(partition, key, value())
    assert engine.get(partition, key, START_MS)
    assert engine.hits == 2**53 + 1
    assert list(engine.groups.default.reads) == [2**48 - 1]
    assert list(engine.replica.take_changed()) == [2**30 - 1]
    assert engine.evictor.evict_one()
    assert engine.ghosts.count_of(partition) == 1
    assert engine.replica.check_trees(partition)


class Huge(bytes):
    """Stands for a collection on the heap, whose length includes its pages."""

    def __len__(self):
        return 5 << 30


@pytest.mark.parametrize(("limit_bytes", "held_count"), [(32 << 30, 6), (1 << 44, 10)])
def test_a_store_above_four_gibibytes_keeps_its_accounts(limit_bytes, held_count):
    engine = engine_of(1, limit_bytes=limit_bytes, largest_value_bytes=limit_bytes, ghost_share=0.01)
    for number in range(10):
        if number % 2:
            engine.put(0, key_of(number), value())
        engine.put(0, key_of(number), Huge(value()))
    assert engine.store.live.count == held_count
    assert engine.store.live.size_bytes >> 30 == engine.groups.default.entry_bytes >> 30 == 5 * held_count
    assert engine.budget.used_bytes == engine.store.recount().total_bytes
