"""The counter loses no increment, checks bounds and types first, and has one expiry."""

import msgpack
import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.kernel import BLIND, MAY_BE_OUTLIVED, RAW, TOMBSTONE
from dynacache.common.versioning.layout import decode
from dynacache.common.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest, WrongType
from tests.core.datatypes.counters import NOW, add, number, put, view, wire
from tests.old_records import undated_ttls

# Sums.


def test_increments_of_one_replica_keep_one_cell() -> None:
    by = ActorIssuer(1)
    record = None
    for delta in (5, -2, 10):
        record = add(record, by, delta)
    assert record is not None
    assert number(record) == 13
    assert len(decode(record).dots) == 1


def test_increments_at_several_replicas_add_up_in_any_order() -> None:
    records = [wire(add(None, ActorIssuer(n), 10**n)) for n in range(1, 4)]
    first = packed.merge(packed.merge(records[0], records[1]), records[2])
    second = packed.merge(records[2], packed.merge(records[1], records[0]))
    assert first == second
    assert number(first) == 1110


def test_an_evicted_replica_uses_a_new_actor_and_counts_nothing_twice() -> None:
    by = ActorIssuer(1)
    before = wire(add(add(None, by, 5), by, 5))
    after = add(None, by, 1)
    merged = packed.merge(after, before)
    assert number(merged) == 11
    assert number(add(merged, by, 1)) == 12


def test_floats_and_integers_mix() -> None:
    by = ActorIssuer(1)
    record = add(add(None, by, 1), by, 0.5)
    merged = packed.merge(record, wire(add(None, ActorIssuer(2), 2)))
    assert number(merged) == 3.5


# A counter over a value, and a value over a counter.


def test_an_increment_of_a_stored_integer_adds_to_it() -> None:
    by = ActorIssuer(1)
    record = add(add(put(None, by, 10), by, 1), by, 1)
    assert number(record) == 12
    assert not view(record).siblings


@pytest.mark.parametrize("value", ["5x", True, None, [1], b"5x"])
def test_an_increment_of_anything_else_is_refused(value: object) -> None:
    by = ActorIssuer(1)
    record = put(None, by, value)
    with pytest.raises(WrongType, match="cannot increment"):
        add(record, by)


def test_raw_bytes_are_not_a_number() -> None:
    by = ActorIssuer(1)
    record = packed.write(None, by, 1, 0, RAW, b"\x05", NOW)[0]
    with pytest.raises(WrongType):
        add(record, by)


def test_a_set_replaces_the_increments_it_saw_and_keeps_those_it_did_not() -> None:
    a, b = ActorIssuer(1), ActorIssuer(2)
    seen = add(None, a, 5)
    unseen = wire(add(wire(seen), b, 7, time=2))
    reset = put(seen, a, 100, time=3)
    assert number(reset) == 100
    assert number(packed.merge(reset, unseen)) == 107


def test_of_a_concurrent_text_and_increments_the_newest_wins() -> None:
    text, cell = wire(put(None, ActorIssuer(1), "text", time=5)), wire(add(None, ActorIssuer(2), 3, time=4))
    seen = view(packed.merge(text, cell))
    assert msgpack.unpackb(seen.payload) == "text"
    assert [msgpack.unpackb(sibling.payload) for sibling in seen.siblings] == [3]
    later = wire(add(None, ActorIssuer(3), 4, time=6))
    seen = view(packed.merge(packed.merge(text, cell), later))
    assert msgpack.unpackb(seen.payload) == 7
    assert [msgpack.unpackb(sibling.payload) for sibling in seen.siblings] == ["text"]


# Deletes.


def test_a_delete_removes_the_cells_it_saw_and_a_concurrent_increment_survives() -> None:
    a, b = ActorIssuer(1), ActorIssuer(2)
    held = wire(add(None, a, 5))
    deleted = wire(packed.delete(held, b, 9, NOW)[1])
    assert number(deleted) is None
    concurrent = wire(add(held, ActorIssuer(3), 2, time=3))
    assert number(packed.merge(deleted, concurrent)) == 2


def test_an_increment_after_a_delete_starts_from_zero() -> None:
    by = ActorIssuer(1)
    record = packed.delete(add(None, by, 5), by, 2, NOW)[0]
    again = add(record, by, 3, time=3)
    assert number(again) == 3
    assert [version.kind for version in decode(again).dots.values()] != [TOMBSTONE]


def test_what_a_blind_delete_hid_stays_hidden_after_the_next_increment() -> None:
    by = ActorIssuer(1)
    old = wire(add(None, ActorIssuer(2), 50, time=1))
    record = packed.delete(None, by, 5, NOW, None, True)[0]
    again = add(record, by, 3, time=6)
    assert number(again) == 3
    assert number(packed.merge(again, old)) == 3
    assert any(version.flags & BLIND for version in decode(again).dots.values())


def test_an_own_cell_that_a_blind_delete_hid_does_not_come_back_with_the_next_increment() -> None:
    by = ActorIssuer(1)
    record = packed.merge(add(None, by, 5, time=1), packed.delete(None, ActorIssuer(2), 4, NOW, None, True)[1])
    assert number(record) is None
    assert number(add(record, by, 3, time=6)) == 3


# Bounds.


@pytest.mark.parametrize("delta", [float("nan"), float("inf"), 2**63, -(2**63) - 1, True])
def test_an_invalid_delta_is_refused(delta: int | float) -> None:
    with pytest.raises(InvalidRequest, match="increment by"):
        add(None, ActorIssuer(1), delta)


@pytest.mark.parametrize(("first", "second"), [(INTEGER_MAXIMUM, 1), (INTEGER_MINIMUM, -1), (1.7e308, 1.7e308)])
def test_an_increment_beyond_the_bounds_is_refused(first: int | float, second: int | float) -> None:
    by = ActorIssuer(1)
    record = add(None, by, first)
    with pytest.raises(InvalidRequest, match="overflow"):
        add(record, by, second)
    assert number(record) == first


def test_the_bounds_hold_for_the_sum_of_all_cells_and_for_each() -> None:
    a, b = ActorIssuer(1), ActorIssuer(2)
    large = wire(add(None, a, INTEGER_MAXIMUM))
    with pytest.raises(InvalidRequest):
        add(large, b, 1)
    balanced = packed.merge(add(None, b, INTEGER_MINIMUM), large)
    with pytest.raises(InvalidRequest):
        add(balanced, b, -1)


def test_a_sum_beyond_the_bounds_by_merging_is_clamped_when_read() -> None:
    merged = packed.merge(*(wire(add(None, ActorIssuer(n), INTEGER_MAXIMUM)) for n in (1, 2)))
    assert number(merged) == INTEGER_MAXIMUM
    with pytest.raises(InvalidRequest):
        add(merged, ActorIssuer(3), 1)


# Expiry.


def test_an_increment_without_expiry_keeps_the_one_the_key_has() -> None:
    by = ActorIssuer(1)
    record = add(add(None, by, 1, expire_ms=NOW + 50), by, 1)
    assert view(record).expire_ms == NOW + 50
    assert view(add(put(None, by, 5, expire_ms=NOW + 70), by)).expire_ms == NOW + 70
    assert view(add(put(None, by, 5), by)).expire_ms == 0


def test_the_cells_of_a_counter_expire_together_at_the_latest() -> None:
    a, b = ActorIssuer(1), ActorIssuer(2)
    merged = packed.merge(add(None, a, 1, expire_ms=NOW + 50), wire(add(None, b, 2, expire_ms=NOW + 90)))
    assert view(merged).expire_ms == NOW + 90
    assert number(merged, NOW + 89) == 3
    assert packed.clean(merged, NOW + 89) is merged
    assert number(merged, NOW + 90) is None
    assert packed.clean(merged, NOW + 90) is None


@pytest.mark.parametrize(("is_undated", "expire_ms"), [(True, 0), (False, NOW + 50)])
def test_a_cell_that_names_no_ttl_follows_a_dated_one(is_undated, expire_ms) -> None:
    with undated_ttls(is_undated):
        first = increment(None, ActorIssuer(1), 1, 1, NOW + 50, NOW)[0]
        second = increment(None, ActorIssuer(2), 2, 2, 0, NOW)[1]
    merged = packed.merge(first, second)
    assert (number(merged), view(merged).expire_ms) == (3, expire_ms)


def test_an_increment_after_the_expiry_starts_from_zero() -> None:
    by = ActorIssuer(1)
    record = add(None, by, 5, expire_ms=NOW + 50)
    again = add(record, by, 2, expire_ms=NOW + 900, now_ms=NOW + 60)
    assert number(again, NOW + 60) == 2
    assert decode(again).context == {(1, by.writer): 2}
    over = add(put(None, by, 7, expire_ms=NOW + 50), by, 2, time=2, now_ms=NOW + 60)
    assert number(over, NOW + 60) == 2


def test_a_counter_that_older_versions_may_outlive_is_flagged() -> None:
    by = ActorIssuer(1)
    doubtful = increment(None, by, 1, 1, NOW + 50, NOW, history_unknown=True)[0]
    assert packed.clean(doubtful, NOW + 50) is not None
    shorter = add(put(None, by, 5), by, 1, expire_ms=NOW + 50)
    assert [v.flags & MAY_BE_OUTLIVED for v in decode(shorter).dots.values()] == [MAY_BE_OUTLIVED] * 2


def test_a_touch_extends_a_counter_over_a_value() -> None:
    by = ActorIssuer(1)
    record = packed.touch(add(put(None, by, 10, expire_ms=NOW + 50), by, 1), NOW + 500)
    assert number(record, NOW + 499) == 11
    assert number(record, NOW + 500) is None
