"""Resident memory is what the system says, the allocator is trimmed no more often than is cheap, limits are divided."""

import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
import pytest

from dynacache.config import Config, HintConfig, MemoryConfig
from dynacache.core.events import Note
from dynacache.errors import InvalidOption
from dynacache.server.memory import (
    TRIM_NOTICE_S,
    MeasurementFilter,
    ResidentMemory,
    Trimmer,
    calm_allocator,
    config_within,
)

MIB = 2**20


@pytest.mark.skipif(sys.platform != "linux", reason="compares with /proc")
def test_resident_memory_follows_what_is_touched() -> None:
    memory = ResidentMemory()
    before = memory.bytes()
    assert before is not None
    pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
    assert abs(before - pages * 4096) < 32 * MIB
    held = bytearray(b"x") * (64 * MIB)
    after = memory.bytes()
    assert after is not None
    assert 56 * MIB < after - before < 80 * MIB
    assert len(held) == 64 * MIB
    memory.close()
    assert memory.bytes() is None


def test_a_system_that_does_not_tell_gives_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "plan9")
    memory = ResidentMemory()
    assert memory.bytes() is None
    memory.close()


@attrs.define
class FakeLibrary:
    """A C library that remembers how it was set, and whose trims take time."""

    settings: dict[int, int] = attrs.field(factory=dict)
    trims: int = 0
    now_s: float = 100.0
    cost_s: float = 0.001

    def mallopt(self, name: int, setting: int) -> int:
        """Accept."""
        self.settings[name] = setting
        return 1

    def malloc_trim(self, pad: int) -> int:
        """Take a while."""
        assert pad == 0
        self.trims += 1
        self.now_s += self.cost_s
        return 1

    def clock(self) -> float:
        """Its own time."""
        return self.now_s


@pytest.mark.parametrize(
    ("store_mib", "mapped_kib", "kept_kib"), [(127, 128, 1_024), (256, 2_048, 8_192), (65_536, 4_096, 16_384)]
)
def test_the_allocator_has_one_arena_and_keeps_more_for_a_larger_store(store_mib, mapped_kib, kept_kib) -> None:
    library = FakeLibrary()
    assert calm_allocator(store_mib * 2**20, library)
    assert library.settings[-8] == 1
    assert library.settings[-3] == mapped_kib * 1024
    assert library.settings[-1] == kept_kib * 1024
    assert calm_allocator(2**20, object()) is False


def test_trims_take_a_thousandth_of_the_time_at_most() -> None:
    library = FakeLibrary(cost_s=0.008)
    notes: list[Note] = []
    trimmer = Trimmer(notes.append, library.clock, library)
    began_s = library.now_s
    while library.now_s < began_s + 100:
        trimmer.trim()
        library.now_s += 0.25
    assert 10 <= library.trims <= 13
    assert notes == []
    library.cost_s = 2 * TRIM_NOTICE_S
    library.now_s += 100
    assert trimmer.trim()
    assert [note.event for note in notes] == ["memory.trim_slow"]


def test_a_trim_that_was_asked_for_too_early_is_done_when_its_time_has_come() -> None:
    library = FakeLibrary(cost_s=0.002)
    trimmer = Trimmer(lambda note: None, library.clock, library)
    assert trimmer.catch_up() is False, "nobody has asked"
    assert trimmer.trim()
    library.now_s += 1.9
    assert trimmer.trim() is False
    assert trimmer.catch_up() is False
    library.now_s += 0.2
    assert trimmer.catch_up()
    library.now_s += 100
    assert trimmer.catch_up() is False
    assert library.trims == 2


def test_urgent_trims_take_a_twentieth_of_the_time() -> None:
    library = FakeLibrary(cost_s=0.008)
    trimmer = Trimmer(lambda note: None, library.clock, library)
    trimmer.is_urgent = True
    assert trimmer.trim()
    library.now_s += 0.1
    assert trimmer.trim() is False
    library.now_s += 0.1
    assert trimmer.catch_up()


def test_a_library_without_trims_is_left_alone() -> None:
    notes: list[Note] = []
    trimmer = Trimmer(notes.append, library=None)
    assert trimmer.trim() is False


def config_of(limit_bytes: int, **fields: Any) -> Config:
    return Config(memory=MemoryConfig(limit_bytes=limit_bytes), **fields)


def test_a_configuration_without_a_limit_is_left_alone() -> None:
    config = Config()
    assert config_within(config, None) is config


def test_the_limit_is_divided_between_store_and_hints() -> None:
    config = config_within(config_of(1000 * MIB), 50 * MIB)
    assert 800 * MIB < config.storage.limit_bytes < 950 * MIB
    assert config.hints.limit_bytes == 100 * MIB
    assert config.hints.target_limit_bytes == HintConfig().target_limit_bytes


def test_a_limit_that_cannot_be_watched_is_refused() -> None:
    with pytest.raises(InvalidOption, match=r"memory\.limit_bytes: cannot measure"):
        config_within(config_of(1000 * MIB), None)


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_swapped_pages_count(monkeypatch):
    status = b"Name:\tpython\nVmHWM:\t 9000 kB\nVmRSS:\t 1024 kB\nRssAnon:\t 900 kB\nVmSwap:\t 2048 kB\n"
    monkeypatch.setattr("os.pread", lambda *_: status)
    with closing(ResidentMemory()) as memory:
        assert memory.bytes() == 3 * MIB


def test_compressed_pages_count_on_macos(monkeypatch):
    def proc_pid_rusage(pid, flavor, words):
        words._obj[8:10] = [MIB, 3 * MIB]  # the resident size and the footprint
        return 0

    monkeypatch.setattr("ctypes.CDLL", lambda _: SimpleNamespace(proc_pid_rusage=proc_pid_rusage))
    monkeypatch.setattr(sys, "platform", "darwin")
    assert ResidentMemory().bytes() == 3 * MIB


def test_huge_pages_are_turned_off_without_glibc():
    calls = []
    calm_allocator(2**20, SimpleNamespace(prctl=lambda option, flag, *_: calls.append((option, flag.value))))
    assert calls == [(41, 1)]


@pytest.mark.parametrize(("first_mib", "step_bytes", "passed"), [(40, 0, 3), (40, 4096, 30), (50, 0, 30)])
def test_only_an_unchanged_size_far_below_the_limit_is_reported_less_often(first_mib, step_bytes, passed) -> None:
    measurements = MeasurementFilter(100 * MIB)
    assert sum(measurements.passes(first_mib * MIB + step * step_bytes, step / 10) for step in range(30)) == passed
