"""Derives the figures of the README and of the capacity guide from the tables of docs/benchmarks.md.

Nothing is measured here, so the pages cannot disagree.
"""

import math

from docs.measure.tables import Row, markdown, number, quotient, read_rows, value_of
from dynacache.bench.application_calls import CACHED_MIX
from dynacache.bench.capacity import nodes_for, rate_per_node

USUAL_LOAD = "16 connections per node"
"""The row of the CPU table on which the recommendation rests."""
_SPEEDS = {
    "Python `get`": ("application", "get"),
    "Python `set`": ("application", "set"),
    "Python, ten gets to a set": ("application", "ten gets to a set"),
    "Python cached function, 90% hits": ("application", CACHED_MIX),
    "Python asyncio `get`, 50 tasks": ("application", "asyncio get, 50 tasks"),
    "Redis protocol `GET`": ("resp", "GET, depth 1"),
    "Redis protocol `SET`": ("resp", "SET, depth 1"),
    "Redis protocol `GET`, pipelines of 16": ("resp", "GET, depth 16"),
    "Redis protocol `HSET`, pipelines of 16": ("resp", "HSET, depth 16"),
}
"""The table and row behind each row of the README."""
_PROTOCOLS = {
    "Native": ("Native `get`", "Native `set`"),
    "Redis Cluster": ("Redis Cluster `GET`", "Redis Cluster `SET`"),
    "Redis, behind a balancer": ("Redis `GET`", "Redis `SET`"),
    "HTTP, behind a balancer": ("HTTP `GET`", "HTTP `POST`"),
}
"""The rows of each protocol's read and write in the table of protocols."""
_READ_SHARES = {"80% reads": 0.8, "Only reads": 1.0}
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
        "speed-summary": f"{_latency()} {_cores()}",
        "failures": _failures(),
        "recommended": _cores(),
        "nodes": _nodes(),
        "protocol-factors": _protocol_factors(),
    }


def _row(table: str, case: str) -> Row:
    (row,) = (row for row in read_rows(table) if case == next(iter(row.values())))
    return row


def _speed() -> str:
    rows = []
    for load, source in _SPEEDS.items():
        row = _row(*source)
        rows.append([load, row["dynacache"], row["Redis"], quotient(row["dynacache"], row["Redis"])])
    return markdown(["Requests per second", "dynacache", "Redis", "Ratio to Redis"], rows)


def _latency() -> str:
    median, tail = (_row("latency", f"{percentile}, default levels") for percentile in ("p50", "p99"))
    return (
        f"At 5,000 requests per second, the median latency is {median['dynacache']} ms (Redis: {median['Redis']} ms), "
        f"and the 99th percentile is {tail['dynacache']} ms (Redis: {tail['Redis']} ms)."
    )


def _rate_per_core(load: str, nodes: int) -> int:
    cost_us = value_of(_row("cpu", load)[f"µs on {nodes} nodes"])
    return 100 * math.floor(rate_per_node(cost_us) / 100)


def _cores() -> str:
    small, large = (_rate_per_core(USUAL_LOAD, nodes) for nodes in (3, 16))
    single = _rate_per_core("one request at a time", 3)
    return (
        f"Plan one core for every {small:,} native requests per second in a cluster of three nodes, "
        f"and for every {large:,} in a cluster of 16. That assumes {USUAL_LOAD}. "
        f"With one request at a time, plan a core for every {single:,} on three nodes."
    )


def _nodes() -> str:
    rates = (100_000, 1_000_000)
    rows = [
        [row["Load"], *(f"{nodes_for(rate, value_of(row['µs on 16 nodes'])):,}" for rate in rates)]
        for row in read_rows("cpu")
    ]
    return markdown(["Load", *(f"Nodes for {rate:,}/s" for rate in rates)], rows)


def _protocol_factors() -> str:
    def cost_us(protocol: str, read_share: float) -> float:
        read_us, write_us = (value_of(_row("protocols", name)["µs on 12 nodes"]) for name in _PROTOCOLS[protocol])
        return read_share * read_us + (1 - read_share) * write_us

    rows = [
        [protocol, *(number(cost_us(protocol, share) / cost_us("Native", share)) for share in _READ_SHARES.values())]
        for protocol in _PROTOCOLS
    ]
    return markdown(["Protocol", *_READ_SHARES], rows)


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
