"""State transfer on a fake network: pages, rate limits and failures."""

import itertools
from typing import Any

import attrs
import pytest

from dynacache.common.placement.partitions import key_hash
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import PAGE
from dynacache.config.transfer import TransferConfig
from dynacache.core.repair.transfer.comparison import Comparison
from dynacache.core.repair.transfer.messages import GHOST_BYTES, RECORD_COST_BYTES
from dynacache.core.repair.transfer.share import transfer_share
from dynacache.core.repair.transfer.warming import Ending
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidOption
from tests.core.repair.transfer.world import (
    START_MS,
    World,
    assert_holds_its_share,
    endings,
    fill,
    partition_at,
    record_of,
    table_of,
)

NORMAL, JOINING, LEAVING = MemberState.NORMAL, MemberState.JOINING, MemberState.LEAVING
THREE = dict.fromkeys("abc", NORMAL)
FOUR = dict.fromkeys("abcd", NORMAL)


@pytest.fixture(autouse=True)
def _no_inventories(monkeypatch):
    """The fake store cannot list its entries. `test_full_nodes` has real ones."""
    monkeypatch.setattr(Comparison, "_needs_inventory", lambda self, partition: False)


def test_a_thousand_empty_partitions_take_a_few_round_trips() -> None:
    world = World(table_of(THREE, partition_count=1024))
    world.restart("c")
    assert world.run_until_complete("c", 1.0) < 1.0
    assert len(world.pulls) <= 12


def test_a_source_that_dies_in_the_middle_is_replaced_by_another() -> None:
    settings = TransferConfig(source_bytes_per_s=100_000)
    world = World(table_of(FOUR, partition_count=16), settings=settings)
    keys = fill(world, 2_000, 200)
    x_table = table_of({**FOUR, "x": JOINING}, partition_count=16)
    world.table = table_of({**FOUR, "x": MemberState.OUTSIDE}, partition_count=16)
    x = world.start("x")
    world.set_table(x_table)
    world.run(0.5)
    begun = [name for name, source in x.core.sources.items() if source.begun]
    assert begun
    world.kill(begun[0])
    x.core.set_limit(1 << 30)
    for source in x.core.sources.values():
        source.bucket.rate_per_s = 1e9
    world.run_until_complete("x", 5.0)
    assert endings(world, "x").get(Ending.QUORUM)
    assert_holds_its_share(world, "x", keys)


def test_a_lost_page_is_requested_again_from_its_cursor() -> None:
    world = World(table_of(THREE, partition_count=16), settings=TransferConfig(page_bytes=4_096, pull_timeout_ms=500))
    keys = fill(world, 1_500, 200)
    world.restart("c")
    world.run(0.02)
    world.lose_answers = 2
    world.run_until_complete("c", 10.0)
    assert_holds_its_share(world, "c", keys)
    statistics = world.members["c"].core.statistics()
    assert statistics["pulls_failed"] == 2
    assert statistics["partitions_begun_again"] == 0
    assert sum(member.store.snapshots for member in world.members.values()) == 16


def test_a_source_that_was_restarted_makes_the_puller_begin_again() -> None:
    world = World(table_of(THREE, partition_count=16), settings=TransferConfig(page_bytes=4_096))
    keys = fill(world, 1_500, 200)
    c = world.restart("c")
    world.run(0.02)
    name = next(name for name, source in c.core.sources.items() if source.begun)
    world.members[name].core.server._open.clear()
    world.run_until_complete("c", 10.0)
    assert c.core.begun_again >= 1
    assert_holds_its_share(world, "c", keys)


def test_a_write_that_comes_during_the_transfer_is_kept() -> None:
    world = World(table_of(THREE, partition_count=16), settings=TransferConfig(page_bytes=4_096))
    keys = fill(world, 1_000, 200)
    c = world.restart("c")
    c.core.set_limit(400_000)
    late = record_of(8, START_MS + 60_000)
    for key in itertools.islice(keys, 0, None, 3):
        world.run(0.001)
        partition, held = partition_at(c, key), c.store.get(key)
        c.store.put(key, late if held is None else packed.merge(held, late))
        assert partition in c.store.warming
        c.store.put(b"new " + key, late)
    world.run_until_complete("c", 10.0)
    for key in itertools.islice(keys, 0, None, 3):
        assert c.store.get(b"new " + key) == late
        merged = c.store.get(key)
        assert merged is not None
        assert len(merged) > len(late), "both versions stand"


def test_the_rate_is_kept_and_can_be_changed() -> None:
    world = World(table_of(THREE, partition_count=16), settings=TransferConfig(page_bytes=8_192))
    fill(world, 4_000, 1_000)
    c = world.restart("c")
    c.core.set_limit(200_000)
    start_s, bytes_before = world.now_s, c.core.bytes_in
    world.run(5.0)
    counted = c.core.bytes_in - bytes_before + RECORD_COST_BYTES * sum(map(len, c.store.records))
    assert 0.9 * 5 * 200_000 < counted < 5 * 200_000 + 60_000
    progress = c.core.progress()
    assert progress["limit_bytes_per_s"] == 200_000
    assert progress["elapsed_s"] == pytest.approx(world.now_s - start_s)
    c.core.set_limit(10_000_000)
    world.run_until_complete("c", 3.0)
    with pytest.raises(InvalidOption, match="handoff limit: got 0, expected"):
        c.core.set_limit(0)


def occupy(member, load):
    """Let other work take a share of a node's time."""
    member.core.meter.cpu_s = lambda: load * member.now_s


@pytest.mark.parametrize(
    ("load", "operations_per_s", "share"), [(0.45, 18_000, 0.5), (0.9, 18_000, 0.1), (0.9, 90_000, 0.05), (1.0, 0, 1.0)]
)
def test_a_transfer_uses_the_time_that_clients_leave(load, operations_per_s, share):
    world = World(table_of(THREE, partition_count=16))
    member = world.members["a"]
    member.operations_per_s = operations_per_s
    occupy(member, load)
    world.run(3.0)
    assert transfer_share(member, member.core.meter) == pytest.approx(share)


def test_its_own_work_does_not_slow_a_transfer():
    world = World(table_of(THREE, partition_count=16))
    fill(world, 300)
    c = world.restart("c")
    merge, spent = c.store.merge_cold, []
    c.store.merge_cold = lambda *arguments: (spent.append(0.003), merge(*arguments))[1]
    c.core.meter.cpu_s = lambda: sum(spent)
    world.run(1.5)
    assert c.core.meter.spent_s == pytest.approx(0.9)
    assert c.core.meter.load == pytest.approx(0.0)


def test_each_source_has_its_own_rate() -> None:
    settings = TransferConfig(source_bytes_per_s=100_000, page_bytes=8_192)
    world = World(table_of(THREE, partition_count=16), settings=settings)
    fill(world, 4_000, 500)
    c = world.restart("c")
    world.run(5.0)
    counted = [source.bytes_in * (1 + RECORD_COST_BYTES / 563) for source in c.core.sources.values()]
    assert len(counted) == 2
    for count in counted:
        assert 0.9 * 5 * 100_000 < count < 5 * 100_000 + 60_000


@pytest.mark.slow
@pytest.mark.parametrize("busy", ["source", "puller"])
@pytest.mark.parametrize(("signal", "level"), [("load", 1.0), ("operations_per_s", 50_000)])
def test_a_transfer_yields_to_clients_but_goes_on(busy: str, signal: str, level: float) -> None:
    settings = TransferConfig(bytes_per_s=1_000_000, page_bytes=8_192)
    world = World(table_of(THREE, partition_count=16), settings=settings, settle_s=2.0)
    fill(world, 4_000, 1_000)
    c = world.restart("c")
    for name in "ab" if busy == "source" else "c":
        setattr(world.members[name], signal, level)
        occupy(world.members[name], 1.0)
    world.run(2.0 + 4.0)
    counted = c.core.bytes_in * (1 + RECORD_COST_BYTES / 1_063)
    assert 0.04 * 4_000_000 < counted < 0.15 * 4_000_000
    for member in world.members.values():
        setattr(member, signal, 0.0)
    world.run_until_complete("c", 10.0)


def test_a_value_larger_than_a_page_is_sent_alone() -> None:
    world = World(table_of(THREE, partition_count=16))
    keys = fill(world, 20, 1_000_000)
    world.restart("c")
    world.run_until_complete("c", 10.0)
    assert_holds_its_share(world, "c", keys)


def _truncated(message: Any) -> Any:
    if message[0] == PAGE:
        for part in message.parts:
            if part[3]:
                part[3][-1] = part[3][-1][: -len(part[3][-1]) + 10]
    return message


def _of_another_partition(message: Any) -> Any:
    for part in message.parts:
        part[0] = (part[0] + 1) % 16
    return message


@pytest.mark.parametrize(
    "tamper",
    [
        _truncated,
        _of_another_partition,
        lambda message: message[:4],
        lambda message: [*message[:3], [b"\xff\xff", b""], *message[4:]],
        lambda message: [*message[:2], 1 << 63, *message[3:]],
        lambda message: [*message[:5], [[*part[:4], b"short"] for part in message.parts] or 5],
    ],
)
def test_a_malformed_page_changes_nothing(tamper: Any) -> None:
    world = World(table_of(THREE, partition_count=16))
    keys = fill(world, 300)
    world.restart("c")
    world.run(0.0)
    world.tamper = lambda message: tamper(message) if message.parts else message
    world.run(2.0)
    c = world.members["c"]
    assert c.core.malformed
    assert not any(c.store.records)
    assert len(c.store.warming) == 16
    world.tamper = None
    world.run_until_complete("c", 20.0)
    assert_holds_its_share(world, "c", keys)


def test_memory_without_room_for_a_delete_leaves_the_partition_warming() -> None:
    world = World(table_of(THREE, partition_count=16))
    keys = fill(world, 300)
    c = world.restart("c")
    c.store.is_full = True
    world.run(20.0)
    assert len(c.store.warming) == 16
    assert c.core.merger.did_not_fit > 1
    c.store.is_full = False
    world.run_until_complete("c", 10.0)
    assert_holds_its_share(world, "c", keys)


def test_a_lost_partition_stops_warming() -> None:
    world = World(table_of({**FOUR, "x": JOINING}))
    x = world.restart("x")
    world.isolate("x")
    x.set_table(table_of({**FOUR, "x": MemberState.REMOVED}))
    assert not x.store.warming
    world.run(1.0)
    assert x.core.next_due_s() == float("inf")


def test_the_source_limit_holds() -> None:
    settings = TransferConfig(sources_limit=2)
    world = World(table_of(dict.fromkeys("abcdefgh", NORMAL)), settings=settings)
    fill(world, 3_000, 300)
    c = world.restart("c")
    most = 0
    for _ in range(200):
        world.run(0.0015)
        most = max(
            most, sum(source.asked is not None and bool(source.asked.named) for source in c.core.sources.values())
        )
    assert most == 2
    world.run_until_complete("c", 10.0)


def test_an_idle_node_sends_no_requests() -> None:
    world = World(table_of(THREE))
    world.run(5.0)
    assert not world.pulls
    assert world.members["a"].core.next_due_s() == float("inf")
    assert attrs.asdict(world.settings) == attrs.asdict(TransferConfig())


def test_a_replica_inherits_the_watermark_of_its_source() -> None:
    world = World(table_of(THREE, partition_count=16))
    world.members["a"].store.inherit_watermark(5, 77)
    fill(world, 100, 20)
    world.restart("c")
    world.run_until_complete("c", 2.0)
    store = world.members["c"].store
    assert store.watermark(5) == 77
    assert not store.watermark(6)


GHOSTS = b"".join(number.to_bytes(GHOST_BYTES) for number in range(20))
HAUNTED = key_hash(b"key") >> 28


def world_taking_ghosts() -> World:
    """Return a world in which c has taken the first ghost of a last page, and takes one more in each turn."""
    world = World(table_of(THREE, partition_count=16))
    for name in "ab":
        world.members[name].store.put(b"key", record_of())
        world.members[name].store.ghosts[HAUNTED] = GHOSTS
    c = world.restart("c")
    c.store.ghost_cost = 1 << 20
    while not any(c.store.ghosts):
        world.run(0.001)
    return world


def test_a_partition_stays_warming_until_its_ghosts_are_taken_and_no_page_is_pulled_again() -> None:
    world = world_taking_ghosts()
    c = world.members["c"]
    while (before := len(c.store.ghosts[HAUNTED])) < 2 * len(GHOSTS):
        assert HAUNTED in c.store.warming
        c.core.tick()
        assert len(c.store.ghosts[HAUNTED]) <= before + GHOST_BYTES
        if len(c.store.ghosts[HAUNTED]) % len(GHOSTS):
            assert c.core.next_due_s() == world.now_s
        else:
            world.run(0.003)
    world.run_until_complete("c", 1.0)
    assert c.store.ghosts[HAUNTED] == 2 * GHOSTS, "once from each source"
    assert c.store.get(b"key")


def test_a_page_that_is_being_merged_does_not_count_after_its_partition_restarts() -> None:
    world = world_taking_ghosts()
    c = world.members["c"]
    taken = c.store.ghosts[HAUNTED]
    c.core.plan.forget(HAUNTED)
    world.run_until_complete("c", 5.0)
    assert c.store.ghosts[HAUNTED] == taken + 2 * GHOSTS


def test_a_page_that_has_arrived_is_merged_although_its_source_dies() -> None:
    world = world_taking_ghosts()
    c = world.members["c"]
    (name,) = [name for name, source in c.core.sources.items() if source.asked and HAUNTED in source.asked.counted]
    c.core.sources[name].asked.failed()
    world.kill(name)
    world.run(3.0)
    assert HAUNTED in c.core.sources[name].complete or HAUNTED not in c.store.warming
    assert c.store.ghosts[HAUNTED] == 2 * GHOSTS
    assert not c.core.failures
