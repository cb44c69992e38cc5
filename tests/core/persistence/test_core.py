"""When replies leave, what a failure does, and how large the log gets."""

import attrs
import pytest

from dynacache.common.wire import messages as wire
from dynacache.config import Config, StorageSettings
from dynacache.config.memory import MemoryConfig
from dynacache.core.events import Close
from dynacache.core.persistence.core import HELD_LIMIT, STALL_S, WINDOW_S
from dynacache.core.persistence.reader import scan
from dynacache.core.storage.memory.governor import FIRST_SHARE
from dynacache.errors import DataDirectoryRefused, Unconfirmed
from tests.core.persistence.lone import CLIENT, Lone, disk_of


def kinds(lone):
    return [reply[0] for reply in lone.replies]


def limited(limit_bytes, eviction="lru"):
    return Config(storage=StorageSettings(limit_bytes=limit_bytes, eviction=eviction))


def test_under_always_replies_wait_for_one_shared_sync_and_keep_their_order():
    lone = Lone(disk_of({}))
    lone.flush()
    syncs = lone.core.figures()["disk_syncs"]
    lone.set(b"a", b"1")
    lone.set(b"b", b"2")
    lone.turn((wire.GET, 2, b"a"))
    assert lone.replies == []
    lone.flush()
    assert [reply[1] for reply in lone.replies] == [1, 1, 2]
    assert lone.core.figures()["disk_syncs"] == syncs + 1
    lone.turn((wire.GET, 3, b"a"))
    assert len(lone.replies) == 4


def test_under_everysec_replies_wait_only_once_the_disk_is_behind():
    lone = Lone(disk_of({}), "everysec")
    lone.flush()
    lone.set(b"a", b"1")
    lone.set(b"b", b"2", after_s=WINDOW_S - 0.1)
    lone.set(b"c", b"3", after_s=0.2)
    assert kinds(lone) == [wire.DONE] * 2
    lone.flush()
    lone.turn()
    assert kinds(lone) == [wire.DONE] * 3


@pytest.mark.parametrize("fault", ["is_full", "fails_syncs"])
def test_a_failed_disk_acknowledges_nothing_until_a_new_log_is_complete(fault):
    lone = Lone(disk_of({}))
    lone.set(b"deleted", b"1")
    lone.flush()
    lone.replies.clear()
    setattr(lone.disk, fault, True)
    lone.set(b"a", b"1")
    lone.flush()
    assert lone.replies == []
    assert CLIENT in [each.connection for each in lone.others if isinstance(each, Close)]
    for _ in range(3):
        lone.turn(after_s=40)
        lone.flush()
    lone.delete(b"deleted")
    assert [reply[:3] for reply in lone.replies] == [(wire.ERROR, 1, Unconfirmed.code)]

    setattr(lone.disk, fault, False)
    lone.turn(after_s=40)
    lone.flush()
    lone.set(b"b", b"2")
    lone.flush()
    assert kinds(lone)[-1] == wire.DONE
    assert len(lone.disk.sizes()) == 2
    lone.disk.crash()
    assert Lone(lone.disk, now_s=1_000).records() == lone.records()


def test_a_batch_that_never_ends_is_a_failure():
    lone = Lone(disk_of({}))
    lone.set(b"a", b"1")
    batch = lone.core.take_batch(lone.now_s)
    lone.turn(after_s=STALL_S + 1)
    lone.write(batch)
    assert (lone.replies, lone.core.figures()["disk_failed"]) == ([], 1)


def test_clients_are_paused_while_the_buffer_is_full():
    lone = Lone(disk_of({}), "no", buffer_bytes=10_000)
    lone.flush()
    lone.set(b"a", bytes(6_000))
    assert not lone.core.pauses_clients
    lone.set(b"b", bytes(6_000))
    assert lone.core.pauses_clients
    lone.flush()
    assert not lone.core.pauses_clients


def test_clients_are_paused_while_too_many_turns_wait():
    lone = Lone(disk_of({}))
    lone.set(b"a", b"")
    for _ in range(HELD_LIMIT):
        lone.turn((wire.GET, 2, b"a"), after_s=0.0)
    assert lone.core.pauses_clients


def test_the_log_stays_proportional_to_the_live_data():
    lone, largest = Lone(disk_of({}), compact_above_bytes=1_000), 0
    for number in range(1_000):
        lone.set(b"k%d" % (number % 20), bytes(1_000))
        lone.flush()
        largest = max(largest, sum(lone.disk.sizes().values()))
    assert largest < 3 * 20 * 1_000


def test_changes_between_the_slices_of_a_snapshot_are_kept():
    lone = Lone(disk_of({}))
    for number in range(100):
        lone.set(b"k%d" % number, bytes(20_000))
    lone.flush()
    lone.core._wants_snapshot, before, slices = True, lone.core.figures()["disk_snapshots"], 0
    while lone.core.figures()["disk_snapshots"] == before:
        lone.delete(b"k%d" % slices)
        lone.set(b"k%d" % (99 - slices), b"new")
        lone.write()
        slices += 1
    assert slices > 5
    assert Lone(lone.disk, now_s=1_000).records() == lone.records()


def test_evicted_entries_stay_evicted_and_keep_their_ghosts():
    lone = Lone(disk_of({}), config=limited(400_000))
    for number in range(500):
        lone.set(b"k%d" % number, bytes(1_000))
        lone.flush()
    again = Lone(lone.disk, now_s=1_000, config=limited(800_000))
    assert again.records() == lone.records()
    assert again.node.engine.statistics().ghosts >= lone.node.engine.statistics().ghosts > 0
    assert all(again.node.engine.replica.check_trees(partition) for partition in range(16))
    assert again.node.engine.store.usage() == again.node.engine.store.recount()


@pytest.mark.parametrize("eviction", ["lru", "noeviction"])
def test_loading_respects_a_smaller_limit(eviction):
    lone = Lone(disk_of({}))
    for number in range(600):
        lone.set(b"k%d" % number, bytes(1_000))
    lone.stop()
    if eviction == "noeviction":
        with pytest.raises(DataDirectoryRefused, match="noeviction entries that do not fit"):
            Lone(lone.disk, now_s=1_000, config=limited(400_000, eviction))
        assert Lone(lone.disk, now_s=1_000).records() == lone.records()
    else:
        small = Lone(lone.disk, now_s=1_000, config=limited(400_000))
        small.flush()
        assert 200_000 < small.node.engine.budget.used_bytes <= 400_000
        assert Lone(lone.disk, now_s=2_000).records() == small.records()


@pytest.mark.parametrize("eviction", ["lru", "noeviction"])
def test_loading_leaves_room_for_the_copies_of_a_large_value(eviction):
    lone = Lone(disk_of({}))
    for number in range(170):
        lone.set(b"k%d" % number, bytes(10_000))
        lone.flush()
    lone.set(b"large", bytes(200_000))
    lone.stop()
    config = attrs.evolve(limited(2_400_000, eviction), memory=MemoryConfig(limit_bytes=100_000_000))
    again = Lone(lone.disk, now_s=1_000, config=config)
    assert again.node.engine.budget.limit_bytes == int(2_400_000 / FIRST_SHARE)
    if eviction == "lru":
        peak_bytes = 2_400_000 / FIRST_SHARE + 0.06 * again.node.config.memory.limit_bytes  # from 98 % to 104 %
        assert 1_200_000 < again.node.engine.budget.used_bytes <= peak_bytes - 4 * 200_000
    else:
        assert again.records() == lone.records()


def test_a_large_hint_is_logged_without_a_copy():
    lone = Lone(disk_of({}))
    lone.set(b"large", bytes(1_000_000))
    lone.flush()
    record = lone.records()[b"large"]
    assert lone.node.hints.add("n2", 0, b"large", record, lone.node.turn.now_ms, counted=True)
    batch = lone.core.take_batch(lone.now_s)
    assert any(piece is record for frame in batch.frames for piece in frame.encode(0, 0))
    lone.write(batch)
    lone.stop()
    assert record in scan(lone.disk, "n1").tables["hints"][b"n2\0large"]


def test_a_loaded_record_does_not_continue_its_actor():
    lone = Lone(disk_of({}), "everysec")
    lone.set(b"a", b"1")
    lone.stop()
    again = Lone(lone.disk, now_s=1_000)
    again.set(b"a", b"2")
    assert (lone.records()[b"a"][3], again.records()[b"a"][3]) == (1, 2)


def test_durable_tables_are_synced_under_every_policy_and_survive_snapshots():
    lone, called = Lone(disk_of({}), "no"), []
    assert not lone.node.durable.is_intact
    lone.flush()
    table = lone.node.durable.table("t")
    table.put(b"kept", b"1")
    table.put(b"gone", b"1")
    lone.core._wants_snapshot = True
    lone.turn()
    lone.flush()
    table.delete(b"gone")
    lone.node.durable.when_synced(lambda: called.append(True))
    lone.turn()
    assert not called
    lone.flush()
    lone.turn()
    assert called
    lone.disk.crash()
    durable = Lone(lone.disk, now_s=1_000).node.durable
    assert (durable.table("t").entries, durable.is_intact, durable.previous_incarnation) == ({b"kept": b"1"}, True, 100)
