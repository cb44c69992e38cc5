"""A partition is transferred in pages, despite concurrent changes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.storage.eviction.ghost_shard import Ghost
from dynacache.core.storage.memory.workspace import Workspace
from dynacache.core.storage.snapshot import PACKED_GHOST_BYTES, PAGE_LOOKS_COUNT, Snapshot, pack_ghosts, unpack_ghosts
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone, value

GHOSTS: list[Ghost] = [(number << 50, number << 16, number * 16, number) for number in range(1, 8)]


def read(snapshot: Snapshot, limit_bytes: int) -> tuple[list[bytes], bytes, int]:
    """Return all records, all ghosts and the number of pages."""
    records, ghosts, cursor, pages = [], b"", 0, 0
    while True:
        some, others, following = snapshot.page(cursor, limit_bytes, lambda _: True)
        assert snapshot.page(cursor, limit_bytes, lambda _: True)[:2] == (some, others), (
            "a cursor may be asked for again"
        )
        assert len(some) <= 2 or sum(map(len, some)) + len(others) <= limit_bytes
        pages += 1
        records += some
        ghosts += others
        if following is None:
            return records, ghosts, pages
        assert following > cursor
        cursor = following


@given(st.integers(1, 3_000), st.integers(0, 12), st.integers(0, 5), st.integers(0, 7))
def test_everything_is_in_exactly_one_page_whatever_its_size(
    limit_bytes: int, live: int, deleted: int, ghosts: int
) -> None:
    engine = engine_of()
    for number in range(live):
        engine.put(0, key_of(number), value(number * 40))
    for number in range(deleted):
        engine.put(0, key_of(100 + number), tombstone())
    for ghost in GHOSTS[:ghosts]:
        engine.store.add_ghost(0, ghost)
    snapshot = engine.replica.snapshot(0)
    records, remembered, pages = read(snapshot, limit_bytes)
    expected = [(key, packed.strip_local(record)) for key, record in engine.store.items(0)]
    assert sorted(zip(records[::2], records[1::2], strict=True)) == sorted(expected)
    assert unpack_ghosts(remembered) == GHOSTS[:ghosts]
    assert pages <= max(1, live + deleted + ghosts)


def test_a_key_that_stays_is_in_one_page_while_the_partition_grows_and_a_page_examines_few():
    engine = engine_of(1)
    for number in range(5_000):
        engine.put(0, key_of(number), value(1))
    snapshot, cursor, keys, pages = engine.replica.snapshot(0), 0, [], 0
    while cursor is not None:
        records, _, cursor = snapshot.page(cursor, 1 << 30, lambda _: True)
        assert len(records) <= 2 * PAGE_LOOKS_COUNT
        keys, pages = keys + records[::2], pages + 1
        for number in range(1_000):
            engine.put(0, b"new:%d:%d" % (pages, number), value(1))
    assert sorted(key for key in keys if key.startswith(b"key")) == sorted(map(key_of, range(5_000)))


def test_an_empty_partition_has_one_empty_page() -> None:
    assert engine_of().replica.snapshot(2).page(0, 1_000, lambda _: True) == ([], b"", None)


def test_an_unknown_cursor_is_refused() -> None:
    for cursor in (-1, 1):
        with pytest.raises(ValueError, match="cursor"):
            engine_of().replica.snapshot(0).page(cursor, 1_000, lambda _: True)


def test_malformed_ghosts_are_refused() -> None:
    content = pack_ghosts(GHOSTS)
    assert len(content) == len(GHOSTS) * PACKED_GHOST_BYTES
    for bad in (content[:-1], "text", None):
        with pytest.raises(ValueError, match="ghosts"):
            unpack_ghosts(bad)  # type: ignore[arg-type]


def test_what_is_evicted_or_reaped_early_between_two_pages_is_in_a_later_one() -> None:
    source, target = engine_of(gc_grace_min_ms=1_000), engine_of()
    for number in range(6):
        source.put(1, key_of(number), packed.strip_local(value() if number else tombstone()))
    source.tombstones.confirmed = lambda partition, prefix: True
    snapshot = source.replica.snapshot(1)
    while source.peek(1, key_of(3)) is not None:
        source.evictor.evict_one()
    source.cleanup.collect(START_MS + 60_000)
    assert source.statistics().reaped_early == 1
    cursor: int | None = 0
    while cursor is not None:
        records, ghosts, cursor = snapshot.page(cursor, 1, lambda _: True)
        for place in range(0, len(records), 2):
            target.merge_cold(1, records[place], records[place + 1], START_MS + 60_000)
        list(target.replica.take_ghosts(1, unpack_ghosts(ghosts)))
    assert target.replica.root(1) == source.replica.root(1)
    assert target.absence.missing(1, key_of(3)) == source.absence.missing(1, key_of(3)) == START_MS << 16
    assert target.absence.superseded_before(1, key_of(0)) == START_MS << 16


@pytest.mark.parametrize("ghosts_first", [False, True])
def test_of_two_sources_the_one_that_has_evicted_a_newer_version_counts_in_either_order(ghosts_first: bool) -> None:
    source, target = engine_of(), engine_of()
    source.put(1, b"key", packed.strip_local(value(now_ms=START_MS + 10)))
    while source.peek(1, b"key") is not None:
        source.evictor.evict_one()
    ghosts = sorted(source.store.ghosts.between(1))
    if ghosts_first:
        list(target.replica.take_ghosts(1, ghosts))
        before = target.absence.superseded_before(1, b"key")
        assert before is not None
        assert packed.since(value(), before) is None
    else:
        target.put(1, b"key", value())
        list(target.replica.take_ghosts(1, ghosts))
    assert target.peek(1, b"key") is None
    assert target.absence.missing(1, b"key") == (START_MS + 10) << 16
    assert target.replica.root(1) == source.replica.root(1)
    assert target.replica.check_trees(1)


@pytest.mark.parametrize("deleted", [False, True])
def test_a_ghost_that_is_dropped_raises_the_watermark(deleted: bool) -> None:
    store = engine_of()
    store.replica.witness_many(1, [(77 << 50, 16, 5, 0, deleted)])
    store.store.drop_ghosts(1, [77 << 50])
    assert store.absence.missing(1, b"key") == 0
    assert (store.absence.watermark(1), store.absence.watermark(2)) == (5, 0)


def test_a_large_record_is_read_only_when_a_full_node_has_room_for_its_copies() -> None:
    engine = engine_of(limit_bytes=8_000_000)
    engine.put(0, key_of(0), value(400_000))
    workspace = Workspace(engine, now_s=lambda: 0.0, listings_limit_bytes=0)
    workspace.limit_bytes = engine.budget.used_bytes
    workspace.margin_bytes = 100_000
    snapshot = engine.replica.snapshot(0)
    records, _, cursor = snapshot.page(0, 4_096, workspace.has_room_to_send)
    assert records == []
    assert workspace.goal_bytes < workspace.limit_bytes
    workspace.limit_bytes += 800_000
    records, _, cursor = snapshot.page(cursor, 4_096, workspace.has_room_to_send)
    assert (records[::2], cursor) == ([key_of(0)], None)
