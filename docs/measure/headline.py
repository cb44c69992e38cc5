"""Derives the figures of the README and of the sizing guides from the tables of docs/benchmarks.md.

Nothing is measured here, so the pages cannot disagree.
"""

import contextlib
import math

from docs.measure.failover import figures_in
from docs.measure.features import CPU_COLUMN, PRODUCTION
from docs.measure.tables import NotMeasured, Row, markdown, read_block, read_rows, value_of
from dynacache.cli.bench.capacity.run import SKEW

_EXAMPLE_RATE = 10_000
_EXAMPLE_NODES_FOR_MEMORY = 5
_EXAMPLE_MACHINES = 3
_PRODUCTION_NODES = 192
_LARGEST_ZONE_NODES = 72
_PRODUCTION_SKEW = 1.35
"""The fullest worker over the mean, as the production guide gives it."""
SPEEDS = {
    "Python client `get`": ("application", "get"),
    "Python client `set`": ("application", "set"),
    "Redis protocol `HSET`, pipelines of 16": ("resp", "HSET, depth 16"),
}
"""The table and row behind each row of the README. The last has the worst ratio."""
_FAULTS = {
    "kill": "Host killed",
    "pause": "Host paused",
    "slow": "Host slow",
    "rolling": "Rolling restart",
    "isolate": "Host cut off from the others",
}
_CLIENTS = {
    "dynacache": ("dynacache",),
    "Redis Sentinel": ("Redis Sentinel", "Redis Sentinel, retries"),
    "Redis Cluster": ("Redis Cluster",),
}
"""The systems of the README. Each gets the best of its client settings for each fault."""


def derived_blocks() -> dict[str, str]:
    """Return the text of every derived table and sentence, by the name of its block, if its sources are measured."""
    writers = {
        "speed": _speed,
        "failures": _failures,
        "recommended": _example,
        "production-rate": _production_rate,
    }
    blocks = {}
    for name, write in writers.items():
        with contextlib.suppress(NotMeasured):
            blocks[name] = write()
    return blocks


def _case_of(row: Row) -> str:
    return next(iter(row.values()))


def _row(table: str, case: str) -> Row:
    (row,) = (row for row in read_rows(table) if _case_of(row) == case)
    return row


def _speed() -> str:
    rows = [
        [load, row["dynacache"], row["Redis"], row["Ratio to Redis"].split()[0]]
        for load, (table, case) in SPEEDS.items()
        for row in read_rows(table)
        if _case_of(row) == case
    ]
    return markdown(["Calls per second", "dynacache", "Redis", "Ratio to Redis"], rows)


def _eviction_factor() -> float:
    """Return the CPU time of full nodes over that of nodes with room, rounded up to a tenth."""
    row = _row("aged", "CPU per request, µs")
    return max(1.0, math.ceil(10 * value_of(row["dynacache"]) / value_of(row["dynacache, not full"])) / 10)


def _planned_rate(protocol: str) -> int:
    """Return the requests per second to plan for one node, by the higher estimate without its spare."""
    most_nodes = int(_row("cpu", protocol)["Nodes for 100,000/s"].split()[-1])
    rate = 100_000 / (most_nodes - 1)
    step = 100 if rate >= 1000 else 10
    return step * math.floor(rate / step)


def _example() -> str:
    rate, http_rate = _planned_rate("Native"), _planned_rate("HTTP, behind a balancer")
    nodes, http_nodes = (math.ceil(_EXAMPLE_RATE / each) + 1 for each in (rate, http_rate))
    needed = max(nodes, _EXAMPLE_NODES_FOR_MEMORY)
    workers = math.ceil(needed / _EXAMPLE_MACHINES)
    return (
        f"Plan one node for every {rate:,} requests per second from Python, "
        f"or {http_rate:,} over HTTP, and add a spare. "
        f"So {_EXAMPLE_RATE:,} per second need {nodes} nodes, or {http_nodes} over HTTP. "
        f"For a cache that [evicts](../benchmarks.md#a-full-cache), multiply the nodes by {_eviction_factor():.1f}. "
        "Its misses also cause more sets.\n\n"
        f"**Result.** The cluster needs {needed} nodes. Use three machines, so that each holds one replica of every "
        f"key. Each has {workers} cores for the cache and 9 GiB of memory, "
        f"and runs with `--workers {workers} --memory 8GiB`."
    )


def _production_rate() -> str:
    cost = value_of(_row("features", PRODUCTION)[CPU_COLUMN])
    per_node = _planned_rate("Native") * SKEW / _PRODUCTION_SKEW / cost
    rates_per_node = (per_node / _eviction_factor(), per_node)
    evicting, with_room = (_cluster_rate(_PRODUCTION_NODES, rate) for rate in rates_per_node)
    surviving_nodes = _PRODUCTION_NODES - _LARGEST_ZONE_NODES
    reduced_evicting, reduced_with_room = (_cluster_rate(surviving_nodes, rate) for rate in rates_per_node)
    return (
        f"With 80% reads, plan for {evicting:,} native requests per second if the cache evicts, "
        f"and {with_room:,} if not. Without one zone, plan for {reduced_evicting:,} and {reduced_with_room:,}. "
        "That allows for the fullest worker, [TLS and a data directory](../benchmarks.md#cost-of-features). "
        "These rates differ up to fourfold between machines, so [measure yours](../operations/memory.md#cpu)."
    )


def _cluster_rate(nodes: int, rate_per_node: float) -> int:
    """Return the requests per second of a cluster, rounded down to ten thousands."""
    return 10_000 * math.floor(nodes * rate_per_node / 10_000)


def _failures() -> str:
    measured = {row["Fault"]: row for row in read_rows("failover")}
    method = read_block("failover").splitlines()[-1].partition(". ")[0]
    rows = []
    for fault, title in _FAULTS.items():
        best = [min(_harm(measured[fault][client]) for client in clients) for clients in _CLIENTS.values()]
        rows.append([title, *(_describe_harm(*harm) for harm in best)])
    through_sentinel = [figures_in(measured[fault]["dynacache, Sentinel"]) for fault in _FAULTS]
    most_failed = max(each["failed"] for each in through_sentinel)
    longest_s = max(each["lost_s"] for each in through_sentinel)
    return (
        f"{markdown(['Fault', *_CLIENTS], rows)}\n\n"
        f"{method}. The dynacache column is for its own Python client. "
        f"With redis-py's Sentinel client, a fault cost up to {_count(most_failed, 'failed call')} "
        f"or {longest_s:g} s of waiting."
    )


def _harm(cell: str) -> tuple[float, float, float]:
    """Return what a fault cost, with the most serious figure first."""
    figures = figures_in(cell)
    return figures["lost_writes"], figures["failed"], figures["lost_s"]


def _describe_harm(lost_writes: float, failed_calls: float, waited_s: float) -> str:
    parts = {
        f"**{_count(lost_writes, 'lost write')}**": lost_writes,
        _count(failed_calls, "failed call"): failed_calls,
        f"{waited_s:g} s of waiting": waited_s,
    }
    return ", ".join(text for text, amount in parts.items() if amount) or "No effect"


def _count(amount: float, noun: str) -> str:
    return f"{amount:g} {noun}{'' if amount == 1 else 's'}"
