"""A request waits for the step that is running, so each background job does a bounded amount of work in one step.

Work that has fallen behind may take longer steps, because it must keep its rate.
"""

import math
import random
import sys
from types import SimpleNamespace

import attrs
import pytest
import trio
import trio.testing

from dynacache.common.versioning.layout import HEAD_END, KIND_AT
from dynacache.common.wire.messages import COMPARE, DONE, ENTRIES, GET
from dynacache.config import Config, RepairConfig, StorageSettings
from dynacache.core.storage.merkle.contributions import PLAIN_HEADS
from dynacache.server.monitor import Monitor
from dynacache.types import Level
from tests.core.persistence.lone import Lone, disk_of
from tests.core.repair.anti_entropy.world import World
from tests.core.storage.builders import engine_of, key_of, tombstone, value
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

LOOP_FIGURES = ("network_received_bytes", "network_sent_bytes", "pause_recent_ms", "pauses_long")
NO_ROUNDS = Config(repair=RepairConfig(exchange_interval_s=100_000))


@attrs.define(eq=False)
class Metered(FakeCluster):
    """Records the work of each turn of n1, as the growth of a count."""

    count: object = None
    steps: list[int] = attrs.field(factory=list)
    times_s: list[float] = attrs.field(factory=list)

    @property
    def first(self):
        return self.nodes["n1"]

    def _turn(self, name, received, inputs):
        count = self.count if name == "n1" else None
        before = count and count()
        super()._turn(name, received, inputs)
        if count and count() != before:
            self.steps.append(count() - before)
            self.times_s.append(self.now_s)


def with_expiring_values(count):
    """Return a node with values that leave tombstones, and so take long to expire."""
    cluster = Metered(1)
    engine, now_ms = cluster.first.engine, cluster.first.turn.now_ms
    record = value(old=value(now_ms=now_ms - 1), now_ms=now_ms, ttl_ms=1_000)
    assert record[KIND_AT:HEAD_END] not in PLAIN_HEADS
    for number in range(count):
        engine.put(number % 1024, key_of(number), record)
    cluster.count = lambda: engine.expired
    return cluster


def test_expiry():
    cluster = with_expiring_values(640)
    cluster.run(3)
    assert sum(cluster.steps) == 640
    assert cluster.times_s[-1] - cluster.times_s[0] < 0.0095, "64 each millisecond"
    assert max(cluster.steps) <= 16


def test_the_time_of_its_own_steps_does_not_make_expiry_late():
    cluster = with_expiring_values(640)
    while sum(cluster.steps) < 640:
        cluster.now_s = max(cluster.now_s + 0.0009, cluster.first.next_deadline())
        cluster._turn("n1", [], [])
    assert max(cluster.steps) <= 16


def test_expiry_keeps_its_rate_if_every_turn_has_requests():
    cluster = with_expiring_values(640)
    cluster.run(0.5)
    while not cluster.steps:
        cluster.now_s += 0.003
        cluster._turn("n1", [(CLIENT, [[GET, 1, b"key"]])], [])
    for _ in range(9):
        cluster.now_s += 0.0031
        cluster._turn("n1", [(CLIENT, [[GET, 1, b"key"]])], [])
    assert sum(cluster.steps) == 640


def test_reaping():
    cluster = Metered(1)
    engine = cluster.first.engine
    record = tombstone(now_ms=cluster.first.turn.now_ms - engine.settings.gc_grace_max_ms + 2_000)
    for number in range(1_000):
        engine.put(number % 16, key_of(number), record)
    cluster.count = lambda: engine.tombstones.reaped
    cluster.run(10)
    assert sum(cluster.steps) == 1_000
    assert max(cluster.steps) <= 128


def test_eviction_to_a_lower_limit_of_the_store():
    cluster = Metered(1, Config(storage=StorageSettings(limit_bytes=8 << 20)))
    engine = cluster.first.engine
    for number in range(2_000):
        engine.put(number % 1024, key_of(number), value(1_000))
    engine.store.set_limit(engine.budget.used_bytes - 1_000_000)
    cluster.count = lambda: engine.evicted
    cluster.run(1)
    assert engine.budget.used_bytes <= engine.budget.limit_bytes
    assert max(cluster.steps) <= 64


def full_engine():
    engine = engine_of(limit_bytes=64 << 20)  # whose segments have hundreds of entries
    engine.store.set_limit(16 << 20)
    record = value(1_000)
    count = 0
    while not engine.evicted:
        engine.put(count % 4, key_of(count), record)
        count += 1
    for _ in range(100):
        engine.evictor.make_reserve()
    return engine, count


@pytest.mark.parametrize(("writes_per_turn", "most"), [(1, 8), (24, 32)])
def test_eviction_for_the_reserve(writes_per_turn, most):
    engine, count = full_engine()
    record = value(1_000)
    steps = []
    for number in range(count, count + 2_400):
        before = engine.evicted
        engine.put(number % 4, key_of(number), record)
        assert engine.evicted == before, "the reserve keeps up"
        if not number % writes_per_turn:
            engine.evictor.make_reserve()
            steps.append(engine.evicted - before)
    assert 0 < max(steps) <= most


def overwrite(engine, count, sizes, writes):
    """Replace random values by ones of other sizes, and yield the dead bytes that each write adds."""
    source = random.Random(1)
    for _ in range(writes):
        number = source.randrange(count)
        record = value(source.randrange(*sizes), old=engine.peek(number % 4, key_of(number)))
        engine.evictor.make_reserve()
        before = engine.store.log.dead_bytes
        engine.put(number % 4, key_of(number), record)
        yield engine.store.log.dead_bytes - before


def test_cleaning_by_a_write():
    engine, count = full_engine()
    added = sorted(overwrite(engine, count, (900, 1_100), 3_000))
    assert added[0] < 0, "segments were freed"
    assert 10 * 1_200 < added[-1] <= 100 * 1_200, "each entry that is moved leaves a dead one"


def test_touch_digests():
    cluster = Metered(2, NO_ROUNDS)
    touches = cluster.first.background.cores["touch"]
    cluster.first.engine.groups.default.reads.extend(range(4_096))
    cluster.count = lambda: touches.sent_keys
    cluster.run(11)
    assert sum(cluster.steps) == cluster.nodes["n2"].background.cores["touch"].received_keys == 4_096
    assert cluster.times_s[-1] - cluster.times_s[0] <= 0.051
    assert max(cluster.steps) <= 256


def written(count):
    cluster = Metered(2, NO_ROUNDS)
    cluster.run(1.5)
    keys = [key_of(number) for number in range(count)]
    replies = cluster.ask_many("n1", [set_message(key, b"value", level=Level.ALL) for key in keys], 0.01)
    assert {reply[0] for reply in replies} == {DONE}
    return cluster, keys


def test_checks_of_keys_in_use():
    cluster, keys = written(30)
    cluster.first.cluster.is_evicting = True
    cluster.run(6)
    in_use = cluster.first.background.cores["in_use"]
    in_use.sampled.extend([(cluster.partition(key), key) for key in keys])
    cluster.count = lambda: in_use.checked
    cluster.run(0.6)
    assert sum(cluster.steps) == 30
    assert max(cluster.steps) <= 4


def test_the_tick_of_anti_entropy_does_no_work_for_each_peer():
    cluster, keys = written(100)
    context = cluster.first.anti_entropy.context
    view = context.peers["n2"]
    view.dirty.clear()
    cluster.run(2)
    assert len(context.recent.ids()) == len(keys)
    assert not view.dirty
    context.absorb()
    assert len(view.dirty) == len(keys)


def forgetful_world():
    """Return two owners that have each forgotten some entries behind their watermarks."""
    world = World(partitions=256, delay_s=0.0002)
    world.run(8)  # until new writes are no longer in doubt
    for number in range(4_000):
        world.write(key_of(number), b"value", "ab"[number % 2], None if number % 5 else ())
    for owner in world.owners.values():
        for partition in range(world.partitions):
            owner.engine.absence.inherit_watermark(partition, owner.hybrid + 1)
    return world


def test_rounds_and_the_patrol():
    world = forgetful_world()
    world.forget_traffic()
    world.run(25)
    assert world.total("patrolled_partitions") >= world.partitions
    digests = [len(each.nodes) // 4 for each in world.messages if each[0] == COMPARE]
    listings = [each.partitions for each in world.messages if each[0] == ENTRIES]
    assert max(digests) <= 128
    assert max(sum(len(tags) // 4 for *_, tags in listing) for listing in listings) <= 112
    assert max(map(len, listings)) <= 8


def repair_time_s(delay_s, *, is_hurried):
    """Return how long the round takes that repairs 1,000 differences."""
    world = World(partitions=512, delay_s=delay_s)
    for number in range(4_000):
        world.write(key_of(number), b"value", "a", None if number % 4 else ())
    world.now_s += 3
    core = world.owners["a"].anti_entropy
    world.owners["b"].anti_entropy.context.peers["a"].due_s = math.inf
    if is_hurried:
        core.context.pace.hurry(world.now_s)
    core.repair_now()
    began_s = world.now_s
    while not core.context.peers["b"].finished_ms:
        world.run(0.01)
    assert world.equal()
    return world.now_s - began_s


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [0.0005, 0.005, 0.05])
def test_short_messages_hardly_delay_a_repair_at_any_distance(delay_s):
    assert repair_time_s(delay_s, is_hurried=False) <= 1.1 * repair_time_s(delay_s, is_hurried=True)


def test_a_snapshot():
    lone = Lone(disk_of({}), "no")
    for number in range(1_000):
        lone.set(key_of(number), bytes(1_000))
    lone.flush()
    core = lone.core
    core._wants_snapshot = True
    snapshots = core.figures()["disk_snapshots"]
    lone.write()
    sizes = []
    while core.figures()["disk_snapshots"] == snapshots:
        while core.prepare_batch():
            lone.set(key_of(len(sizes)), b"during the snapshot", after_s=0)
            lone.delete(key_of(999 - len(sizes)))
        batch = core.take_batch(lone.now_s)
        sizes.append([frame.records_bytes for frame in batch.frames])
        lone.write(batch)
    assert len(sizes) <= 6, "a batch has as much as without parts"
    assert max(size for batch in sizes for size in batch) <= 90_000
    lone.stop()
    assert Lone(lone.disk, now_s=lone.now_s + 1).records() == lone.records()


def test_a_reading_of_the_metrics():
    node = FakeCluster(3).nodes["n1"]
    node.reports.loop_statistics = lambda: dict.fromkeys(LOOP_FIGURES, 0)
    traffic = SimpleNamespace(accepted=0, refused=0)
    pacing = SimpleNamespace(waited_writes=0, waited_s=0, busy_refusals=0, saturated_s=0)
    loop = SimpleNamespace(
        transport=SimpleNamespace(by_number={}, traffic=traffic),
        admission=SimpleNamespace(pacing=SimpleNamespace(statistics=pacing)),
    )
    monitor = Monitor(Config(), "n1", loop, lambda note: None)
    monitor.watch(node)
    steps = []

    def count(frame, event, _):
        frame.f_trace_opcodes = True
        steps[-1] += event == "opcode"
        return count

    class Bytecodes(trio.abc.Instrument):
        def before_task_step(self, task):
            steps.append(0)
            self.tracer = sys.gettrace()
            sys._getframe().f_trace_opcodes = True  # Python 3.12 traces opcodes only if a frame asked before
            sys.settrace(count)

        def after_task_step(self, task):
            sys.settrace(self.tracer)

    async def read_once():
        with trio.move_on_after(1.5):
            await monitor.run()

    trio.run(read_once, clock=trio.testing.MockClock(autojump_threshold=0), instruments=[Bytecodes()])
    assert 1_000 < max(steps) <= 10_000
