"""The hint store is bounded, merges the hints of a key, and never drops one that it accepted."""

from random import Random

import attrs
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import SET
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import decode
from dynacache.config import HintConfig
from dynacache.core.datatypes import sets
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.repair.hints.store import HINT_OVERHEAD_BYTES, HintStore, LostWrite
from dynacache.core.versioning import invalidation_rules
from dynacache.core.versioning.collections.record import decode_collection, encode_collection
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.invalidate import invalidate
from dynacache.core.versioning.records.page_diff import gain


def _record(value: bytes, time: int = 1, issuer: ActorIssuer | None = None) -> bytes:
    return packed.write(None, issuer or ActorIssuer(time), time << 16, 0, 1, value, time)[1]


def test_a_hint_is_found_while_it_exists() -> None:
    store = HintStore(HintConfig())
    record = _record(b"value")
    assert store.add("a", 5, b"key", record, 10, counted=True)
    assert store.find(b"key", 10) == record
    assert store.delivered("a", b"key", record)
    assert store.find(b"key", 10) is None
    assert store.targets() == []
    assert store.total_bytes == 0


def test_hints_of_one_key_are_merged() -> None:
    store = HintStore(HintConfig())
    issuer = ActorIssuer(7)
    first_local, first = packed.write(None, issuer, 1 << 16, 0, 1, b"1", 1)
    _, second = packed.write(first_local, issuer, 2 << 16, 0, 1, b"2", 2)
    store.add("a", 5, b"key", second, 10, counted=False)
    store.add("a", 5, b"key", first, 11, counted=True)
    ((_, hint),) = store.batch("a", 10, 1_000)
    assert hint.record == second
    assert hint.counted, "once counted, always counted"
    assert hint.stored_ms == 10, "a hint's life starts with its first record"


def test_the_budget_refuses_and_drops_nothing() -> None:
    size = 3 + len(_record(b"x" * 100)) + HINT_OVERHEAD_BYTES
    store = HintStore(HintConfig(target_limit_bytes=2 * size, limit_bytes=3 * size))
    assert store.add("a", 1, b"k-1", _record(b"x" * 100), 0, counted=True)
    assert store.add("a", 1, b"k-2", _record(b"x" * 100), 0, counted=True)
    assert not store.add("a", 1, b"k-3", _record(b"x" * 100), 0, counted=True)
    assert store.add("b", 1, b"k-1", _record(b"x" * 100), 0, counted=True)
    assert not store.add("c", 1, b"k-1", _record(b"x" * 100), 0, counted=True)
    assert store.counts() == {"a": 2, "b": 1}


def test_the_count_limit_holds() -> None:
    store = HintStore(HintConfig(target_limit_count=2))
    assert [store.add("a", 1, b"%d" % index, _record(b"v"), 0, counted=False) for index in range(3)] == [
        True,
        True,
        False,
    ]


def test_a_batch_holds_at_least_one_and_the_oldest_first() -> None:
    store = HintStore(HintConfig())
    for index in range(5):
        store.add("a", 1, b"%d" % index, _record(b"x" * 100), index, counted=False)
    assert [key for key, _ in store.batch("a", 3, 10_000)] == [b"0", b"1", b"2"]
    assert [key for key, _ in store.batch("a", 3, 1)] == [b"0"]


def test_the_oldest_hint_of_any_target_counts() -> None:
    store = HintStore(HintConfig())
    store.add("a", 1, b"new", _record(b"v"), 50, counted=False)
    store.add("b", 1, b"old", _record(b"v"), 10, counted=False)
    assert not store.has_older(9)
    assert store.has_older(10)


def test_an_abandoned_write_is_remembered_within_the_limit_if_it_was_counted() -> None:
    record = _record(b"v")
    store = HintStore(HintConfig(limit_bytes=2 * (1 + len(record) + HINT_OVERHEAD_BYTES)))
    for key, counted in (b"1", True), (b"2", False):
        store.add("a", 1, key, record, 0, counted=counted)
        store.abandon("a", key, store.get("a", key))
    lost = LostWrite(b"1", 1, packed.time_of(record))
    assert list(store.lost_writes.walk()) == [lost]
    assert store.add("a", 1, b"3", record, 0, counted=True)
    assert not store.add("a", 1, b"4", record, 0, counted=True)
    store.lost_writes.remove(lost._replace(time=lost.time - 1))
    assert store.lost_writes.size_bytes, "an answer about an older write does not count"
    store.lost_writes.remove(lost)
    assert store.add("a", 1, b"4", record, 0, counted=True)


def test_hints_are_found_by_key_and_summed_up_by_target() -> None:
    store = HintStore(HintConfig())
    store.add("a", 1, b"key", _record(b"v"), 1_000, counted=True)
    store.add("b", 1, b"key", _record(b"v"), 2_000, counted=False)
    store.add("b", 1, b"other", _record(b"v"), 3_000, counted=False)
    assert [target for target, _ in store.of_key(b"key")] == ["a", "b"]
    assert sorted(store.keys("b")) == [b"key", b"other"]
    rows = store.summary(4_000)
    assert [(row["target"], row["hints"], row["oldest_age_ms"]) for row in rows] == [("a", 1, 3_000), ("b", 2, 2_000)]
    assert sum(row["bytes"] for row in rows) == store.total_bytes


_KEYS = st.sampled_from([b"a", b"b", b"c"])
_TARGETS = st.sampled_from(["n1", "n2"])


@given(st.lists(st.tuples(st.booleans(), _TARGETS, _KEYS, st.binary(max_size=300)), max_size=60))
def test_accounting_equals_a_recount(steps: list[tuple[bool, str, bytes, bytes]]) -> None:
    store = HintStore(HintConfig(target_limit_bytes=1_500, limit_bytes=2_200))
    for time, (adding, target, key, value) in enumerate(steps, start=1):
        if adding:
            store.add(target, 1, key, _record(value, time), time, counted=False)
        else:
            store.remove(target, key)
        assert store.total_bytes == store.recount_bytes() <= 2_200


def test_a_key_hinted_for_two_owners_is_found_whole_and_reuses_no_dot() -> None:
    store = HintStore(HintConfig())
    issuer = ActorIssuer(7)
    dots = set()
    for time, target in enumerate(["a", "b", "a", "b", "b", "a"], start=1):
        local, _ = packed.write(store.find(b"key", 10), issuer, time << 16, 0, 1, b"%d" % time, time)
        assert store.add(target, 5, b"key", local, time, counted=True)
        dots.add(packed.live_dot(local))
        if time == 4:
            store.remove("b", b"key")
        found = store.find(b"key", 10)
        assert found is not None
        assert time == 4 or found == local
    assert len(dots) == 6
    assert store.total_bytes == store.recount_bytes()


def test_writing_over_a_received_hint_does_not_grow_the_clock() -> None:
    store = HintStore(HintConfig())
    issuer = ActorIssuer(7)
    store.add("a", 5, b"key", _record(b"from a peer"), 10, counted=True)
    for time in range(2, 50):
        local, _ = packed.write(store.find(b"key", 10), issuer, time << 16, 0, 1, b"value", time)
        assert store.add("a", 5, b"key", local, time, counted=True)
        assert local[3] == 2, "the peer's actor and ours"
    assert store.total_bytes == store.recount_bytes()


def test_a_hint_follows_what_its_holder_learns_of_the_key() -> None:
    """Otherwise a hint outlives its successor once every owner has evicted that."""
    store = HintStore(HintConfig())
    issuer = ActorIssuer(7)
    first_local, first = packed.write(None, issuer, 1 << 16, 0, 1, b"1", 1)
    _, second = packed.write(first_local, issuer, 2 << 16, 0, 1, b"22", 2)
    store.add("a", 5, b"key", first, 10, counted=True)
    store.refresh(b"other", second, 10)
    assert store.find(b"key", 10) == first
    store.refresh(b"key", second, 10)
    assert store.find(b"key", 10) == second
    assert store.total_bytes == store.recount_bytes()


def _lives_of_a_set() -> tuple[bytes, bytes]:
    """Return a set that expires at 10 s, and the delta that recreates it at another node 5 s later."""
    return _life_of_a_set(5_000, b"old", 10_000), _life_of_a_set(15_000, b"new", 20_000)


def _life_of_a_set(now_ms: int, member: bytes, expire_ms: int) -> bytes:
    performed = perform(
        None, b"key", SET, sets.add, [[member]], issuer=ActorIssuer(now_ms), time=now_ms << 16, now_ms=now_ms,
        terms=Terms(first_expire_ms=expire_ms), random=Random(1), sorted_views=SortedViews.standalone(),
        history_unknown=True,
    )  # fmt: skip
    assert performed.replica is not None
    return performed.replica


def _members(record: bytes | None, now_ms: int) -> list[bytes]:
    call = Call(now_ms << 16, now_ms, 1, None, Random(1))
    found: list[bytes] = inspect(record, b"key", SET, sets.list_members, [], call, SortedViews.standalone())
    return found


def test_a_repair_delta_removes_no_members_through_a_hint() -> None:
    """Such a delta's clock covers the whole collection.

    A hint that took the clock without the members would remove them.
    """
    issuer, record, written = ActorIssuer(1), None, []
    for time, member in enumerate([b"a", b"b", b"c", b"d"], 1):
        performed = perform(
            record, b"key", SET, sets.add, [[member]], issuer=issuer, time=time << 16, now_ms=time, terms=Terms(),
            random=Random(1), sorted_views=SortedViews.standalone(),
        )  # fmt: skip
        assert performed.local is not None
        assert performed.replica is not None
        record = performed.local
        written.append((packed.wire(record), performed.replica))
    (behind, _), _, (held, change), (whole, _) = written
    store = HintStore(HintConfig())
    store.add("a", 5, b"key", change, 10, counted=True)
    store.refresh(b"key", gain(held, whole), 10)
    hinted = store.find(b"key", 10)
    assert hinted is not None
    assert sorted(_members(packed.merge(packed.merge(behind, hinted), whole), 10)) == [b"a", b"b", b"c", b"d"]


@pytest.mark.parametrize("is_late", [False, True])
def test_an_expired_collection_is_not_revived_by_the_next(is_late: bool) -> None:
    old, new = _lives_of_a_set()
    first, second = (new, old) if is_late else (old, new)
    for way in ("add", "refresh", "find"):
        store = HintStore(HintConfig())
        store.add("a", 5, b"key", first, 5_000, counted=True)
        if way == "refresh":
            store.refresh(b"key", second, 15_000)
        else:
            store.add("a" if way == "add" else "b", 5, b"key", second, 15_000, counted=True)
        assert _members(store.find(b"key", 15_000), 15_000) == [b"new"]
        assert store.total_bytes == store.recount_bytes()


def _writes_of_a_set(*ends_ms: int | None) -> list[tuple[bytes, bytes]]:
    """Return a replica's record and delta after each of some writes, a second apart.

    Each write sets the expiry, or keeps it for None.
    """
    issuer, record, written = ActorIssuer(1), None, []
    for number, end_ms in enumerate(ends_ms, 1):
        performed = perform(
            record, b"key", SET, sets.add, [[b"%d" % number]], issuer=issuer, time=number * 1_000 << 16,
            now_ms=number * 1_000, terms=Terms(expire_ms=end_ms), random=Random(1),
            sorted_views=SortedViews.standalone(),
        )  # fmt: skip
        assert performed.local is not None
        assert performed.replica is not None
        record = performed.local
        written.append((packed.wire(record), performed.replica))
    return written


def test_a_late_superseded_delta_keeps_nothing_alive() -> None:
    """The hint missed the delta that set a TTL, and then receives the earlier one that had none."""
    (_, endless), _, (held, last) = _writes_of_a_set(0, 10_000, None)
    store = HintStore(HintConfig())
    store.add("a", 5, b"key", last, 3_000, counted=True)
    store.refresh(b"key", endless, 4_000, held)
    assert store.find(b"key", 4_000) == last
    store.refresh(b"key", _life_of_a_set(15_000, b"new", 20_000), 15_000)
    assert _members(store.find(b"key", 15_000), 15_000) == [b"new"]


def test_a_late_delta_supersedes_its_predecessor_if_its_successor_is_known() -> None:
    (_, first), (_, second), (held, last) = _writes_of_a_set(0, 10_000, None)
    store = HintStore(HintConfig())
    store.add("a", 5, b"key", first, 1_000, counted=True)
    store.refresh(b"key", last, 3_000, held)
    assert len(decode(store.find(b"key", 3_000) or b"").dots) == 2
    store.refresh(b"key", second, 4_000, held)
    assert decode(store.find(b"key", 4_000) or b"").dots.keys() == decode(last).dots.keys()


def test_a_late_hint_expires_by_the_current_time() -> None:
    """A write that nobody acknowledged becomes a hint at its deadline, as old as the write is then."""
    old, new = _lives_of_a_set()
    store = HintStore(HintConfig())
    store.add("a", 5, b"key", new, 15_000, counted=True)
    store.add("a", 5, b"key", old, 15_000, counted=False, age_ms=10_000)
    store.add("b", 5, b"key", old, 15_000, counted=False, age_ms=10_000)
    assert _members(store.find(b"key", 15_000), 15_000) == [b"new"]
    assert [hint.stored_ms for _, hint in store.of_key(b"key")] == [15_000, 5_000]


def test_an_invalidated_collection_does_not_keep_later_expired_ones_alive() -> None:
    """A persistent set is invalidated, and the next two expire.

    Their members must not reach the fourth through a hint.
    """
    old, new = _lives_of_a_set()
    endless = _life_of_a_set(1_000, b"endless", 0)

    def uninvalidated(_: bytes, record: bytes) -> bytes | None:
        return invalidate(
            record,
            lambda version: invalidation_rules.GUARDED if version.time <= 2_000 << 16 else invalidation_rules.ALIVE,
        )

    store = HintStore(HintConfig(), uninvalidated)
    for now_ms, record in ((1_000, endless), (5_000, old), (15_000, new)):
        store.add("a", 5, b"key", record, now_ms, counted=True)
    ((_, hint),) = store.of_key(b"key")
    assert _members(hint.record, 15_000) == [b"new"]
    assert store.total_bytes == store.recount_bytes()


def test_increments_of_an_expired_counter_are_not_in_the_next() -> None:
    store = HintStore(HintConfig())
    for now_ms, delta in ((5_000, 10), (15_000, 1)):
        _, sent, _ = increment(None, ActorIssuer(now_ms), delta, now_ms << 16, now_ms + 5_000, now_ms, True)
        store.add("a", 5, b"key", sent, now_ms, counted=True)
    found = store.find(b"key", 15_000)
    assert increment(found, ActorIssuer(7), 1, 15_001 << 16, 0, 15_001)[2] == 2


def test_a_collection_without_a_tombstone_makes_way_for_the_next() -> None:
    old, new = (_never_outlived(record) for record in _lives_of_a_set())
    for records in ((old, new), (new, old)):
        store = HintStore(HintConfig())
        for record in records:
            assert store.admits("a", [(b"key", record)], 15_000)
            assert store.add("a", 5, b"key", record, 15_000, counted=True)
        assert store.find(b"key", 15_000) == new
        assert store.find(b"key", 20_000) is None


@given(st.lists(st.tuples(st.integers(0, 60), st.integers(0, 60)), min_size=1, max_size=4), st.integers(0, 60))
@example([(10, 50), (50, 10)], 0)
def test_records_admitted_together_are_all_accepted(sizes: list[tuple[int, int]], spare_bytes: int) -> None:
    """One hint may grow before another shrinks."""
    store, issuer, coming = HintStore(HintConfig()), ActorIssuer(7), []
    for place, (before, after) in enumerate(sizes):
        local, held = packed.write(None, issuer, 1 << 16, 0, 1, bytes(before), 1)
        store.add("a", 5, b"%d" % place, held, 10, counted=True)
        coming.append((b"%d" % place, packed.write(local, issuer, 2 << 16, 0, 1, bytes(after), 2)[1]))
    store.settings = HintConfig(target_limit_bytes=store.total_bytes + spare_bytes)
    admitted = store.admits("a", coming, 10)
    assert admitted == all(store.add("a", 5, key, record, 10, counted=True) for key, record in coming)


def _never_outlived(record: bytes) -> bytes:
    collection = decode_collection(record)
    dots = {dot: attrs.evolve(version, flags=0) for dot, version in collection.state.dots.items()}
    return encode_collection(attrs.evolve(collection, state=attrs.evolve(collection.state, dots=dots)), 0)


def test_outdated_hints_go_at_once_for_readers_and_in_slices_from_memory() -> None:
    store, asked = HintStore(HintConfig()), []
    keys = [b"%d" % number for number in range(100)]
    for key in keys:
        assert store.add("a", 5, key, _record(b"old"), 10, counted=True)
    assert store.add("b", 5, b"1", _record(b"old"), 10, counted=True)
    store.start_revalidation(lambda target, key, hint: asked.append((target, key)) or int(key) % 2 == 1)
    assert not asked
    assert [bool(store.find(key, 10)) for key in keys[:4]] == [True, False, True, False]
    assert store.add("a", 5, b"5", newer := _record(b"new", 2), 10, counted=True)
    assert store.add("a", 5, b"101", newer, 10, counted=True)
    while store.is_revalidating:
        before = len(asked)
        store.continue_revalidation(10)
        assert len(asked) <= before + 10
    assert len(asked) == len(set(asked)) == 101
    assert {key for _, key, _ in store.items()} == {*keys[::2], b"5", b"101"}
    assert store.find(b"5", 10) == newer, "it merged with nothing"
    assert store.total_bytes == store.recount_bytes()
