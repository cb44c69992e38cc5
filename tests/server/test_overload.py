"""A real node and client under a spike of writes, in virtual time. Each request costs the node some of that time."""

import io
import itertools
import math
import sys
import time
from collections import Counter

import attrs
import pytest
import trio

import dynacache
from dynacache.client.io.host import THIS_MACHINE
from dynacache.client.io.monitor import Monitor
from dynacache.client.routing import backpressure
from dynacache.common import entropy
from dynacache.config import ClusterConfig, Config, NetworkConfig
from dynacache.core.admission import core as admission
from dynacache.core.node import Node
from dynacache.server.data_loop import EVENT_LIMIT, DataLoop
from dynacache.server.logs import LogWriter
from dynacache.server.server import serve

pytestmark = pytest.mark.slow

KEYS = 10
WRITE_S = 0.000_8
"""What a written key costs."""
BYTE_S = 0.000_001
"""What it costs to read a byte, also of a request that is refused."""
CAPACITY = 1 / (KEYS * WRITE_S + 200 * BYTE_S)
SPIKE_S = 5
RECOVERY_S = 3
STALLS_S = []
"""For how long the node stops after its next turn."""


async def run_with_costs(loop):
    """Take turns as `DataLoop.run` does, and sleep for the cost of each."""
    poller = loop.transport.poller

    def work_s():
        if not isinstance(loop.core, Node):
            return 0
        counters = loop.core.turn.counters
        return WRITE_S * counters.writes + BYTE_S * loop.transport.traffic.received_bytes

    try:
        while True:
            with trio.move_on_after(min(max(loop.due_s - entropy.monotonic_now(), 0), 0.1)):
                await trio.lowlevel.wait_readable(poller.fileno())
            before_s = work_s()
            loop.turn(poller.poll(EVENT_LIMIT, 0.0))
            await trio.sleep(work_s() - before_s + 1e-5)
            if STALLS_S:
                await trio.sleep(STALLS_S.pop())
    finally:
        loop._close_everything()


@pytest.fixture
async def address(autojump_clock, monkeypatch, nursery):
    """A node and its clients on the virtual clock."""
    began_s, began_ns = time.monotonic() + 60, time.time_ns()
    clocks = {
        "monotonic_now": lambda: began_s + autojump_clock.current_time(),
        "wall_ns_now": lambda: began_ns + int(autojump_clock.current_time() * 1e9),
    }
    for module in [entropy, *(each for name, each in sys.modules.items() if name.startswith("dynacache.server"))]:
        for name in clocks.keys() & vars(module).keys():
            monkeypatch.setattr(module, name, clocks[name])
    monkeypatch.setattr(THIS_MACHINE, "monotonic", clocks["monotonic_now"])
    monkeypatch.setattr(Monitor, "watch", lambda *_: None)  # its thread would run in real time
    monkeypatch.setattr(DataLoop, "run", run_with_costs)
    log = LogWriter(io.StringIO())
    config = Config(network=NetworkConfig(host="127.0.0.1", port=0), cluster=ClusterConfig(founders=1))
    server = await nursery.start(serve, config, log)
    await server.ready.wait()
    server.loop.transport.raises_bugs = True
    yield "{}:{}".format(*server.loop.listener.address)
    log.close()


@attrs.frozen
class Outcome:
    key: str
    began_s: float
    ended_s: float
    error: Exception | None


async def spike(write):
    """Start calls at three times the capacity, and then at half of it. Return their outcomes."""
    outcomes = []
    zero_s = trio.current_time()

    async def call(number, began_s):
        keys = [f"{number}:{each}" for each in range(KEYS)]
        failure = None
        try:
            await write(keys)
        except dynacache.DynacacheError as error:
            failure = error
        outcomes.append(Outcome(keys[0], began_s, trio.current_time() - zero_s, failure))

    async with trio.open_nursery() as calls:
        due_s = 0.0
        numbers = itertools.count()
        while due_s < SPIKE_S + RECOVERY_S + 2:
            if zero_s + due_s > trio.current_time():
                await trio.sleep_until(zero_s + due_s)
            calls.start_soon(call, next(numbers), due_s)
            due_s += 1 / (CAPACITY * (3 if due_s < SPIKE_S else 0.5))
    return outcomes


def kept_share(outcomes):
    return sum(each.error is None and each.ended_s < SPIKE_S for each in outcomes) / (SPIKE_S * CAPACITY)


def has_recovered(outcomes):
    later = [each for each in outcomes if each.began_s > SPIKE_S + RECOVERY_S]
    return all(each.error is None and each.ended_s - each.began_s < 0.1 for each in later)


async def test_service_returns_after_a_spike_and_no_refused_write_is_applied(autojump_clock, address):
    async with dynacache.connect(address) as cache:
        outcomes = await spike(lambda keys: cache.set_many(dict.fromkeys(keys, 1)))
        stored = await cache.get_many([each.key for each in outcomes])
    assert has_recovered(outcomes)
    assert kept_share(outcomes) > 0.8
    assert Counter(type(each.error) for each in outcomes if each.error).keys() == {dynacache.errors.Overloaded}
    assert stored.keys() == {each.key for each in outcomes if each.error is None}


@pytest.mark.parametrize("rule", ["shedding", "backpressure"])
async def test_service_does_not_return_without(autojump_clock, address, monkeypatch, rule):
    if rule == "shedding":
        monkeypatch.setattr(admission, "shed", lambda *_: [])
    else:
        monkeypatch.setattr(backpressure, "RETRYING_LIMIT", math.inf)
    async with dynacache.connect(address) as cache:
        assert not has_recovered(await spike(lambda keys: cache.set_many(dict.fromkeys(keys, 1))))


@pytest.mark.parametrize("allows_bursts", [True, False])
async def test_a_stall_of_under_a_second_only_delays_writes(autojump_clock, address, monkeypatch, allows_bursts):
    if not allows_bursts:
        monkeypatch.setattr(backpressure, "BURST_FACTOR", 1)
    failures = []

    async def write(key):
        try:
            await cache.set(key, 1)
        except dynacache.Overloaded:
            failures.append(key)

    async with dynacache.connect(address) as cache, trio.open_nursery() as nursery:
        STALLS_S.append(0.8)
        # In batches, because TCP holds back hundreds of small segments for a moment of real time, which is long here.
        for first in range(0, 1_000, 100):
            for number in range(first, first + 100):
                nursery.start_soon(write, f"key:{number}")
            await trio.sleep(100 * 2.25 * WRITE_S)
    assert bool(failures) != allows_bursts


async def test_a_spike_of_deletes_keeps_the_throughput(autojump_clock, address):
    async with dynacache.connect(address) as cache:
        outcomes = await spike(cache.delete_many)
    assert kept_share(outcomes) > 0.8
    assert max(outcomes, key=lambda each: each.began_s).error is None


async def test_deletes_and_cached_functions_work_during_a_spike(autojump_clock, address):
    async with dynacache.connect(address) as cache, trio.open_nursery() as nursery:
        await cache.set_many({f"old:{number}": 1 for number in range(3)})
        nursery.start_soon(spike, lambda keys: cache.set_many(dict.fromkeys(keys, 1)))
        await trio.sleep(1.5)
        for number in range(3):
            assert await cache.delete(f"old:{number}")

        async def load():
            return 7

        assert await cache.get_or_load("loaded", load) == 7
        nursery.cancel_scope.cancel()


async def test_bulk_loads_outlast_the_default_timeout_but_not_their_own(autojump_clock, address):
    loads = [{f"{loader}:{number}": number for number in range(1_500)} for loader in range(8)]
    async with dynacache.connect(address) as cache:
        began_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            for values in loads:
                nursery.start_soon(cache.set_many, values)
        assert trio.current_time() - began_s > 5
        assert [await cache.get_many(list(values)) for values in loads] == loads

        keys = list(itertools.chain(*loads))
        with pytest.raises(dynacache.DynacacheError, match="of 12000 keys failed"):
            await cache.delete_many(keys, timeout=1)
        await cache.delete_many(keys)
        assert await cache.get_many(keys) == {}


async def test_many_tasks_that_load_in_batches_only_wait(autojump_clock, address):
    async def load(task):
        for batch in range(3):
            await cache.set_many({f"{task}:{batch}:{number}": 1 for number in range(100)}, ttl=3600, timeout=60)

    async with dynacache.connect(address) as cache:
        async with trio.open_nursery() as nursery:
            for task in range(50):
                nursery.start_soon(load, task)
        assert len(await cache.get_many([f"{task}:2:0" for task in range(50)])) == 50


async def test_cancelled_retries_hold_no_write_back(autojump_clock, address):
    async with dynacache.connect(address) as cache:
        with trio.move_on_after(2):
            await spike(lambda keys: cache.set_many(dict.fromkeys(keys, 1)))
        await cache.set("after", 1)
        assert await cache.get("after") == 1
