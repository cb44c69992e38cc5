"""The bulk loader. ``tests/core/persistence/test_loading.py`` compares it with the general path."""

from dynacache.core.storage.loading import BulkLoader
from dynacache.core.storage.uses import SavedUses, restoring
from tests.core.storage.builders import START_MS, engine_of, key_of, value


def test_dead_entries_do_not_end_bulk_loading_while_the_store_has_room():
    engine = engine_of(2, limit_bytes=8 << 20)
    singly = []

    def general(partition, key, record):
        singly.append(key)
        if record is None:
            engine.store.remove(partition, key)
        else:
            engine.put(partition, key, record)

    loader = BulkLoader(engine, 31, START_MS, SavedUses(), general)
    with restoring(engine.groups):
        loader.load({key_of(number): value(500) for number in range(3_000)})
        loader.load(dict.fromkeys(map(key_of, range(0, 3_000, 3))))
        singly.clear()
        loader.load({key_of(number): value(500) for number in range(3_000, 4_000)})
    assert engine.store.log.dead_bytes > engine.store.reserved_dead_bytes
    assert engine.store.live.count == 3_000
    assert len(singly) < 100
