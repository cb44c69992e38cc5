"""Derives the figures of the README and of the sizing guides from the tables of docs/benchmarks.md.

Nothing is measured here, so the pages cannot disagree.
"""

import math

from docs.measure.tables import Row, markdown, read_rows, value_of
from dynacache.bench.application_calls import CACHED_MIX

_EXAMPLE_RATE = 10_000
_EXAMPLE_NODES_FOR_MEMORY = 5
_EXAMPLE_MACHINES = 3
_PRODUCTION_NODES = 192
_LARGEST_ZONE_NODES = 72
SPEEDS = {
    "Python asyncio `get`, 50 tasks": ("application", "asyncio get, 50 tasks"),
    "Python `get`": ("application", "get"),
    "Python `set`": ("application", "set"),
    "Python `get_many` of five": ("batches", "get_many of 5"),
    "Python cached function, 90% hits": ("application", CACHED_MIX),
    "Redis protocol `GET`": ("resp", "GET, depth 1"),
    "Redis protocol `HSET`, pipelines of 16": ("resp", "HSET, depth 16"),
}
"""The table and row behind each row of the README. They include the best and the worst ratio of a network call."""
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
    """Return the text of every derived table and sentence, by the name of its block."""
    return {
        "speed": _speed(),
        "speed-summary": _latency(),
        "failures": _failures(),
        "recommended": _example(),
        "production-rate": _production_rate(),
    }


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


def _latency() -> str:
    median, tail = (_row("latency", f"{percentile}, default levels") for percentile in ("p50", "p99"))
    return (
        f"At 5,000 requests per second, the median latency is {median['dynacache']} ms (Redis: {median['Redis']} ms), "
        f"and the 99th percentile is {tail['dynacache']} ms (Redis: {tail['Redis']} ms)."
    )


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
        f"By the [higher estimate](#cpu), plan one node for every {rate:,} requests per second from Python, "
        f"or {http_rate:,} over HTTP, and add a spare. "
        f"So {_EXAMPLE_RATE:,} per second need {nodes} nodes, or {http_nodes} over HTTP. "
        "Leave more room if [the cache evicts](../benchmarks.md#a-full-cache).\n\n"
        f"**Result.** The cluster needs {needed} nodes. Use three machines, so that each holds one replica of every "
        f"key. Each has {workers} cores for the cache and 9 GiB of memory, "
        f"and runs with `--workers {workers} --memory 8GiB`."
    )


def _production_rate() -> str:
    per_node = _planned_rate("Native")
    sizes = (_PRODUCTION_NODES, _PRODUCTION_NODES - _LARGEST_ZONE_NODES)
    whole, reduced = (nodes * per_node // 10_000 * 10_000 for nodes in sizes)
    return (
        f"Plan for {whole:,} [native requests per second](../operations/memory.md#cpu), "
        f"or {reduced:,} without one zone."
    )


def _failures() -> str:
    measured = {(row["Fault"], row["System"]): row for row in read_rows("failover")}
    rows = []
    for fault, title in _FAULTS.items():
        best = [min(_harm(measured[fault, client]) for client in clients) for clients in _CLIENTS.values()]
        rows.append([title, *(_describe_harm(*harm) for harm in best)])
    most_failed = max(value_of(measured[fault, "dynacache, redis-py"]["Failed calls"]) for fault in _FAULTS)
    return (
        f"{markdown(['Fault', *_CLIENTS], rows)}\n\n"
        "The dynacache column is for its own Python client. "
        f"With redis-py, up to {_count(most_failed, 'call')} failed in each of these faults."
    )


def _harm(row: Row) -> tuple[float, float, float]:
    """Return what a fault cost, with the most serious figure first."""
    return value_of(row["Lost writes"]), value_of(row["Failed calls"]), value_of(row["Waiting, s"])


def _describe_harm(lost_writes: float, failed_calls: float, waited_s: float) -> str:
    parts = {
        f"**{_count(lost_writes, 'lost write')}**": lost_writes,
        _count(failed_calls, "failed call"): failed_calls,
        f"{waited_s:g} s of waiting": waited_s,
    }
    return ", ".join(text for text, amount in parts.items() if amount) or "No effect"


def _count(amount: float, noun: str) -> str:
    return f"{amount:g} {noun}{'' if amount == 1 else 's'}"
