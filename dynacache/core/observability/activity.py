"""What each namespace has been doing: the figures that nodes count, and what follows from them.

Each call counts once, as its caller saw it:

- A read of a key is a hit, or a miss with a reason, at the node that answers it. That includes the reads of
  transactions and scripts. These counts are exact, so the namespaces add up to the cluster.
- A request, and an error that reaches its caller, count at the node that the client asked. The request meter samples
  them under load. The further requests that a Redis command takes do not count.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import attrs

from dynacache.core.observability.recent import Recent
from dynacache.types import MissReason

HITS: Final = "all_hits"
REQUESTS: Final = "other_requests"
ERRORS: Final = "failures"
EVICTIONS: Final = "evictions"
REASONS: Final = tuple(reason.name.lower() for reason in MissReason)
"""The figures of misses, indexed by ``MissReason``."""
DEFAULT_LABEL: Final = "(default)"
OTHER_LABEL: Final = "(other)"

_OUTCOMES: Final = {HITS: "hit", ERRORS: "error", **dict.fromkeys(REASONS, "miss")}

Rates = Mapping[str, float]
"""Events per second, by figure."""


@attrs.define(eq=False)
class Activity:
    """The figures of one process, by namespace."""

    label_limit: int = 0
    recent: Recent[str] = attrs.field(factory=Recent, init=False)
    outcomes: Counter[tuple[str, str]] = attrs.field(factory=Counter, init=False)
    """Since the start, by label and outcome: hit, miss, error, or ok for a request that is no read."""
    _labelled: set[str] = attrs.field(factory=set, init=False)

    def add(self, namespace: str, figure: str, count: int) -> None:
        """Add to one figure of a namespace."""
        self.recent.add(namespace, figure, count)
        if figure in _OUTCOMES:
            self.outcomes[self.label(namespace), _OUTCOMES[figure]] += count

    def label(self, namespace: str) -> str:
        """Return a namespace's label. The first ``label_limit`` names keep their own, and the rest share one."""
        if not namespace:
            return DEFAULT_LABEL
        if len(self._labelled) < self.label_limit:
            self._labelled.add(namespace)
        return namespace if namespace in self._labelled else OTHER_LABEL


def hit_ratio(hits: float, misses: float) -> float | None:
    """Return the fraction of reads that hit, or None without reads."""
    return round(hits / (hits + misses), 4) if hits or misses else None


def _sum(rates: Rates, *figures: str) -> float:
    """Hits can be below zero, because a client may correct one that is no longer recent."""
    return max(0.0, sum(rates.get(figure, 0.0) for figure in figures))


def describe_activity(rates: Rates) -> dict[str, Any]:
    """Describe a namespace or the cluster, given the sums of its rates over all nodes."""
    hits = _sum(rates, HITS)
    misses = _sum(rates, *REASONS)
    return {
        "requests_per_s": round(_sum(rates, REQUESTS), 3),
        "errors_per_s": round(_sum(rates, ERRORS), 3),
        "hit_ratio": hit_ratio(hits, misses),
        "misses_per_s": round(misses, 3),
        "misses_per_s_by_reason": {reason: round(rates.get(reason, 0.0), 3) for reason in REASONS},
        "evictions_per_s": round(rates.get(EVICTIONS, 0.0), 3),
    }
