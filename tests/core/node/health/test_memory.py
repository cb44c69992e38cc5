"""Entries that expire together are freed in slices within a second, and the limit follows measured memory."""

import itertools
from typing import Any

import attrs
import pytest

from dynacache.config import Config, StorageSettings
from dynacache.config.memory import MemoryConfig
from dynacache.core.events import MemoryMeasured, Note, TrimMemory
from dynacache.core.node.core import Node
from dynacache.core.node.health.cleanup import DRAIN_S, EXPIRY_COUNT, EXPIRY_SLICE_S, PATIENCE_S, SLICE_S, CleanupPacer
from dynacache.core.node.health.memory import STEP_BYTES, MemoryManager
from dynacache.core.runtime.costs import BACKGROUND_COPIES, CLIENT_BYTES
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.governor import Governor
from dynacache.core.storage.memory.workspace import Workspace
from tests.core.storage.builders import key_of, value
from tests.fake_cluster import FakeCluster

COUNT = 20_000


@attrs.define
class Bench:
    """One node's cleaning, and its virtual time."""

    cleaning: CleanupPacer
    memory: MemoryManager
    engine: Engine
    start_s: float
    start_ms: int
    slices: list[int] = attrs.field(factory=list)

    def run(self, seconds: float) -> None:
        """Act whenever it is due."""
        turn = self.cleaning.turn
        end_s = turn.now_s + seconds
        while self.cleaning.due_s <= end_s:
            self.set(max(turn.now_s, self.cleaning.due_s))
            before = self.engine.expired + self.engine.evicted
            self.cleaning.act()
            self.slices.append(self.engine.expired + self.engine.evicted - before)
        self.set(end_s)

    def set(self, now_s: float) -> None:
        """Advance to that second."""
        turn = self.cleaning.turn
        turn.now_s = now_s
        turn.now_ms = self.start_ms + int((now_s - self.start_s) * 1000)


NO_LIMIT = MemoryConfig()


def bench_of(memory: MemoryConfig = NO_LIMIT, limit_bytes: int = 64 * 2**20, eviction: str = "s3fifo") -> Bench:
    cluster = FakeCluster(1, Config(storage=StorageSettings(eviction=eviction, limit_bytes=limit_bytes)))
    node: Node = cluster.nodes["n1"]
    node.engine.store.set_limit(limit_bytes)
    turn = node.turn
    workspace = Workspace(node.engine, lambda: turn.now_s, listings_limit_bytes=0)
    manager = MemoryManager(turn, node.engine, memory, workspace)
    return Bench(CleanupPacer(turn, node.engine, manager, turn.now_s), manager, node.engine, turn.now_s, turn.now_ms)


def fill(bench: Bench, count: int, ttl_ms: int = 0, size: int = 20) -> None:
    now_ms = bench.cleaning.turn.now_ms
    for number in range(count):
        bench.engine.put(number % 1024, key_of(number), value(size, ttl_ms=ttl_ms, now_ms=now_ms))


@pytest.mark.slow
def test_entries_that_expire_together_are_freed_in_slices_within_a_second() -> None:
    bench = bench_of()
    fill(bench, COUNT, ttl_ms=5_000)
    due_s = -(-(bench.start_ms + 5_000) // 1000) - bench.start_ms / 1000
    bench.run(due_s - 0.001)
    assert bench.engine.expired == 0
    bench.slices.clear()
    bench.run(DRAIN_S + 0.6)  # half a second: an idle node's longest sleep
    assert bench.engine.expired == COUNT
    assert max(bench.slices) <= max(64, COUNT / DRAIN_S * EXPIRY_SLICE_S)
    assert sum(count > 0 for count in bench.slices) >= COUNT / 64 / 2


@pytest.mark.slow
def test_entries_with_long_ttls_are_prepared_in_slices_and_freed_as_fast() -> None:
    bench, life_ms = bench_of(), 3 * 3_600_000
    bench.run(1)
    fill(bench, COUNT, ttl_ms=life_ms)
    due_s = -(-(bench.cleaning.turn.now_ms + life_ms) // 1000) - bench.cleaning.turn.now_ms / 1000
    bench.run(due_s - 0.001)
    assert bench.engine.expired == 0
    bench.run(DRAIN_S + 0.6)
    assert bench.engine.expired == COUNT
    assert max(bench.slices) <= EXPIRY_COUNT


def test_a_backlog_after_a_long_pause_is_freed_at_the_same_pace() -> None:
    bench = bench_of()
    bench.run(1)
    fill(bench, COUNT, ttl_ms=3 * 3_600_000)
    bench.set(bench.start_s + 4 * 3_600)
    bench.run(2 * DRAIN_S)
    assert bench.engine.expired == COUNT
    assert max(bench.slices) <= EXPIRY_COUNT


def test_a_busy_turn_postpones_the_slice_briefly() -> None:
    bench = bench_of()
    fill(bench, COUNT, ttl_ms=1_000, size=1)
    cleaning, turn = bench.cleaning, bench.cleaning.turn
    while not bench.engine.expired:
        bench.run(0.01)
    expired = bench.engine.expired
    bench.set(cleaning.due_s)
    cleaning.act(busy=True)
    cleaning.act(ticking=True, busy=True)
    assert bench.engine.expired == expired
    assert cleaning.due_s <= turn.now_s, "so the next turn comes at once"
    bench.set(cleaning.due_s + PATIENCE_S)
    cleaning.act(busy=True)
    late = bench.engine.expired - expired
    assert late >= COUNT / DRAIN_S * (EXPIRY_SLICE_S + PATIENCE_S) * 0.9, "a late slice is the larger"
    assert cleaning.due_s > turn.now_s


@pytest.mark.slow
def test_a_large_backlog_takes_more_slices_and_not_larger_ones() -> None:
    bench = bench_of()
    fill(bench, 3 * COUNT, ttl_ms=1_000, size=1)
    cleaning, turn = bench.cleaning, bench.cleaning.turn
    while not bench.engine.expired:
        bench.run(0.01)
    expired = bench.engine.expired
    bench.set(turn.now_s + 0.05)
    cleaning.act()
    assert bench.engine.expired - expired == EXPIRY_COUNT
    assert cleaning.due_s == turn.now_s, "the next one at once"
    cleaning.act()
    assert cleaning.due_s > turn.now_s, "without end in one instant only where there is no time at all"
    bench.run(1.0)
    assert bench.engine.expired == 3 * COUNT
    assert max(bench.slices) <= EXPIRY_COUNT


@pytest.mark.slow
def test_a_huge_backlog_is_freed_in_full_slices() -> None:
    bench = bench_of()
    bench.engine.settings = attrs.evolve(bench.engine.settings, collect_count=50)
    fill(bench, 3 * COUNT, ttl_ms=2_000, size=1)
    bench.run(5)
    assert bench.engine.expired == 3 * COUNT
    assert max(bench.slices) == 50


def test_nothing_is_expired_while_the_clock_is_in_doubt() -> None:
    bench = bench_of()
    fill(bench, 100, ttl_ms=1_000)
    bench.cleaning.turn.state.clock_safe = False
    bench.run(5)
    assert bench.engine.expired == 0
    assert len(bench.slices) < 5 * 25
    bench.cleaning.turn.state.clock_safe = True
    bench.run(1)
    assert bench.engine.expired == 100


def test_an_idle_store_is_checked_twice_a_second() -> None:
    bench = bench_of()
    bench.run(10)
    assert len(bench.slices) <= 21


MEMORY = MemoryConfig(limit_bytes=100 * 2**20)


def test_without_a_limit_on_the_process_a_measurement_changes_nothing() -> None:
    bench = bench_of()
    before = bench.engine.budget.limit_bytes
    bench.memory.measured(MemoryMeasured(10**12))
    bench.run(2)
    assert bench.engine.budget.limit_bytes == before
    assert bench.memory.statistics() == {}


def test_a_lowered_limit_is_reached_in_steps() -> None:
    bench = bench_of(MEMORY, limit_bytes=16 * 2**20)
    fill(bench, COUNT, size=400)
    used = bench.engine.budget.used_bytes
    aim = bench.memory.governor.aim_bytes if bench.memory.governor else 0
    bench.memory.measured(MemoryMeasured(aim + 8 * 2**20, 7))
    assert bench.engine.budget.limit_bytes == 16 * 2**20
    limits = []
    while bench.engine.budget.limit_bytes > 8 * 2**20:
        bench.run(SLICE_S)
        limits.append(bench.engine.budget.limit_bytes)
    an_entry = 1_000
    assert limits[0] >= used - 2 * STEP_BYTES - an_entry, "a slice ends with the entry that goes below its limit"
    assert all(before - after <= 2 * STEP_BYTES for before, after in itertools.pairwise(limits[1:]))
    assert bench.engine.budget.used_bytes <= 8 * 2**20
    assert bench.engine.store.usage() == bench.engine.store.recount()
    bench.run(1.5)
    bench.memory.measured(MemoryMeasured(MEMORY.limit_bytes + 2**20))
    bench.run(2.5)
    bench.memory.measured(MemoryMeasured(MEMORY.limit_bytes + 2**20, 7))
    assert any(isinstance(each, TrimMemory) for each in bench.cleaning.turn.effects.others)
    assert bench.memory.statistics()["memory_buffer_bytes"] == 7


def test_without_eviction_a_lowered_limit_applies_at_once_and_costs_an_idle_node_nothing() -> None:
    bench = bench_of(MEMORY, limit_bytes=16 * 2**20, eviction="noeviction")
    fill(bench, COUNT, size=400)
    bench.memory.measured(MemoryMeasured(MEMORY.limit_bytes + 4 * 2**20))
    bench.run(1)
    assert bench.engine.budget.limit_bytes < bench.engine.budget.used_bytes
    assert bench.engine.store.held()[0] == COUNT
    bench.slices.clear()
    bench.run(10)
    assert len(bench.slices) <= 21


@pytest.mark.slow
def test_memory_reserved_for_deletes_counts_as_resident() -> None:
    """Or they would take the process beyond its limit, and nothing could be evicted for it."""
    limits: list[Any] = []
    for eviction in ("noeviction", "s3fifo"):
        bench = bench_of(MEMORY, limit_bytes=16 * 2**20, eviction=eviction)
        fill(bench, COUNT, size=400)
        aim_bytes = int(MEMORY.limit_bytes * MEMORY.aim_share)
        bench.memory.measured(MemoryMeasured(aim_bytes - 2**20))
        bench.run(1)
        assert bench.memory.statistics()["memory_resident_bytes"] == aim_bytes - 2**20
        limits.append(bench.memory.statistics()["memory_store_limit_bytes"])
    assert limits[0] < limits[1]


def test_reaching_and_leaving_the_floor_are_logged_once() -> None:
    bench = bench_of(MEMORY, limit_bytes=16 * 2**20)
    for resident_bytes in (2**30, 2**30, 2**20, 2**20):
        bench.memory.measured(MemoryMeasured(resident_bytes))
    noted = [each.event for each in bench.cleaning.turn.effects.others if isinstance(each, Note)]
    assert noted == ["memory.floor", "memory.followed"]


@pytest.mark.parametrize("limit_bytes", [0, 200 * 2**20])
def test_a_node_takes_measurements_and_reports_them(limit_bytes: int) -> None:
    cluster = FakeCluster(1)
    node = cluster.nodes["n1"]
    if limit_bytes:
        node.memory.governor = Governor(MemoryConfig(limit_bytes=limit_bytes), node.engine.budget.limit_bytes)
    cluster.tell("n1", MemoryMeasured(150 * 2**20))
    assert node.statistics().get("memory_resident_bytes") == (150 * 2**20 if limit_bytes else None)


def test_room_is_made_for_a_burst_of_clients_before_the_next_measurement() -> None:
    bench = bench_of(MEMORY, limit_bytes=16 * 2**20)
    fill(bench, 1_000, size=12_000)
    used_bytes = bench.engine.budget.used_bytes
    for _ in range(2):  # The second measurement includes the clients.
        bench.memory.measured(MemoryMeasured(int(MEMORY.limit_bytes * MEMORY.aim_share)))
        bench.memory.estimates = [lambda: 300 * CLIENT_BYTES]
        bench.cleaning.act()
        bench.run(0.001)
        assert used_bytes - bench.engine.budget.used_bytes == pytest.approx(300 * CLIENT_BYTES, rel=0.1)


@pytest.mark.parametrize("excess_bytes", [-20_000, 100_000])
def test_victims_that_free_no_memory_do_not_cause_ever_more_evictions(excess_bytes: int) -> None:
    bench = bench_of(MEMORY, limit_bytes=16 * 2**20)
    fill(bench, 4_000, size=3_000)
    used_bytes = bench.engine.budget.used_bytes
    for step in range(20):
        bench.memory.measured(MemoryMeasured(int(MEMORY.limit_bytes * MEMORY.aim_share) + excess_bytes + step))
        bench.run(0.1)
    assert used_bytes - bench.engine.budget.used_bytes == pytest.approx(max(0, excess_bytes), abs=40_000)


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_replica_keeps_room_to_send_its_largest_value(nodes: int) -> None:
    cluster = FakeCluster(nodes, Config(memory=MEMORY, storage=StorageSettings(limit_bytes=16 * 2**20)))
    node = cluster.nodes["n1"]
    kept_bytes = []
    for size in (2_000_000, 20):
        node.engine.put(0, b"k", value(size))
        cluster.tell("n1", MemoryMeasured(MEMORY.limit_bytes // 2))
        kept_bytes.append(node.workspace.limit_bytes - node.workspace.goal_bytes)
    expected_bytes = BACKGROUND_COPIES * 2_000_000 - node.workspace.margin_bytes if nodes > 1 else 0
    assert kept_bytes == pytest.approx([expected_bytes, 0], rel=0.2)
