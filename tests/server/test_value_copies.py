"""Counts the copies of a large value on the heap. The store's own copy is mapped memory, which is not traced."""

import tracemalloc
from contextlib import contextmanager
from random import Random

import pytest

from dynacache.core.datatypes.reading import read
from dynacache.core.persistence.snapshot import snapshot_slices
from dynacache.core.storage.memory.workspace import Use, Workspace
from dynacache.core.versioning.records import packed
from dynacache.errors import WrongType
from dynacache.server.transport import Transport
from tests.core.persistence.lone import Lone, disk_of, files_of
from tests.core.storage.builders import START_MS, engine_of, value
from tests.server.lockstep import lockstep

SIZE = 4_000_000
LARGE = Random(1).randbytes(SIZE)


@contextmanager
def at_most(copies):
    tracemalloc.start()
    try:
        yield
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes / SIZE < copies + 0.3


def test_a_logged_write_makes_one_record_and_an_overwrite_three():
    lone = Lone(disk_of({}))
    with at_most(copies=1):
        lone.set(b"k", LARGE)
    for _ in range(2):
        lone.flush()
        with at_most(copies=3):
            lone.set(b"k", LARGE)


def test_a_logged_hint_is_not_copied():
    lone = Lone(disk_of({}))
    record = packed.wire(value(SIZE))
    node = lone.core.node
    with at_most(copies=0):
        assert node.hints.add("other", 0, b"k", record, node.turn.now_ms, counted=True)
        lone.set(b"small", b"v")
    assert sum(estimate() for estimate in node.memory.estimates) // SIZE == 2, "as a hint, and on its way to the disk"


def test_large_and_small_changes_of_one_frame_are_loaded_again():
    lone = Lone(disk_of({}))
    lone.set(b"small", b"v")
    lone.delete(b"deleted")
    lone.set(b"large", LARGE)
    lone.stop()
    assert lone.records()[b"large"].endswith(LARGE)
    assert Lone(disk_of(files_of(lone.disk)), now_s=101.0).records() == lone.records()


def test_a_snapshot_copies_a_value_once():
    lone = Lone(disk_of({}))
    lone.set(b"k", LARGE)
    lone.flush()
    frames = []
    with at_most(copies=1):
        list(snapshot_slices(lone.core._state, lambda: None, frames.append, lambda: 1))
    assert sum(frame.records_bytes for frame in frames) > SIZE


def test_eviction_copies_no_value_and_keeps_the_accounts_and_the_tree():
    engine = engine_of()
    engine.put(0, b"k", value(SIZE, ttl_ms=60_000))
    with at_most(copies=0):
        assert engine.evictor.evict_one()
    assert engine.budget.used_bytes == engine.store.recount().total_bytes
    assert engine.store.held() == (0, 0)
    assert engine.replica.check_trees(0)


def test_a_record_is_sent_and_merged_with_one_copy():
    held = value()
    newer = value(SIZE, old=held, now_ms=START_MS + 1)
    with at_most(copies=1):
        sent = packed.wire(newer)
    with at_most(copies=1):
        assert packed.merge(held, sent) == newer
    with at_most(copies=0):
        assert packed.merge(newer, sent) is newer


def test_replicas_are_sent_the_record_itself(monkeypatch):
    sent = []
    send = Transport.send
    monkeypatch.setattr(Transport, "send", lambda self, link, data: sent.append(data) or send(self, link, data))
    with lockstep() as (_, cache):
        cache.set("large", LARGE, level="all")
    first, second = [data for data in sent if len(data) > SIZE]
    assert first is second
    assert packed.is_well_formed(first)


def test_the_overwrite_of_a_shared_record_supersedes_it():
    first = value(SIZE)
    second = packed.wire(value(old=first, now_ms=START_MS + 1))
    assert packed.merge(first, second) == packed.merge(second, first) == second


def test_a_node_reserves_room_for_a_value_that_a_peer_reads(monkeypatch):
    with lockstep() as (cluster, cache):
        cache.set("large", LARGE, level="all")
        for server in cluster.servers:
            if server.node.counters.writes:
                assert server.node.engine.evictor.evict_one()
        reserved = {}
        monkeypatch.setattr(Workspace, "reserve", lambda _, use, size_bytes, *__: reserved.setdefault(use, size_bytes))
        assert cache.get("large", level="all") == LARGE
    assert reserved[Use.REPLIES] // SIZE == 4


def test_replicas_reserve_room_while_a_value_arrives(monkeypatch):
    reserved = {}

    def reserve(workspace, use, size_bytes, connection=None):
        if use is Use.PEERS:
            reserved[workspace] = size_bytes / SIZE
        return True

    with lockstep() as (_, cache):
        monkeypatch.setattr(Workspace, "reserve", reserve)
        cache.set("small", b"v", level="all")
        assert not reserved
        cache.set("large", LARGE, level="all")
    assert list(reserved.values()) == pytest.approx([3, 3], abs=0.3)


@pytest.mark.parametrize(
    ("call", "copies"),
    [
        pytest.param(lambda cache: cache.ttl("large"), 1, id="ttl"),
        pytest.param(lambda cache: cache.exists("large"), 1, id="exists"),
        pytest.param(lambda cache: cache.length("large"), 1, id="length"),
        pytest.param(lambda cache: cache.range("large", 5, 15), 1, id="range"),
        pytest.param(lambda cache: cache.touch("large", 60), 4, id="touch"),
    ],
)
def test_a_call_with_a_short_reply_makes_few_copies(call, copies):
    with lockstep(1) as (_, cache):
        cache.set("large", LARGE, ttl=900, tags=["a"])
        with at_most(copies):
            assert call(cache)
        assert cache.get("large") == LARGE


def test_a_collection_call_refuses_a_plain_value_without_decoding_it():
    with lockstep(1) as (_, cache):
        cache.set("large", LARGE)
        with at_most(copies=2), pytest.raises(WrongType):
            cache.bitmap("large").get(7)


def test_a_ttl_change_copies_the_value_once():
    record = value(SIZE, ttl_ms=60_000)
    for time in (packed.time_of(record) + 1, packed.time_of(record) + 2):  # the second replaces a stamp
        with at_most(copies=1):
            changed = packed.set_expiry(record, START_MS + 90_000, time, START_MS)
        assert read(changed, START_MS).payload == read(record, START_MS).payload
        assert read(changed, START_MS).expire_ms == START_MS + 90_000
        record = changed
