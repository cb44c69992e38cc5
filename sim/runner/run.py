"""One simulator run, from a seed (``run``) or from a given scenario (``run_scenario``).

The phases are: bootstrap; safety, with the workload and faults; the end of all faults; convergence
(``world.rest``); a read of every key at level all, which must find nothing to repair; and the checkers.

A run is a pure function of its arguments, so a seed has the same trace hash in every process. The verdict is
``held``, ``violated`` or ``unknown``. It is unknown if the cluster never formed or never settled, or if a checker
gave up its search.
"""

import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import attrs

from dynacache.types import Level

from ..checkers.exemptions import counting
from ..faults import disks, machines, upgrades
from ..faults import draw as fault_draw
from ..faults.schedule import Fault
from ..options import Options
from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord
from ..scenario.drawn_options import draw as draw_options
from ..scenario.draws import Draws
from ..workload import (
    carried_ttls,
    churn,
    collection_calls,
    consensus,
    counter_ttls,
    decided_races,
    full_restarts,
    hot_keys,
    http,
    late_writes,
    loads,
    long_partitions,
    pause_races,
    pipelines,
    planned_restarts,
    production,
    redis,
    renewed_sessions,
    renewed_ttls,
    scripts,
    shared_keys,
    single_faults,
    strong,
    touch_races,
    transactions,
    ttls_in_faults,
    turnover,
)
from ..workload.batches import draw as draw_batches
from ..workload.batches import keys_touched
from ..workload.operations import THINK_LIMIT_S, Operation
from ..workload.operations import draw as draw_workload
from ..world.world import World
from .replaced import replaced

_FACTOR_LIMIT_S = 20.0
_BIRTH_LIMIT_S = 90.0
_SETTLE_LIMIT_S = 60.0
_REST_S = 3.0
_CLOCKWORK_S = 20.0
"""Timed events, such as expiry or the retirement of an invalidation, reach all nodes within this."""
_INSTANT_S = 0.01
"""A large cluster with frequent anti-entropy is rarely idle on all nodes at once."""
_LONGEST_REST_S = 12.0
_EXCHANGES_S = 4.5
"""Two nodes compare once in two intervals, with 10% jitter, so each starts at least once in this time."""
_EXPIRY_REPORT_S = 2.0
"""A node reports an expiry within this time. A final read can store a value again just after it has expired."""
_TELLING_LIMIT_S = 20.0
"""Subscribers receive every event within this time, including their longest backoff."""
_FINAL_NUMBER = 1_000_000
"""Final reads are numbered from here."""

Judge = Callable[[Evidence], Sequence[Violation]]


@attrs.frozen
class Scenario:
    """Everything that determines a run."""

    options: Options
    operations: tuple[Operation, ...]
    faults: tuple[Fault, ...]


@attrs.frozen
class Result:
    """The result of one run."""

    seed: int
    verdict: str
    """held, violated, or unknown."""
    trace_hash: str
    violations: tuple[Violation, ...]
    coverage: dict[str, int]
    virtual_s: float
    operations: int
    events: int
    reason: str = ""
    """Why the verdict is unknown, or the exception that a core raised."""
    evidence: Evidence | None = attrs.field(default=None, repr=False)

    @property
    def line(self) -> str:
        """The last line that a run prints."""
        return f"seed {self.seed} trace {self.trace_hash} {self.verdict}"


def draw_scenario(seed: int, **fixed: Any) -> Scenario:
    """Return the options, workload and faults of a seed, some options fixed."""
    return scenario_of(draw_options(seed, **fixed))


def scenario_of(options: Options) -> Scenario:
    """Return the workload and faults that are drawn for these options."""
    draws = Draws(options.seed)
    parts = (
        draw_workload,
        collection_calls.draw,
        draw_batches,
        pipelines.draw,
        counter_ttls.draw,
        churn.draw,
        loads.draw,
        strong.draw,
        consensus.draw,
        transactions.draw,
        hot_keys.draw,
        touch_races.draw,
        renewed_ttls.draw,
        redis.draw,
        pause_races.draw,
        planned_restarts.draw,
        http.draw,
        production.draw,
        scripts.draw,
        single_faults.draw,
        turnover.draw,
        full_restarts.draw,
        late_writes.draw,
        shared_keys.draw,
        long_partitions.draw,
        renewed_sessions.draw,
    )
    operations = [each for part in parts for each in part(options, draws)]
    schedules = (
        fault_draw.draw,
        disks.draw,
        hot_keys.faults,
        touch_races.faults,
        pause_races.faults,
        planned_restarts.faults,
        upgrades.draw,
    )
    faults = machines.widened(options, draws, (each for part in schedules for each in part(options, draws)))
    faults += [] if options.production else machines.outage(options, draws)
    faults += production.faults(options, draws)
    faults += single_faults.faults(options, draws)
    faults += turnover.faults(options, draws)
    faults += full_restarts.faults(options, draws)
    faults += late_writes.faults(options, draws)
    faults += shared_keys.faults(options, draws)
    faults += long_partitions.faults(options, draws)
    faults.sort(key=lambda each: each.at_s)
    schedule = renewed_ttls.with_partition(options, draws, faults)
    operations += ttls_in_faults.draw(options, draws, schedule)
    operations += carried_ttls.draw(options, draws, schedule)
    operations += decided_races.draw(options, draws, schedule)
    if options.production:
        operations = list(map(production.without_receipt, operations))
    operations.sort(key=lambda each: each.at_s)
    return Scenario(options, tuple(operations), schedule)


def run(seed: int, *, keep: bool = False, **fixed: Any) -> Result:
    """Run one seed; ``keep`` keeps the evidence in the result."""
    return run_scenario(draw_scenario(seed, **fixed), keep=keep)


def run_scenario(scenario: Scenario, *, keep: bool = False, judge: Judge | None = None) -> Result:
    """Run a scenario. ``judge`` replaces all checkers."""
    with replaced(scenario.options):
        return _run(scenario, keep, judge)


def _run(scenario: Scenario, keep: bool, judge: Judge | None) -> Result:
    world = World(scenario.options)
    reason, end = _live(world, scenario)
    evidence = world.evidence(final_reads=_final_reads(world.history), stalls=tuple(world.network.stalls), **end)
    with counting(world.recorder.coverage):
        violations, doubt = _judge(world, evidence, judge)
    reason = reason or doubt
    verdict = "violated" if violations else "unknown" if reason else "held"
    coverage = world.recorder.coverage + _counted(evidence)
    return Result(
        seed=scenario.options.seed,
        verdict=verdict,
        trace_hash=world.recorder.digest(),
        violations=violations,
        coverage={name: coverage[name] for name in sorted(coverage)},
        virtual_s=evidence.end_s - 100.0,
        operations=len(evidence.history),
        events=world.heap.calls,
        reason=world.failure or reason,
        evidence=evidence if keep else None,
    )


def _live(world: World, scenario: Scenario) -> tuple[str, dict[str, Any]]:
    """Run the phases. Return why the run cannot be checked (empty if it can), and the final observations."""
    options = scenario.options
    world.begin(scenario.faults)
    if any(fault.at_s < 0 for fault in scenario.faults):
        world.advance(fault_draw.STARTUP_S)
    if not world.advance_until(world.founders_serve, _BIRTH_LIMIT_S):
        return _early(world, "the cluster was not born in time"), {"converged": False}
    world.advance_until(world.is_linked, 2.0)
    if not world.advance_until(world.choose_factor(), _FACTOR_LIMIT_S) or not world.advance_until(
        world.clients_rest, _FACTOR_LIMIT_S
    ):
        return _early(world, "a namespace did not get its replication factor in time"), {"converged": False}
    if not world.advance_until(world.consensus.create, _BIRTH_LIMIT_S):
        return _early(world, "the strong namespace was not created in time"), {"converged": False}
    world.phase("safety")
    world.begin_safety(scenario.operations, scenario.faults)
    world.advance(options.duration_s)
    world.advance_until(world.clients_rest, 2 * options.client_timeout_s + THINK_LIMIT_S)
    world.phase("drain")
    world.end_faults()
    world.advance_until(world.founders_serve, _SETTLE_LIMIT_S)
    world.restart_stranded()
    settled = world.advance_until(lambda: world.founders_serve() and world.is_linked(), _SETTLE_LIMIT_S)
    linked_s = world.heap.now_s
    rested = world.advance_until(lambda: not _unfinished(world), options.drain_limit_s)
    if rested and (options.transactions_per_s or options.redis_per_s):
        _transact_at_rest(world)
        rested = world.advance_until(lambda: not _unfinished(world), options.drain_limit_s)
    if rested and options.scripts:
        _run_in_turn(world, scripts.draw_calm(options, world.draws), scripts.audits(options))
        rested = world.advance_until(lambda: not _unfinished(world), options.drain_limit_s)
    if not options.healing:
        _read_back(world, scenario)
    unfinished = "" if rested else _unfinished(world)
    world.phase("settle")
    calm = world.recorder.sequence
    _fall_silent(world, options)
    world.phase("rest")
    world.advance(_rest_s(options))
    rested = rested and world.advance_until(lambda: not _unfinished(world), _CLOCKWORK_S, _INSTANT_S)
    end = {
        "converged": rested,
        "linked_s": linked_s,
        "unfinished": unfinished or _unfinished(world),
        "snapshots": world.snapshots(),
        "snapshots_sequence": world.recorder.sequence,
        "calm_sequence": calm if rested else 0,
    }
    world.phase("read")
    if options.healing:
        _read_back(world, scenario)
    if world.subscribers:
        world.advance(_EXPIRY_REPORT_S)
    world.advance_until(world.subscribers_know_all, _TELLING_LIMIT_S)
    world.phase("end")
    if world.heap.halted:
        return _early(world, "stopped"), {"converged": False}
    return "" if settled else "the cluster did not settle in time", end


def _transact_at_rest(world: World) -> None:
    """Run transactions on the healthy cluster, and then audit every group."""
    calm = transactions.draw_calm(world.options, world.draws)
    audits = [transactions.operation(group, 0.0, 0, "audit", group) for group in range(transactions.CALM_GROUP + 1)]
    _run_in_turn(world, calm, audits)


def _run_in_turn(world: World, *rounds: Sequence[Operation]) -> None:
    """Run each round of transactions after the one before it has ended."""
    for operations in rounds:
        for each in operations:
            world.heap.after(each.at_s, world.transact, each)
        world.advance(max(each.at_s for each in operations) + _INSTANT_S)
        world.advance_until(world.clients_rest, 2 * world.options.client_timeout_s + 1.0, 0.05)


def _rest_s(options: Options) -> float:
    """Return how long to observe an idle cluster: until every pair has compared, up to a limit."""
    return min(_LONGEST_REST_S, max(_REST_S, _EXCHANGES_S * options.exchange_interval_s))


def _fall_silent(world: World, options: Options) -> None:
    """Wait until repair has found nothing for a while: between full stores every difference is tried twice."""
    world.advance(_REST_S)
    until_s = world.heap.now_s + _SETTLE_LIMIT_S
    found = -1
    while found != world.differences_found() and world.heap.now_s < until_s and not world.heap.halted:
        found = world.differences_found()
        if world.is_full():
            world.advance(2 * _rest_s(options))


def _read_back(world: World, scenario: Scenario) -> None:
    _read_all(world, scenario.operations)
    world.consensus.read_back()
    world.advance_until(world.clients_rest, 2 * scenario.options.client_timeout_s + 1.0, 0.05)


def _unfinished(world: World) -> str:
    """Return what is left to do; without healing, hints are all that ends by itself."""
    if world.options.healing:
        return world.unfinished()
    return "" if world.is_drained() and world.is_linked() else "hints are left"


def _early(world: World, reason: str) -> str:
    return world.failure or reason


def _read_all(world: World, operations: Sequence[Operation]) -> None:
    """Read every key of the workload once at level all, collections by the call that returns all of them."""
    of_redis = redis.keys_read_back(operations)
    keys = sorted({key for operation in operations for key in keys_touched(operation)} | of_redis.keys())
    types = collection_calls.types_of(operations) | {key: name for key, name in of_redis.items() if name}
    for position, key in enumerate(keys):
        number = _FINAL_NUMBER + position
        client = world.clients[position % len(world.clients)]
        if key in types:
            final = collection_calls.reading(types[key], key, number, client.index)
        else:
            arguments = {"level": Level.ALL.value, "full": True}
            final = Operation(number, 0.0, client.index, OperationKind.GET, key, arguments)
        world.heap.after(0.01 * position, client.start, final)
    world.advance(0.01 * len(keys) + 0.01)


def _final_reads(history: Sequence[OperationRecord]) -> tuple[OperationRecord, ...]:
    return tuple(record for record in history if record.number >= _FINAL_NUMBER)


def _judge(world: World, evidence: Evidence, judge: Judge | None) -> tuple[tuple[Violation, ...], str]:
    """Return the violations, and what could not be checked."""
    if world.error is not None:
        trace = "".join(traceback.format_exception(world.error)[-3:])
        return (Violation("P10", None, f"{world.failure}\n{trace}"),), ""
    if not world.safety_began_s:
        return (), ""  # the cluster never formed
    if judge is not None:
        return tuple(judge(evidence)), ""
    from ..checkers import check_all, undecided  # runs and checkers do not depend on each other

    return tuple(check_all(evidence)), undecided(evidence)


def _counted(evidence: Evidence) -> Counter[str]:
    """Rare branches, counted from what the nodes counted and what was observed."""
    counts: Counter[str] = Counter()
    for snapshot in evidence.snapshots.values():
        counts.update({f"node {name}": value for name, value in snapshot.counters.items() if value})
    for event in evidence.store_events:
        place = "hint" if event.place else "store"
        counts[f"{place} {event.cause}"] += 1
    for record in evidence.history:
        counts[f"outcome {record.outcome}"] += 1
        if record.metadata.get("siblings"):
            counts["siblings read"] += 1
        reason = record.metadata.get("miss_reason")
        if reason is not None:
            counts[f"miss reason {reason}"] += 1
        receipt = record.metadata.get("receipt") or {}
        for name in ("stood_in", "unrepaired", "degraded", "unknown"):
            if receipt.get(name):
                counts[f"receipt {name}"] += 1
    for happened in evidence.machines:
        counts[f"machine {happened.kind}"] += 1
    return counts
