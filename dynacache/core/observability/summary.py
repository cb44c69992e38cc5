"""The dashboard's figures. Each node summarizes itself in numbers that add up, and any node combines them."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from dynacache.common.namespaces.names import split
from dynacache.core.observability.activity import hit_ratio
from dynacache.core.observability.latency import merged, quantile_s
from dynacache.core.observability.readings import Window
from dynacache.errors import InvalidRequest

RECENT_S: Final = 5.0
"""The period that rates, percentiles and the hit ratio cover."""
HISTORY_S: Final = 900
HOT_KEYS_SHOWN: Final = 10

_CURRENT: Final = {
    "requests": "requests",
    "errors": "errors",
    "hits": "hits",
    "misses": "misses",
    "evictions": "storage_evicted",
    "entries": "storage_entries",
    "memory_used_bytes": "storage_used_bytes",
    "memory_limit_bytes": "storage_limit_bytes",
    "disk_bytes": "disk_log_bytes",
    "disk_failed": "disk_failed",
    "connections": "clients",
    "hints_pending": "hints_pending",
    "hints_delivered": "hints_delivered",
    "hints_lost": "hints_lost",
    "read_repairs": "read_repairs",
    "repaired_keys": "exchange_records_received",
    "conflict_reads": "conflicts_seen",
    "siblings_created": "siblings_created",
    "siblings_resolved": "siblings_resolved",
}
_RATES: Final = {
    "requests_per_s": ("requests",),
    "reads_per_s": ("read_requests",),
    "writes_per_s": ("write_requests",),
    "errors_per_s": ("errors",),
    "hits_per_s": ("hits",),
    "misses_per_s": ("misses",),
    "evictions_per_s": ("storage_evicted",),
    "received_bytes_per_s": ("network_received_bytes",),
    "sent_bytes_per_s": ("network_sent_bytes",),
    "repairs_per_s": ("read_repairs", "exchange_records_received"),
}


def summarize(window: Window) -> dict[str, Any]:
    """Return one node's figures."""
    current = {name: window.last.values[source] for name, source in _CURRENT.items()}
    rates = {name: sum(map(window.rate, sources)) for name, sources in _RATES.items()}
    return {**current, **rates, "latency": window.latency()}


def combine(summaries: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Add up the figures of any number of nodes, and derive the percentiles and the hit ratio."""
    # A node of the previous release reports fewer figures.
    sums = {name: sum(summary.get(name, 0) for summary in summaries) for name in (*_CURRENT, *_RATES)}
    latency = merged(summary["latency"] for summary in summaries)
    percentiles = {f"p{percent}": quantile_s(latency, percent / 100) for percent in (50, 95, 99)}
    return {
        **{name: round(value, 2) for name, value in sums.items()},
        "latency_ms": {name: seconds and round(seconds * 1000, 3) for name, seconds in percentiles.items()},
        "hit_ratio": hit_ratio(sums["hits_per_s"], sums["misses_per_s"]),
    }


def hottest(rates: Iterable[tuple[bytes, float]]) -> list[dict[str, Any]]:
    """Add up the read rates of qualified keys, and return the highest."""
    totals: defaultdict[tuple[str, bytes], float] = defaultdict(float)
    for qualified, reads_per_s in rates:
        with suppress(InvalidRequest):  # the sampler also sees malformed keys
            totals[split(qualified)] += reads_per_s
    top = sorted(totals.items(), key=lambda item: (-item[1], item[0]))[:HOT_KEYS_SHOWN]
    return [
        {"namespace": namespace, "key": key.decode("utf-8", "backslashreplace"), "reads_per_s": round(reads_per_s, 1)}
        for (namespace, key), reads_per_s in top
    ]
