"""Runs redis-benchmark on one node, and on primaries that feed two replicas without waiting."""

import itertools
import operator
from collections.abc import Callable
from functools import partial

from docs.measure.redis_benchmark import run_redis_benchmark
from dynacache.cli.bench.application_calls import WRITES_PER_NEW_KEY
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.rounds import OURS, run_rounds
from dynacache.cli.bench.systems import our_cluster, rivals

SET = "SET k:__rand_int__ {value} EX 900"
GET = "GET k:__rand_int__"
COMMANDS = (
    SET,
    GET,
    "INCR n{run}:__rand_int__",
    "LPUSH l{run} abc",
    "HSET h{run}:__rand_int__ f abc",
    "ZADD z __rand_int__ m:__rand_int__",
)
"""A command with ``{run}`` starts each run on new keys.

So a fixed share of its requests create a key, and the list stays below the size limit on a fast machine.
"""
_RUN_NUMBERS = itertools.count()
_WARMUPS = 3
"""The first is so short that it mostly measures connecting."""
_WARMUP_S = 0.2


def measure_commands(options: BenchOptions) -> dict[str, dict[str, list[float]]]:
    """Return the rates by case and system. Raises StartFailed if a request fails."""
    with our_cluster(options, resp=True) as cluster, rivals() as theirs:
        ports = {OURS: cluster.resp_ports[0]} | {name: servers.ports[0] for name, servers in theirs.items()}
        rates = {}
        for command in COMMANDS:  # one after the other, because a node is slower for some seconds after an overload
            cases = {
                f"{command.split()[0]}, depth {depth}": {
                    name: calibrated(options, port, command, depth) for name, port in ports.items()
                }
                for depth in options.depth or (1, 16)
            }
            rates |= run_rounds(cases, options.rounds_wanted, operator.call)
        return rates


def calibrated(options: BenchOptions, port: int, command: str, depth: int) -> Callable[[], float]:
    """Return a round. The tool takes a number of requests, so warm-ups find how many fill one."""
    keys = options.keys or 1000
    creates_keys = "{run}" in command

    def rate(requests: int) -> float:
        words = command.format(value="v" * options.value_size(), run=next(_RUN_NUMBERS)).split(" ")
        key_count = max(1, requests // WRITES_PER_NEW_KEY) if creates_keys else keys
        rates = run_redis_benchmark(
            port, *words, connections=options.connections, depth=depth, keys=key_count, requests=requests
        )
        (only,) = rates.values()
        return only

    warmup = max(5 * keys if command == SET else keys, 3 * options.connections * depth)  # SET writes GET's keys
    requests = warmup
    for seconds in (*[_WARMUP_S] * (_WARMUPS - 1), options.seconds_wanted):
        requests = options.requests or max(warmup, round(min(rate(requests), 1e6) * seconds))
    if creates_keys and not options.requests:  # with fewer keys, a node would combine more of their writes
        requests = max(requests, WRITES_PER_NEW_KEY * keys)
    return partial(rate, requests)
