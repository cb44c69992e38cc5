"""The latency of hits counts every wait for the server, and none for the load generator."""

import contextlib
import socket
import sys
import time

import attrs
import pytest

from dynacache.cli.bench.capacity.hit_load import LOAD, figures_of, plan_for
from dynacache.cli.bench.capacity.hits import measure_system
from dynacache.cli.bench.load.job import Batch, Job
from dynacache.cli.bench.load.resp import READ
from dynacache.cli.bench.load.stopwatch import Planned, Schedule, Stopwatch, Timed, time_requests
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.harness.processes import wait_until

GET = Planned(0.0, 0, Batch(b"?", 1, 7, READ), is_read=True)
HIT = b"$1\r\nv\r\n"


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as opened:
        yield opened


@pytest.fixture
def connected(listener):
    """A stopwatch with one connection, and the server's end of it."""
    with contextlib.ExitStack() as stack:
        stopwatch = Stopwatch(Job("redis", (listener.getsockname(),), connections=1), stack)
        yield stopwatch, stack.enter_context(listener.accept()[0])


def test_a_request_that_waits_for_a_connection_counts_from_its_offer(connected):
    stopwatch, server = connected
    stopwatch.offer(GET)
    stopwatch.offer(GET)
    stalled_ns = time.time_ns()
    for reply in (HIT, b"$-1\r\n"):
        assert server.recv(10) == b"?"
        server.sendall(reply)
        stopwatch.receive(30)
    assert [each.outcome for each in stopwatch.timed] == ["ok", "miss"]
    assert all(each.offered_ns <= stalled_ns <= each.answered_ns for each in stopwatch.timed)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux records when a reply arrives")
def test_a_reply_counts_until_it_arrives_and_not_until_it_is_read(connected):
    stopwatch, server = connected

    def is_stamped_before_the_read():
        stopwatch.offer(GET)
        server.sendall(HIT)
        unread_ns = time.time_ns()
        stopwatch.receive(30)
        return stopwatch.timed[-1].answered_ns <= unread_ns

    wait_until(is_stamped_before_the_read, "no reply had its time of arrival", 30)  # the kernel starts a moment later
    assert stopwatch.timed[-1].offered_ns <= stopwatch.timed[-1].answered_ns


def test_a_silent_server_does_not_hold_up_the_schedule(listener):
    job = Job("redis", (listener.getsockname(),), connections=3, timeout_s=0.1)
    assert time_requests(job, [GET] * 5)[0] == []
    for _ in range(3):
        with listener.accept()[0] as server:
            assert server.recv(10) == b"?"


def test_a_generator_that_fell_behind_sends_no_burst():
    schedule = Schedule(began_s=100.0)
    assert schedule.wait_s(1.0, now_s=100.5) == 0.5
    assert schedule.wait_s(1.0, now_s=101.0001) == schedule.slipped_s == 0
    assert schedule.wait_s(2.0, now_s=105.0) == 0
    assert schedule.wait_s(2.25, now_s=105.0) == 0.25
    assert schedule.slipped_s == 3


def test_only_hits_after_the_warm_up_count():
    later = GET._replace(due_s=2.0)
    timed = [Timed(later, "ok", 0, number * 1000) for number in range(2000)]
    timed += [Timed(GET, "ok", 0, 10**9), Timed(later, "miss", 0, 10**9), Timed(later, "failed", 0, 10**9)]
    timed += [Timed(later._replace(is_read=False), "ok", 0, 10**9)]
    assert figures_of(timed, 1.0) == {"p50_ms": 1.0, "p99_ms": 1.98, "p999_ms": 1.998, "hits": 2000, "misses": 1}
    assert figures_of(timed, 3.0)["p99_ms"] is None


def test_every_set_is_sent_but_only_the_gets_of_the_measured_node():
    job = attrs.evolve(Job("redis", (("", 0),) * 2, owners=(0, 1) * 8, warmup_s=0, seconds=1), **LOAD)
    plan = list(plan_for(job))
    gets = [each for each in plan if each.is_read]
    sets = [each for each in plan if not each.is_read]
    assert ({each.target for each in gets}, {each.target for each in sets}) == ({0}, {0, 1})
    assert (len(gets), len(sets)) == pytest.approx((800, 400), rel=0.15)
    assert sum(each.batch.data.endswith(b"EX\r\n$1\r\n4\r\n") for each in sets) == pytest.approx(80, rel=0.25)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("system", ["dynacache", "redis"])
def test_a_full_server_evicts_and_keeps_its_popular_keys(system, redis_server_path):
    row = measure_system(BenchOptions(nodes=1, seconds=0.1), system, is_full=True)
    assert row["evicted"] > 0
    assert row["hits"] > row["misses"] > 0
