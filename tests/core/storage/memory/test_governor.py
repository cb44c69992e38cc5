"""The governor against a model of a heap: freed memory stays resident, and is used again."""

import attrs
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from dynacache.config.memory import MemoryConfig
from dynacache.core.storage.memory.governor import SETTLE_S, Governor, first_limit
from dynacache.errors import InvalidOption

MIB = 2**20
LIMIT = 1_000 * MIB
BASE = 50 * MIB
SETTINGS = MemoryConfig(limit_bytes=LIMIT)
INTERVAL_S = SETTINGS.interval_s


@attrs.define
class Heap:
    """A process whose store is kept full: ``waste`` is what a counted byte costs beyond itself once it was allocated;
    what is freed stays resident until a trim, which gives ``trimmed_share`` of it back."""

    governor: Governor
    waste: float = 1.05
    trimmed_share: float = 0.0
    used: int = 0
    resident: int = BASE
    now_s: float = 0.0
    trims: int = 0
    floors: int = 0

    def run(self, seconds: float, growth: int = 50 * MIB) -> int:
        """Write ``growth`` bytes an interval for a while; return the most that was resident."""
        most = 0
        for _ in range(int(seconds / INTERVAL_S)):
            self.now_s += INTERVAL_S
            limit = self.governor.store_limit_bytes
            self.used = min(limit, self.used + growth)
            # A heap grows only as far as what has been written into it since.
            needed = BASE + int(self.used * self.waste)
            self.resident = max(self.resident, min(needed, self.resident + growth))
            most = max(most, self.resident)
            verdict = self.governor.measured(self.resident, self.used, self.now_s)
            self.floors += verdict.at_floor
            if verdict.trim:
                self.trims += 1
                held = self.resident - needed
                self.resident -= int(max(0, held) * self.trimmed_share)
        return most


def heap_of(**fields: float) -> Heap:
    return Heap(Governor(SETTINGS, first_limit(SETTINGS, BASE)), **fields)  # type: ignore[arg-type]


def test_the_first_limit_leaves_room_for_the_process_itself() -> None:
    first = first_limit(SETTINGS, BASE)
    assert 0.8 * (LIMIT - BASE) < first < LIMIT - BASE


def test_a_limit_below_the_process_size_is_refused_with_the_minimum() -> None:
    with pytest.raises(InvalidOption, match=r"memory\.limit_bytes: got 62914560, expected at least (\d+)") as refused:
        first_limit(MemoryConfig(limit_bytes=60 * MIB), BASE)
    least = int(str(refused.value).split("at least ")[1].split(":")[0])
    assert first_limit(MemoryConfig(limit_bytes=least), BASE) > 0


def test_the_smallest_limit_of_release_0_6_has_room_for_the_compiled_store():
    limit_bytes = 96 * MIB
    largest_accepted_bytes = int(limit_bytes * (0.98 - 0.25 / 0.9))
    assert first_limit(MemoryConfig(limit_bytes=limit_bytes), largest_accepted_bytes + 4 * MIB) > 19 * MIB


def test_a_full_store_grows_until_resident_memory_reaches_the_target() -> None:
    heap = heap_of(waste=1.0)
    most = heap.run(60)
    assert most <= LIMIT
    assert heap.resident >= 0.97 * LIMIT


@settings(max_examples=60, deadline=None)
@given(st.lists(st.floats(1.0, 1.5), min_size=1, max_size=6), st.floats(0.0, 1.0))
@example([1.0, 1.5], 0.0)
@example([1.0, 1.0, 1.5], 1.0)
@example([1.0, 1.03, 1.0, 1.5, 1.0, 1.5], 0.0)
def test_resident_memory_stays_within_five_percent_at_any_overhead(wastes: list[float], trimmed_share: float) -> None:
    heap = heap_of(trimmed_share=trimmed_share)
    heap.run(30)
    for waste in wastes:
        # The usual size of values changes: it takes a while until what is there has been replaced.
        before = heap.waste
        for step in range(1, 41):
            heap.waste = before + (waste - before) * step / 40
            assert heap.run(INTERVAL_S, growth=10 * MIB) <= LIMIT * 1.05
        assert heap.run(20) <= LIMIT * 1.05
        assert heap.governor.store_limit_bytes >= heap.governor.floor_bytes


def test_the_store_limit_follows_other_heap_use_down_and_up():
    governor = Governor(SETTINGS, first_limit(SETTINGS, BASE))
    for step, heap_bytes in enumerate((BASE, 300 * MIB, BASE)):
        verdict = governor.measured(heap_bytes + 100 * MIB, 100 * MIB, step * SETTLE_S)
        assert verdict.store_limit_bytes == governor.aim_bytes - heap_bytes
        assert verdict.trim == (heap_bytes > BASE)


def test_an_excess_that_evicting_does_not_remove_is_subtracted_once():
    governor = Governor(SETTINGS, first := first_limit(SETTINGS, BASE))
    for step in range(100):
        governor.measured(governor.aim_bytes + 5 * MIB, governor.store_limit_bytes, step * INTERVAL_S)
    assert governor.store_limit_bytes == first - 5 * MIB


def test_the_floor_holds_and_is_reported_when_other_data_fills_the_memory() -> None:
    governor = Governor(SETTINGS, first_limit(SETTINGS, BASE))
    verdict = governor.measured(2 * LIMIT, governor.first_bytes, 1.0)
    assert verdict.store_limit_bytes == governor.floor_bytes == governor.first_bytes // 2
    assert verdict.at_floor
    assert governor.measured(2 * LIMIT, governor.floor_bytes, 1.0 + SETTLE_S).trim
    assert not governor.measured(LIMIT - 1, governor.floor_bytes, 3.9).at_floor
    assert not governor.measured(LIMIT // 2, governor.floor_bytes, 4.0).at_floor


@pytest.mark.parametrize(("seconds", "evicts"), [(0.5, False), (2.0, True)])
def test_only_buffers_that_last_lower_the_limit(seconds: float, evicts: bool) -> None:
    first = first_limit(SETTINGS, BASE)
    governor = Governor(SETTINGS, first)
    governor.measured(governor.aim_bytes, first, 0.0)
    for step in range(1, round(seconds / INTERVAL_S)):
        governor.measured(governor.aim_bytes + 60 * MIB, first, step * INTERVAL_S, buffer_bytes=60 * MIB)
    assert (governor.store_limit_bytes <= first - 60 * MIB) == evicts
