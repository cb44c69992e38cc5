"""No step of background work costs more because the store is larger. Work is counted in lines of Python."""

import contextlib
import gc
import mmap
import random
import sys
from itertools import islice

import pytest
from pyroaring import BitMap

from dynacache.common.wire.marker_names import PATTERN
from dynacache.config import StorageSettings
from dynacache.core.storage.cleanup import STEP_COUNT
from tests.builds import in_pure_build
from tests.core.persistence.lone import Lone, disk_of
from tests.core.repair.anti_entropy.world import World
from tests.core.storage.builders import START_MS, engine_of, key_of, value

SMALL, LARGE = 1_500, 12_000
SLACK = 1.3

pytestmark = pytest.mark.slow


class Steps:
    """The lines of the product that each step has run."""

    def __init__(self):
        self.lines = []

    @contextlib.contextmanager
    def step(self):
        def count(frame, event, _):
            self.lines[-1] += 1
            return count

        self.lines.append(0)
        before = sys.gettrace()
        sys.settrace(lambda frame, *_: count if frame.f_globals["__name__"].startswith("dynacache.") else None)
        try:
            yield
        finally:
            sys.settrace(before)

    def around(self, function):
        def counted(*arguments):
            with self.step():
                return function(*arguments)

        return counted


def filled(count, ttl_ms=0):
    """Return an engine whose only partition has so many entries and ghosts, under a limit in proportion."""
    engine = engine_of(1, limit_bytes=count * 4_000)
    engine.replica.set_owned(BitMap([0]))
    source = random.Random(1)
    record = value(ttl_ms=ttl_ms)
    for number in range(count):
        engine.put(0, key_of(number), record)
        second = START_MS // 1000 + 100 + number
        engine.absence.witness(0, (source.getrandbits(64), START_MS << 16, source.getrandbits(60) << 4, second))
    while engine.cleanup.collect(START_MS):
        pass
    return engine


def clean_up(engine, steps, now_ms, count):
    for number in range(count):
        steps.around(engine.cleanup.step)(now_ms + number, STEP_COUNT)


def nothing(count, steps):
    engine = filled(count)
    clean_up(engine, steps, START_MS, 3)
    steps.around(engine.store.log.largest_bytes)()


def expiry_of_a_ghost(count, steps):
    engine = filled(count)
    with steps.step():
        assert engine.cleanup.sweep(START_MS + 100_000)
        engine.cleanup.settle(0)
    assert engine.ghosts.count == count - 1


def expiry(count, steps):
    engine = filled(count, ttl_ms=1_000)
    clean_up(engine, steps, START_MS + 2_000, 5)
    assert engine.expired > 1_000


def invalidation(count, steps):
    engine = filled(count)
    engine.invalidation.markers.raise_to(PATTERN, b"", b"*7", START_MS + 1 << 16)
    engine.invalidation.schedule_sweep()
    steps.around(engine.cleanup.settle)(0)  # as anti-entropy does
    clean_up(engine, steps, START_MS + 2, 5)
    assert engine.invalidation.invalidated > 100


def patrol(count, steps):
    world = World(partitions=16, storage=StorageSettings(limit_bytes=count * 4_000), delay_s=0.0002)
    world.run(8)
    for owner in world.owners.values():
        owner.engine.replica.set_owned(BitMap([0]))
    forgetful = world.owners["b"]
    keys = list(islice((key for key in map(key_of, range(10**6)) if not forgetful.partition(key)), count))
    for key in keys:
        world.write(key, b"value", "a")
    for owner in world.owners.values():
        owner.anti_entropy.patrol.due_s = float("inf")
    for key in keys[::4]:
        forgetful.engine.absence.evict(0, key)
    for owner in world.owners.values():
        owner.engine.absence.inherit_watermark(0, owner.hybrid + 1)
    world.run(25)
    world.owners["a"].anti_entropy.patrol.due_s = 0.0
    with pytest.MonkeyPatch.context() as patch:
        for name in "_deliver", "_tick":
            patch.setattr(World, name, steps.around(getattr(World, name)))
        world.run(3)
    assert world.total("patrolled_partitions") == 1


def snapshot(count, steps):
    lone = Lone(disk_of({}), "no")
    for number in range(count):
        lone.core.node.engine.put(0, key_of(number), value(100))
    lone.flush()
    lone.core._wants_snapshot = True
    lone.write()
    while steps.around(lone.core.prepare_batch)():
        pass
    assert len(steps.lines) > 1


@in_pure_build
@pytest.mark.parametrize("work", [nothing, expiry_of_a_ghost, expiry, invalidation, patrol, snapshot])
def test_the_longest_step(work):
    small, large = Steps(), Steps()
    work(SMALL, small)
    work(LARGE, large)
    assert 0 < max(large.lines) <= SLACK * max(small.lines)


def test_the_garbage_collector_visits_one_object_for_each_segment():
    def tracked_count(count):
        engine = filled(count)
        gc.collect()
        tracked = [each for each in gc.get_objects() if type(each) is not mmap.mmap]  # the headroom has a fixed number
        return len(tracked) - len(engine.store.log.segments)

    tracked_count(SMALL)  # fills caches
    assert tracked_count(LARGE) <= tracked_count(SMALL) + 10


def test_trees_begin_at_the_size_of_a_full_store():
    engine = engine_of(128, limit_bytes=4 << 30)
    engine.replica.set_owned(BitMap(range(128)))
    engine.put(0, key_of(0), value())
    for _ in range(8):
        engine.cleanup.collect(START_MS)
    assert engine.trees.misfit(0, 60_000) == engine.trees.level(0) == 12
