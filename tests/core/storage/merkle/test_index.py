"""Deferred leaf updates are reported, accounted for, and applied before any comparison."""

from dynacache.core.storage.cleanup import SETTLE_COUNT
from dynacache.core.storage.merkle.index import PENDING_BYTES, SETTLED_PER_SLICE
from tests.core.storage.builders import START_MS, engine_of, key_of, value


def test_a_deferred_update_is_applied_on_comparison_or_removal() -> None:
    engine, other = engine_of(), engine_of()
    for number in range(20):
        first = value(10)
        second = value(10, old=first)
        engine.put(0, key_of(number), first)
        engine.put(0, key_of(number), second)
        other.put(0, key_of(number), second)
    assert len(engine.store.index.pending) == 20
    assert engine.store.usage().trees_bytes == engine.store.recount().trees_bytes
    assert engine.store.trees.roots[0] != other.replica.root(0)
    engine.store.remove(0, key_of(0))
    other.store.remove(0, key_of(0))
    assert len(engine.store.index.pending) == 19
    assert not engine.store.index.settle(5)
    assert engine.replica.root(0) == other.replica.root(0)
    assert not engine.store.index.pending
    assert engine.replica.check_trees(0)


def test_beyond_one_slice_only_the_updates_of_hot_keys_are_deferred() -> None:
    engine = engine_of(limit_bytes=256 << 20)
    first = value(10)
    later = value(10, old=first, now_ms=START_MS + 1_000)
    for number in range(2 * SETTLED_PER_SLICE):
        engine.put(0, key_of(number), first)
        engine.put(0, key_of(number), later)
    assert len(engine.store.index.pending) == SETTLED_PER_SLICE
    engine.put(0, key_of(number), value(10, old=later, now_ms=START_MS + 1_000))
    assert key_of(number) in engine.store.index.pending
    assert engine.replica.check_trees(0)


def test_catching_up_takes_slices_and_ends_despite_further_writes() -> None:
    engine, count = engine_of(limit_bytes=256 << 20), SETTLE_COUNT + 100

    def write() -> None:
        for number in range(count):
            engine.put(0, key_of(number), value(1, old=engine.peek(0, key_of(number))))

    write()
    write()
    assert (engine.replica.catch_up(), len(engine.store.index.pending)) == (False, 100)
    write()
    assert engine.replica.catch_up()
    assert engine.replica.check_trees(0)


def test_updates_are_immediate_when_the_deferred_list_is_full() -> None:
    engine = engine_of(limit_bytes=1 << 20)
    limit = engine.store.index.pending_limit
    assert limit * PENDING_BYTES < 1 << 20
    for number in range(limit + 50):
        first = value(1)
        engine.put(0, key_of(number), first)
        engine.put(0, key_of(number), value(1, old=first))
        assert len(engine.store.index.pending) <= limit
    assert engine.replica.check_trees(0)


def test_accounting_stays_correct_when_a_tree_grows_with_deferred_updates() -> None:
    engine = engine_of(1, limit_bytes=8 << 20)
    for number in [*range(1_000), *range(100)]:
        engine.put(0, key_of(number), value(old=engine.peek(0, key_of(number))))
    engine.cleanup.collect(START_MS)
    assert engine.budget.used_bytes == engine.store.usage().total_bytes
