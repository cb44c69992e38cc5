"""Runs the callers against each system, and formats the results."""

import contextlib
import itertools
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from docs.measure.tables import markdown, number, quotient
from docs.measure.zones import callers
from docs.measure.zones.callers import CALLS, GET, MISS, MIX, SET, Opener
from docs.measure.zones.network import ZONES, Network
from docs.measure.zones.servers import Setup, started_cluster, started_redis
from dynacache.cli.bench.report import log
from dynacache.cli.bench.rounds import run_rounds
from dynacache.cli.bench.running import worker

PLAIN = "dynacache"
LOCAL = "With local reads"
PRIMARY = "Redis primary"
REPLICA = "Redis replica"
HIT_SETUPS = {"with room": Setup(), "in a full cache": Setup(is_full=True), "with TLS": Setup(has_tls=True)}
_CALLS_PER_S = 300
"""Of each zone's caller, while hits are timed."""
_WARMUP_SHARE = 0.2

_Callers = Mapping[str, Callable[..., Any]]
"""Each zone's `callers.caller`."""


class Cost(NamedTuple):
    """The means of one call over the three zones."""

    time_ms: float
    bytes_between_zones: float


Costs = Mapping[str, Mapping[str, Sequence[Cost]]]
"""The rounds, by call and system."""


@contextlib.contextmanager
def _started_callers(network: Network, openers: Mapping[str, Opener]) -> Iterator[_Callers]:
    with contextlib.ExitStack() as stack:
        by_zone = {
            zone: stack.enter_context(worker(callers.caller, network.lab.namespace(zone), zone, openers))
            for zone in ZONES
        }
        for system in openers:
            _run_together(by_zone, system, callers.write_share)
        yield by_zone


def _run_together(by_zone: _Callers, system: str, load: Callable[..., Any], *arguments: float) -> list[Any]:
    """Run a load in all zones at the same time. It gets its zone before the other arguments."""
    with ThreadPoolExecutor(len(by_zone)) as threads:
        return list(threads.map(lambda zone: by_zone[zone](system, load, zone, *arguments), by_zone))


def measure_calls(network: Network, rounds: int, seconds: float) -> Costs:
    """Time each call on each system, for so many seconds per round and zone. Raises StartFailed."""
    with (
        started_cluster(network, Setup(has_local_reads=False)) as plain,
        started_cluster(network, Setup()) as local,
        started_redis(network) as servers,
    ):
        openers: dict[str, Opener] = {
            PLAIN: partial(callers.open_cluster, plain),
            LOCAL: partial(callers.open_cluster, local),
            PRIMARY: partial(callers.open_redis, servers, reads_locally=False),
            REPLICA: partial(callers.open_redis, servers, reads_locally=True),
        }
        with _started_callers(network, openers) as by_zone:
            cases = {call: {system: (system, call) for system in openers} for call in CALLS}
            for system, call in itertools.product(openers, CALLS):
                _cost(network, by_zone, system, call, seconds)  # a warm-up
            return run_rounds(cases, rounds, lambda case: _cost(network, by_zone, *case, seconds))


def _cost(network: Network, by_zone: _Callers, system: str, call: str, seconds: float) -> Cost:
    """The zones take turns and count equally, although the primary's makes far more calls."""
    costs = []
    for run in by_zone.values():
        bytes_before = network.bytes_between_zones()
        count, used_s = run(system, callers.repeat_call, call, seconds)
        costs.append(Cost(1000 * used_s / count, (network.bytes_between_zones() - bytes_before) / count))
    return Cost(*map(statistics.mean, zip(*costs, strict=True)))


def measure_hits(network: Network, case: str, seconds: float) -> list[float]:
    """Return the milliseconds of all zones' hits, with one of `HIT_SETUPS`. Raises StartFailed or ValueError."""
    log(f"hits with local reads: {case}")
    setup = HIT_SETUPS[case]
    with (
        started_cluster(network, setup) as cluster,
        _started_callers(network, {LOCAL: partial(callers.open_cluster, cluster)}) as by_zone,
    ):
        _run_together(by_zone, LOCAL, callers.time_hits, _CALLS_PER_S, _WARMUP_SHARE * seconds)
        before = network.call_inside(cluster.evictions)
        hits_ms = _run_together(by_zone, LOCAL, callers.time_hits, _CALLS_PER_S, seconds)
        after = network.call_inside(cluster.evictions)
    if setup.is_full != (sum(after) > sum(before)):
        raise ValueError(f"{case}: the load did not run as planned: evictions went from {before} to {after}")
    return list(itertools.chain(*hits_ms))


def tabulate_calls(costs: Costs) -> str:
    """Format the medians of the rounds, and the two ratios that matter."""
    times_ms = {
        call: {system: [cost.time_ms for cost in rounds] for system, rounds in systems.items()}
        for call, systems in costs.items()
    }
    rows = [[call, *(number(statistics.median(each)) for each in row.values())] for call, row in times_ms.items()]
    rows += [[f"Bytes between zones, {call}", *map(_median_bytes, costs[call].values())] for call in (GET, SET)]
    gain = quotient(times_ms[MIX][PRIMARY], times_ms[MIX][LOCAL])
    miss = quotient(times_ms[MISS][LOCAL], times_ms[GET][LOCAL], "{:.2f}".format)
    return (
        f"{markdown(['Mean in ms', *costs[GET]], rows)}\n\n"
        f"With local reads, {MIX} run {gain} times as fast as at Redis's primary. "
        f"A miss takes {miss} times as long as a hit."
    )


def _median_bytes(rounds: Sequence[Cost]) -> str:
    return f"{round(statistics.median(cost.bytes_between_zones for cost in rounds), -1):,.0f}"


def describe_hits(hits_ms: Mapping[str, Sequence[float]]) -> str:
    """Give the 99th percentile of each case."""
    *tails, last = (f"{number(statistics.quantiles(each, n=100)[-1])} ms {case}" for case, each in hits_ms.items())
    fewest = min(map(len, hits_ms.values()))
    return f"With local reads, 99% of {fewest:,} or more hits take at most {', '.join(tails)}, and {last}."
