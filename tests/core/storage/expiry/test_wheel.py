"""Timers stay small and are served in slices. ``test_tables`` compares them with a dictionary."""

from tests.core.storage.builders import START_MS, key_of, table_of, value


def timer_count(table):
    return sum(len(segment.timers) for segment in filter(None, table.log.segments))


def test_rewriting_a_ttl_and_removing_keys_leaves_no_timers_behind():
    table, queue = table_of()
    table.insert(0, b"key", value(ttl_ms=1_000), queue)
    for number in range(2_000):
        table.replace(0, b"key", value(ttl_ms=number * 7_919 % 1_000 * 1_000))
        assert timer_count(table) <= 1
    for number in range(2_000):
        table.insert(1, key_of(number), value(ttl_ms=10**9), queue)
        table.remove(1, key_of(number))
    assert timer_count(table) < 50


def test_entries_are_taken_in_slices_in_their_second_and_large_ones_count_more():
    table, queue = table_of()
    for number in range(1_000):
        table.insert(0, key_of(number), value(40_000 if number >= 990 else 1, ttl_ms=1_500), queue)
    assert table.wheel.next_due_ms() == START_MS + 2_000
    assert table.wheel.take(START_MS + 1_999, 100) == ([], 0)
    assert table.wheel.due_count(START_MS + 2_000) == 1_000
    slices = list(iter(lambda: table.wheel.take(START_MS + 2_000, 50)[0], []))
    assert sorted(entry[3] for taken in slices for entry in taken) == sorted(map(key_of, range(1_000)))
    assert all(len(taken) <= 50 and sum(entry[4] for entry in taken) < 250_000 for taken in slices)
    assert table.wheel.due_count(START_MS + 2_000) == 0
