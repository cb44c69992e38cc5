"""The tuned garbage collector still finds cycles, and takes a bounded share of the time."""

import gc
import subprocess
import sys
from collections.abc import Iterator
from random import Random

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.events import Note
from dynacache.server import collector
from dynacache.server.collector import FULL_INTERVAL_S, YOUNG_THRESHOLD, FullCollections, calm
from tests.core.storage.builders import START_MS, table_of
from tests.processes.nodes import ROOT


@pytest.fixture(autouse=True)
def _restored() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.unfreeze()
    gc.set_threshold(*thresholds)


@pytest.mark.slow
def test_calm_freezes_and_keeps_the_collector_on() -> None:
    calm()
    assert gc.isenabled()
    assert gc.get_freeze_count() > 1000
    assert gc.get_threshold()[0] == YOUNG_THRESHOLD
    assert gc.get_threshold()[2] >= 100_000


class Cycle:
    """Refers to itself."""

    alive = 0

    def __init__(self) -> None:
        self.itself = self
        Cycle.alive += 1

    def __del__(self) -> None:
        Cycle.alive -= 1


def test_young_cycles_are_still_found() -> None:
    calm()
    Cycle()
    kept = [[number] for number in range(3 * YOUNG_THRESHOLD)]
    assert Cycle.alive == 0
    assert len(kept) == 3 * YOUNG_THRESHOLD


def test_a_full_collection_comes_when_due(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = iter([0.0, 1.0, 100.0, 100.5, 101.0, 100.6 + FULL_INTERVAL_S, 1101.0, 1101.001])
    monkeypatch.setattr(collector, "monotonic_now", lambda: next(clock))
    notes: list[Note] = []
    collected: list[int] = []

    def collect(generation: int = 2) -> int:
        if generation == 2:
            collected.append(1)
        return 0

    monkeypatch.setattr(gc, "collect", collect)
    care = FullCollections(notes.append)
    care.collect()
    assert collected == []
    care.collect()
    assert len(collected) == 1
    assert [note.event for note in notes] == ["collector.pause"]
    assert care.pause_s_max == 0.5
    # Half a second of pause was long: the next one comes only after a thousand seconds.
    care.collect()
    care.collect()
    assert len(collected) == 1
    care.collect()
    assert len(collected) == 2
    assert len(notes) == 1


COLLECTIONS = {
    "list": ("list.push_right", [b"%d" % n for n in range(170)], "list.range"),
    "sorted set": ("sorted_set.add", [part for n in range(70) for part in (n, b"%d" % n)], "sorted_set.range"),
}


@pytest.mark.parametrize("kind", COLLECTIONS)
def test_a_full_collection_does_not_visit_large_tagged_collections_or_their_views(kind) -> None:
    """It counts the objects of a whole process, so it needs one without other threads."""
    code = f"from {__name__} import COLLECTIONS, count_visits; count_visits(*COLLECTIONS[{kind!r}])"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=ROOT)


def count_visits(write, items, read):
    by_name = {each.name: each for each in OPERATIONS.values()}
    write, read = by_name[write], by_name[read]
    (table, queue), views = table_of(1), SortedViews.standalone()
    call = Call(START_MS << 16, START_MS, 1, None, Random(0))
    keys = [b"%d" % number for number in range(110)]

    def visited_after(added):
        for key in added:
            record = perform(
                None, key, write.type_code, IMPLEMENTATIONS[write.number], write.check([items]), issuer=ActorIssuer(1),
                time=call.time, now_ms=START_MS, terms=Terms(tags=(b"t",)), random=call.random, sorted_views=views,
            ).local  # fmt: skip
            table.insert(0, key, record, queue)
            assert inspect(record, key, read.type_code, IMPLEMENTATIONS[read.number], read.check([]), call, views)
        gc.collect(0)
        gc.collect(1)
        return len(gc.get_referents(*gc.get_objects()))

    calm()
    few = visited_after(keys[:10])
    assert visited_after(keys[10:]) - few < 100
    blocks = sys.getallocatedblocks()
    for key in keys:
        table.remove(0, key)
        views.forget(key)
    assert blocks - sys.getallocatedblocks() > 10 * len(keys)
