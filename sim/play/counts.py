"""Counts what the clients of a run saw, from its whole history. No fault excuses anything here."""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import attrs

from dynacache.core.storage.changes import Repair

from ..report.replicas import is_visible
from . import updates
from .agreement import Agreement
from .carts import Carts
from .history import History
from .jobs import Jobs
from .load import KEYS_AT_REST, QUEUEING, Call, Kind, Load
from .reads import Reads, judged
from .scenario import Scenario
from .versions import Value, Versions, concurrent_results

_ROUNDING_S: Final = 0.002
"""Clocks and TTLs count whole milliseconds."""
OPTIONAL: Final = {
    "failed_cached_calls": (Kind.CACHED,),
    "database_loads": (Kind.CACHED,),
    "failed_locks": (Kind.LOCK,),
    "locks_with_two_holders": (Kind.LOCK,),
    "expired_locks": (Kind.LOCK,),
    "failed_pushes": (Kind.PUSH,),
    "failed_pops": (Kind.POP,),
    "failed_merges": (Kind.MERGE,),
    "resolved_conflicts": (Kind.MERGE,),
    "unresolved_conflicts": (Kind.MERGE,),
    "lost_jobs": QUEUEING,
    "jobs_taken_twice": (Kind.POP,),
}
"""These counts are reported only for a load with one of their kinds of call."""


class Totals(NamedTuple):
    """The counts of a run, by their names in JSON and under ``[expect]``.

    A call belongs to the phase in which it began, and its retries are part of it. A false result, a taken lock or an
    empty list is no failure. A miss counts unless a delete, an invalidation or a TTL explains it.

    A write is lost if no owner has its value at the end, and it was not replaced, deleted, invalidated or expired. A
    later write that never saw the value does not hide the loss. An increment with an unknown outcome can hide a lost
    one.

    Only the first mechanism to bring a version counts as a repair, so a hint that arrives after anti-entropy repairs
    nothing.
    """

    calls: int = 0
    failed_calls: int = 0
    failed_gets: int = 0
    failed_sets: int = 0
    failed_deletes: int = 0
    failed_increments: int = 0
    failed_adds: int = 0
    failed_member_additions: int = 0
    failed_invalidations: int = 0
    failed_touches: int = 0
    failed_cached_calls: int = 0
    failed_locks: int = 0
    failed_pushes: int = 0
    failed_pops: int = 0
    failed_merges: int = 0
    stale_reads: int = 0
    deleted_reads: int = 0
    invalidated_reads: int = 0
    misses: int = 0
    expired_after_renewal: int = 0
    lost_writes: int = 0
    lost_at_rest: int = 0
    lost_increments: int = 0
    lost_members: int = 0
    lost_additions: int = 0
    adds_with_two_winners: int = 0
    database_loads: int = 0
    locks_with_two_holders: int = 0
    expired_locks: int = 0
    lost_jobs: int = 0
    jobs_taken_twice: int = 0
    lost_to_concurrent: int = 0
    concurrent_versions: int = 0
    resolved_conflicts: int = 0
    unresolved_conflicts: int = 0
    hints: int = 0
    hints_delivered: int = 0
    hints_dropped: int = 0
    hint_repairs: int = 0
    read_repairs: int = 0
    anti_entropy_repairs: int = 0
    transfer_repairs: int = 0


class Figures(NamedTuple):
    """What some calls saw. The latencies include those of failed calls, and are None without any calls."""

    calls: int
    failed_calls: int
    stale_reads: int
    misses: int
    database_loads: int
    latency_median_s: float | None
    latency_p99_s: float | None
    latency_max_s: float | None


def is_reported(name: str, load: Load) -> bool:
    """Return whether the results of a load include a count."""
    if name == "lost_additions":
        return bool(load.cart_kinds)
    return name not in OPTIONAL or any(kind in load.mix for kind in OPTIONAL[name])


def reported(counts: Totals | Figures, load: Load) -> dict[str, Any]:
    """Return the counts that the results of a load include, by name."""
    return {name: count for name, count in counts._asdict().items() if is_reported(name, load)}


@attrs.frozen
class Run:
    """A scenario's history under one seed, and what follows from it."""

    scenario: Scenario
    seed: int
    history: History
    agreement: Agreement
    versions: Versions
    reads: Reads
    lost: set[Call]
    """Acknowledged writes of plain values, including those of the keys at rest."""
    hidden: set[Call]
    """The acknowledged writes that lost to a concurrent one."""
    lost_increments: Counter[str]
    lost_members: set[Call]
    second_winners: set[Call]
    second_holders: set[Call]
    jobs: Jobs
    carts: Carts

    @classmethod
    def of(cls, scenario: Scenario, seed: int, history: History) -> "Run":
        """Examine a history."""
        calls = history.calls
        agreement = Agreement(history)
        versions = Versions(history, agreement)
        writes = {Value(call.key, call.value): call for call in calls if call.stores_value and call.is_acknowledged}
        unread = {Value(key, 0) for key in KEYS_AT_REST if key not in history.remains.at_rest}
        lost = {writes[value] for value in versions.lost(set(writes)) | unread}
        hidden = (writes[value] for value in versions.hidden if value in writes)
        clock_error_s = scenario.clock_skew_ms / 1000 + _ROUNDING_S
        return cls(
            scenario,
            seed,
            history,
            agreement,
            versions,
            reads=judged(calls, scenario.load, clock_error_s),
            lost=lost,
            hidden={call for call in hidden if call.kind is not Kind.MERGE} - lost,
            lost_increments=updates.lost_increments(calls, history.remains),
            lost_members=updates.lost_members(calls, history.remains),
            second_winners=updates.second_winners(calls, (scenario.load.ttl_s or math.inf) - clock_error_s),
            second_holders=updates.second_holders(calls),
            jobs=Jobs.of(calls, history.remains),
            carts=Carts.of(calls, versions),
        )

    @property
    def calls(self) -> list[Call]:
        """The calls of the scenario's clients."""
        return [call for call in self.history.calls if call.client]

    def totals(self) -> Totals:
        """Return the counts."""
        failed = Counter(call.kind.failures for call in self.calls if call.error)
        repaired = (each for each in self.history.changes if each.repair and not each.place and each.at_s >= 0)
        repairs = Counter(each.repair for each in repaired if is_visible(each))
        return Totals(
            calls=len(self.calls),
            failed_calls=failed.total(),
            **failed,
            stale_reads=len(self.reads.stale),
            deleted_reads=len(self.reads.deleted),
            invalidated_reads=len(self.reads.invalidated),
            misses=len(self.reads.misses),
            expired_after_renewal=len({call.key for call in self.reads.expired}),
            lost_writes=len(self.lost),
            lost_at_rest=sum(call.key in KEYS_AT_REST for call in self.lost),
            lost_increments=self.lost_increments.total(),
            lost_members=len(self.lost_members),
            lost_additions=len(self.carts.lost),
            adds_with_two_winners=len({call.key for call in self.second_winners}),
            database_loads=sum(call.has_loaded for call in self.calls),
            locks_with_two_holders=len(self.second_holders),
            expired_locks=sum(call.hold.has_expired for call in self.calls if call.hold is not None),
            lost_jobs=len(self.jobs.lost),
            jobs_taken_twice=len(self.jobs.taken_twice),
            lost_to_concurrent=len(self.hidden),
            concurrent_versions=len(self.versions.concurrent) + len(concurrent_results(self.history, self.agreement)),
            resolved_conflicts=sum(call.resolves_conflict for call in self.calls),
            unresolved_conflicts=len(self.carts.unresolved),
            hints=self.history.hints.stored,
            hints_delivered=self.history.hints.delivered,
            hints_dropped=self.history.hints.dropped,
            hint_repairs=repairs[Repair.HINT],
            read_repairs=repairs[Repair.READ],
            anti_entropy_repairs=repairs[Repair.ANTI_ENTROPY],
            transfer_repairs=repairs[Repair.TRANSFER],
        )

    def agreed_after_s(self) -> float | None:
        """Return how long the replicas took to agree after the last fault, or without faults after the load."""
        end_s = max((event.end_s for event in self.scenario.events), default=self.scenario.duration_s)
        agreed_s = self.agreement.agreed_s(end_s)
        return None if agreed_s is None else agreed_s - end_s

    def figures(self, calls: Sequence[Call]) -> Figures:
        """Return what some of the calls saw."""
        latencies_s = sorted(call.end_s - call.begin_s for call in calls)
        quantiles_s = [latencies_s[math.ceil(share * len(calls)) - 1] if calls else None for share in (0.5, 0.99, 1)]
        failed = sum(bool(call.error) for call in calls)
        stale = len(self.reads.stale.intersection(calls))
        misses = len(self.reads.misses.intersection(calls))
        loads = sum(call.has_loaded for call in calls)
        return Figures(len(calls), failed, stale, misses, loads, *quantiles_s)

    def of_kind(self, kind: Kind) -> list[Call]:
        """Return the clients' calls of one kind."""
        return [call for call in self.calls if call.kind is kind]

    def over_time(self, client: str, begins_s: Sequence[float]) -> list[Figures]:
        """Return what a client saw in consecutive periods. A call belongs to the period in which it began."""
        calls = [call for call in self.history.calls if call.client == client]
        edges = [bisect_left(calls, begin_s, key=lambda call: call.begin_s) for begin_s in begins_s]
        return [self.figures(calls[first:last]) for first, last in zip(edges, [*edges[1:], len(calls)], strict=True)]
