"""Counts what the clients of a run saw, from its whole history. No fault excuses anything here."""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import attrs

from .history import Call, History
from .scenario import Scenario
from .versions import Value, Versions


class Totals(NamedTuple):
    """The counts of a run, by their names in JSON and under ``[expect]``."""

    calls: int
    failed_calls: int
    stale_reads: int
    lost_writes: int
    lost_to_concurrent: int
    concurrent_versions: int
    hints: int


class Figures(NamedTuple):
    """What some calls saw. The latencies include those of failed calls, and are None without any calls."""

    calls: int
    failed_calls: int
    stale_reads: int
    latency_median_s: float | None
    latency_p99_s: float | None
    latency_max_s: float | None


@attrs.frozen
class Run:
    """A scenario's history under one seed, and what follows from it."""

    scenario: Scenario
    seed: int
    history: History
    versions: Versions
    stale: set[Call]
    lost: set[Call]
    hidden: set[Call]
    """Acknowledged writes that lost to a concurrent one."""

    @classmethod
    def of(cls, scenario: Scenario, seed: int, history: History) -> "Run":
        """Examine a history."""
        versions = Versions(history)
        writes = {Value(call.key, call.value): call for call in history.calls if call.is_acknowledged}
        lost = {writes[value] for value in versions.lost()}
        hidden = {writes[value] for value in versions.hidden if value in writes} - lost
        return cls(scenario, seed, history, versions, stale_reads(history.calls), lost, hidden)

    @property
    def calls(self) -> list[Call]:
        """The calls of the scenario's clients."""
        return [call for call in self.history.calls if call.client]

    def totals(self) -> Totals:
        """Return the counts."""
        return Totals(
            calls=len(self.calls),
            failed_calls=sum(bool(call.error) for call in self.calls),
            stale_reads=len(self.stale),
            lost_writes=len(self.lost),
            lost_to_concurrent=len(self.hidden),
            concurrent_versions=len(self.versions.concurrent),
            hints=self.history.hints,
        )

    def agreed_after_s(self) -> float | None:
        """Return how long the replicas took to agree after the last fault, or without faults after the load."""
        end_s = max((event.end_s for event in self.scenario.events), default=self.scenario.duration_s)
        agreed_s = self.versions.agreed_s(end_s)
        return None if agreed_s is None else agreed_s - end_s

    def figures(self, calls: Sequence[Call]) -> Figures:
        """Return what some of the calls saw."""
        latencies_s = sorted(call.end_s - call.begin_s for call in calls)
        quantiles_s = [latencies_s[math.ceil(share * len(calls)) - 1] if calls else None for share in (0.5, 0.99, 1)]
        failed = sum(bool(call.error) for call in calls)
        return Figures(len(calls), failed, len(self.stale.intersection(calls)), *quantiles_s)

    def over_time(self, client: str, begins_s: Sequence[float]) -> list[Figures]:
        """Return what a client saw in consecutive periods. A call belongs to the period in which it began."""
        calls = [call for call in self.history.calls if call.client == client]
        edges = [bisect_left(calls, begin_s, key=lambda call: call.begin_s) for begin_s in begins_s]
        return [self.figures(calls[first:last]) for first, last in zip(edges, [*edges[1:], len(calls)], strict=True)]


def stale_reads(calls: Iterable[Call]) -> set[Call]:
    """Return the reads that missed a newer write which was acknowledged before they began.

    A write is newer than another if it began after that one's call had ended, and any write is newer than a miss.
    """
    ended_s: dict[Value, float] = {}
    newest_began_s: dict[str, float] = defaultdict(lambda: -math.inf)
    in_order = sorted(calls, key=lambda call: call.end_s if call.is_write else call.begin_s)
    stale = set()
    for call in in_order:
        value = Value(call.key, call.value)
        if call.is_write:
            ended_s[value] = call.end_s
            if call.is_acknowledged:
                newest_began_s[call.key] = max(newest_began_s[call.key], call.begin_s)
        elif not call.error:
            written_s = -math.inf if call.value is None else ended_s.get(value, math.inf)
            if written_s < newest_began_s[call.key]:
                stale.add(call)
    return stale
