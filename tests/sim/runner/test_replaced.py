"""A run's patches apply only within it, and only if its options ask for them."""

from typing import Any

import pytest

from dynacache.common.encoding import compression
from dynacache.common.wire.messages import GET, PAYLOAD_COMPRESSED
from dynacache.core.coordinator.read import repair as read_repair
from dynacache.core.datatypes import sorted_views
from dynacache.core.observability import hot_keys
from dynacache.core.versioning.collections import pages
from dynacache.core.versioning.collections.cells import Cells
from dynacache.core.versioning.collections.pages import pages_of
from dynacache.core.versioning.records import page_diff
from dynacache.core.versioning.records.page_diff import gain
from sim.options import Options
from sim.runner.replaced import replaced
from sim.runner.run import run
from sim.scenario.frames import unframed

TROUBLED: dict[str, Any] = {
    "collection_types": ("set", "hash", "sorted_set", "list"),
    "calls_per_s": 8.0,
    "operations_per_s": 3.0,
    "level_mix": 0.3,
    "duration_s": 20.0,
    "fault_kinds": ("split", "isolate", "cut", "reset", "crash", "pause", "loss"),
    "faults_per_minute": 30.0,
}
"""What makes a run of collections, and little else, of any seed, with copies that often differ."""
SEEDS = (7, 13)
"""Some in which owners give each other what they lack."""


def constants() -> tuple[int, int, int]:
    return pages.PAGE_MEMBERS, page_diff.SKETCHED_PAGES, sorted_views._SMALL_COUNT


def test_pages_are_small_inside_the_block_and_as_the_product_has_them_after_it() -> None:
    before = constants()
    members: dict[bytes, Cells] = {b"%d" % number: bytes(24) for number in range(20)}
    with replaced(Options(page_members=2)):
        assert max(constants()) == 2
        assert len(pages_of(members).pages) >= 10
    assert constants() == before
    with replaced(Options()):
        assert constants() == before
        assert len(pages_of(members).pages) == 1


def test_pages_are_as_they_were_after_an_error_too() -> None:
    before = constants()
    with pytest.raises(ZeroDivisionError), replaced(Options(page_members=2)):
        raise ZeroDivisionError
    assert constants() == before


def test_the_sampling_rate_is_replaced() -> None:
    messages = [[GET, 1, b"k"]] * 32
    for one_in, expected in ((1, 32), (16, None)):
        with replaced(Options(looked_at_one_in=one_in)):
            looking = hot_keys.HotKeys(0.0, countdown=1 - len(messages))
            looking.sample(messages)
            assert looking.sampled == (expected or looking.sampled)
            assert looking.top(1, 2.0)[0].reads_per_s == looking.sampled * one_in / 2
    assert hot_keys.SAMPLED_ONE_IN == 16


def test_frames_are_those_of_the_simulator_where_values_are_compressed() -> None:
    before = vars(compression)["zstandard"]
    with replaced(Options(compressing=True)):
        flags, frame = compression.compress(0, b"7:" + b"." * 4_000)
        assert (flags, unframed(frame)) == (PAYLOAD_COMPRESSED, b"7:" + b"." * 4_000)
        assert compression.decompress(frame) == unframed(frame)
    assert vars(compression)["zstandard"] is before


@pytest.mark.slow
def test_large_collections_exchange_differences_and_lose_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    gained = []

    def counted(theirs: bytes, merged: bytes) -> bytes:
        gained.append(gain(theirs, merged))
        return gained[-1]

    monkeypatch.setattr(read_repair, "gain", counted)
    for seed in SEEDS:
        result = run(seed, page_members=1, **TROUBLED)
        assert (result.verdict, result.violations) == ("held", ())
    assert gained
