"""What each namespace has been doing for about a minute: the figures that nodes count, and what follows from them.

Misses and evictions are exact, and so are the hits of all namespaces together. Requests come from the request meter,
which samples them under load. So a namespace's hits are an estimate: counting them would slow down every read.
"""

from collections.abc import Mapping
from typing import Any, Final

from dynacache.types import MissReason

HIT_GETS: Final = "hit_gets"
MISSED_GETS: Final = "missed_gets"
COLLECTION_READS: Final = "collection_reads"
"""Their replies do not say whether they hit."""
OTHER_REQUESTS: Final = "other_requests"
ERRORS: Final = "errors"
EVICTIONS: Final = "evictions"
ALL_HITS: Final = "all_hits"
"""It has no namespace."""
REASONS: Final = tuple(reason.name.lower() for reason in MissReason)
"""The figures of misses, indexed by ``MissReason``."""

_REQUESTS: Final = (HIT_GETS, MISSED_GETS, COLLECTION_READS, OTHER_REQUESTS, ERRORS)

Rates = Mapping[str, float]
"""Events per second, by figure."""


def namespace_activity(rates: Rates) -> dict[str, Any]:
    """Describe one namespace, given the sums of its rates over all nodes."""
    get_misses = rates.get(MISSED_GETS, 0.0)
    collection_reads = rates.get(COLLECTION_READS, 0.0)
    collection_misses = min(collection_reads, max(0.0, _misses(rates) - get_misses))
    hits = rates.get(HIT_GETS, 0.0) + collection_reads - collection_misses
    return _described(rates, hit_ratio(hits, get_misses + collection_misses))


def total_activity(rates: Rates) -> dict[str, Any]:
    """Describe the cluster, given the sums of its rates over all nodes and namespaces."""
    return _described(rates, hit_ratio(rates.get(ALL_HITS, 0.0), _misses(rates)))


def hit_ratio(hits: float, misses: float) -> float | None:
    """Return the fraction of reads that hit, or None without reads."""
    return round(hits / (hits + misses), 4) if hits or misses else None


def _misses(rates: Rates) -> float:
    return sum(rates.get(reason, 0.0) for reason in REASONS)


def _described(rates: Rates, ratio: float | None) -> dict[str, Any]:
    return {
        "requests_per_s": round(sum(rates.get(figure, 0.0) for figure in _REQUESTS), 3),
        "errors_per_s": round(rates.get(ERRORS, 0.0), 3),
        "hit_ratio": ratio,
        "misses_per_s": round(_misses(rates), 3),
        "misses_per_s_by_reason": {reason: round(rates.get(reason, 0.0), 3) for reason in REASONS},
        "evictions_per_s": round(rates.get(EVICTIONS, 0.0), 3),
    }
