"""`bench --failover` notices each kind of wrong result, and a server that cannot start."""

import socket

import pytest

from dynacache.cli.bench.failover import run
from dynacache.cli.bench.failover.callers import Caller, figures_of
from dynacache.cli.bench.failover.hosts import PORT_COUNT
from dynacache.cli.bench.failover.redis_systems import Sentinel
from dynacache.cli.harness.processes import StartFailed, free_ports


class Correct(dict):
    def set(self, key, value):
        self[key] = value

    def incr(self, key):
        self[key] = self.get(key, 0) + 1


class DropsOverwrites(Correct):
    set = dict.setdefault


class DropsIncrements(Correct):
    def incr(self, key):
        self[key] = 1


class Doubles(Correct):
    def incr(self, key):
        super().incr(key)
        super().incr(key)


class AppliesAndFails(Correct):
    def incr(self, key):
        super().incr(key)
        raise TimeoutError


@pytest.mark.parametrize(
    ("cache", "noticed"),
    [
        (Correct, set()),
        (DropsOverwrites, {"lost_writes", "stale_reads"}),
        (DropsIncrements, {"lost_writes"}),
        (Doubles, {"doubled_writes"}),
        (AppliesAndFails, {"failed"}),
    ],
)
def test_a_caller_counts_what_went_wrong(cache, noticed):
    caller = Caller(cache(), "test", seed=1)
    for _ in range(500):
        caller.call()
    caller.read_back()
    figures = figures_of([caller])
    assert {name for name in ("failed", "lost_writes", "doubled_writes", "stale_reads") if figures[name]} == noticed


@pytest.mark.slow
def test_a_server_whose_port_is_taken_is_reported(redis_server_path):
    ports = free_ports(PORT_COUNT)
    with socket.create_server(("127.0.0.1", ports[1])), pytest.raises(StartFailed, match=r"host2 .*already in use"):
        run.run_isolated(run._trial, Sentinel, ports, "slow", 1, 0)
