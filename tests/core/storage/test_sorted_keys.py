"""Sorted key indexes match a sort under concurrent writes. Their number and each step of their work are bounded."""

from functools import cache
from itertools import islice

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.core.storage import sorted_keys
from dynacache.core.storage.sorted_keys import IDLE_MS, ORDERS_LIMIT_COUNT, RUN_COUNT, SortedKeys
from tests.core.storage.builders import table_of
from tests.core.storage.ordering import RECORD, ordered

KEYS = st.lists(st.sampled_from([0, 1, 2, 255]), min_size=2, max_size=4).map(bytes)
MANY = [b"%06d" % number for number in range(3 * RUN_COUNT)]


@cache
def many():
    """Return a table whose shards all hold the same keys."""
    table, queue = table_of(1)
    for key in MANY:
        table.insert(0, key, RECORD, queue)
    table.shards[:] *= 5 * ORDERS_LIMIT_COUNT
    return table


@given(st.sets(KEYS), st.lists(st.tuples(KEYS, st.integers(0, 2), KEYS | st.just(b""))))
def test_a_sorted_index_follows_its_table(keys: set[bytes], steps: list[tuple[bytes, int, bytes]]) -> None:
    table, queue = table_of()
    for key in keys:
        table.insert(0, key, RECORD, queue)
    orders = SortedKeys(table)
    with pytest.MonkeyPatch.context() as scaled:
        scaled.setattr(sorted_keys, "SMALL_COUNT", 2)
        scaled.setattr(sorted_keys, "RUN_COUNT", 3)
        for changed, length, after in steps * 3:
            keys ^= {changed}
            if not table.remove(0, changed):
                table.insert(0, changed, RECORD, queue)
            if changed in keys and orders.kept:
                orders.arrived(0, changed)
            prefix = changed[:length]
            wanted = [key for key in keys if key.startswith(prefix) and (prefix or key[0] or not key[1])]
            found = [key for key in ordered(orders, prefix, after) if key in keys]
            assert found == sorted(key for key in wanted if key > after)


def test_no_call_handles_more_keys_because_the_partition_is_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_keys, "RUN_COUNT", 32)
    orders, unpacked, original = SortedKeys(many()), [0], sorted_keys._Order._sorted

    def counted(order, *arguments):
        unpacked[-1] += len(keys := original(order, *arguments))
        return keys

    monkeypatch.setattr(sorted_keys._Order, "_sorted", counted)
    while (found := orders.behind(0, b"", MANY[999], 0)) is None:
        unpacked.append(0)
    assert list(islice(found[0], 10)) == MANY[1_000:1_010]
    assert len(unpacked) > len(MANY) // 64
    assert max(unpacked) < 300
    assert unpacked[-1] < 64
    for key in MANY:
        orders.arrived(0, key + b"+")
    assert max(block.tell() for block in orders.kept[0].blocks) <= 8 * 32


def test_all_scans_progress_when_there_are_more_scans_than_indexes() -> None:
    orders, waiting = SortedKeys(many()), list(range(5 * ORDERS_LIMIT_COUNT))
    for _ in range(100):
        waiting = [each for each in waiting if orders.behind(each, b"", b"", 0) is None]
        assert len(orders.kept) <= ORDERS_LIMIT_COUNT
    assert waiting == []


def test_an_unused_index_is_freed_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_keys, "FREED_COUNT", 1)
    orders = SortedKeys(many())
    ordered(orders)
    orders.tend(IDLE_MS - 1)
    assert list(orders.kept) == [0]
    orders.tend(IDLE_MS)
    assert not orders.kept
    (order,) = orders.dropped
    blocks = list(order.blocks)
    for left in range(len(blocks), 0, -1):
        assert sum(not block.closed for block in blocks) == left
        orders.tend(IDLE_MS)
    assert not orders.dropped
    assert all(block.closed for block in blocks)


def test_the_longest_keys_fit_among_the_shortest() -> None:
    table, queue = table_of()
    keys = [*MANY, *(b"%06d" % (number % 7) + b"%0*d" % (KEY_LIMIT_BYTES - 6, number) for number in range(500))]
    for key in keys:
        table.insert(0, key, RECORD, queue)
    assert ordered(SortedKeys(table)) == sorted(keys)


def test_an_index_is_dropped_before_it_exceeds_twice_its_initial_size() -> None:
    orders = SortedKeys(many())
    ordered(orders)
    for key in MANY:
        orders.arrived(0, key)
    assert ordered(orders) == MANY
    orders.arrived(0, b"one more")
    assert not orders.kept


def test_more_orders_are_kept_while_they_fit_in_their_memory():
    orders = SortedKeys(many(), 64 << 20)
    partitions = range(2 * ORDERS_LIMIT_COUNT)
    for partition in partitions:
        while orders.behind(partition, b"", b"", 0) is None:
            pass
    assert all(orders.behind(partition, b"", b"", 0) for partition in partitions)
