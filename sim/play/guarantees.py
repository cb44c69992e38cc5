"""Decides which guarantees of the manual cover a scenario, and checks those against a run's counts."""

import enum
import math
from itertools import pairwise
from typing import Final, NamedTuple

from dynacache.types import Level

from ..checkers.conditions import RECOVERY_S
from ..faults.draw import CLOCK_LIMIT_MS
from ..faults.kinds import KILLING
from ..faults.requests import nodes_of
from ..faults.wording import counted, seconds
from .counts import Run
from .scenario import Event, Scenario
from .stage import SETTLE_LIMIT_S
from .versions import Value

_STRICT: Final = frozenset({Level.STRICT_QUORUM, Level.ALL, Level.STRONG})
_HEALTHY_LATENCY_S: Final = 0.025
"""Above this, some round trips take so long that nodes count as slow."""
_EVICTION: Final = "eviction can remove a key at any level"


class Status(enum.StrEnum):
    """What is known about a guarantee. Of several runs, the first of these counts."""

    VIOLATED = "violated"
    NOT_COVERED = "not covered"
    HELD = "held"
    NOT_CHECKED = "not checked"


class Finding(NamedTuple):
    """The verdict on one guarantee."""

    guarantee: str
    status: Status
    detail: str


def findings(run: Run) -> list[Finding]:
    """Return the verdict on each guarantee."""
    scenario = run.scenario
    writes = [call for call in run.calls if call.is_write]
    refused = [Value(call.key, call.value) for call in writes if call.is_refused]
    uncertain = {Value(call.key, call.value) for call in writes if call.error and not call.is_refused}
    # A write with an unknown outcome may take effect at any later time, so no guarantee orders it.
    reads = {call for call in run.calls if not (call.is_write or call.error or (call.key, call.value) in uncertain)}
    first_fault_s = min((event.begin_s for event in scenario.events), default=math.inf)
    early = {call for call in reads if call.end_s < first_fault_s}
    late = reads - early
    acknowledged = len({call for call in writes if call.is_acknowledged} | run.lost)  # a first value can be lost too
    applied = len(run.versions.stored.intersection(refused))
    why_late = _why_stale_in_faults(scenario) if scenario.events else ""
    return [
        _finding("no acknowledged write is lost", _why_lossy(scenario), len(run.lost), acknowledged, "write"),
        _finding("a refused write changes nothing", "", applied, len(refused), "refused write"),
        _finding("reads are fresh before any fault", _why_stale(run), len(early & run.stale), len(early), "read"),
        _finding("reads stay fresh through faults", why_late, len(late & run.stale), len(late), "read"),
        _convergence(run),
    ]


def _finding(guarantee: str, why_not_covered: str, wrong: int, examined: int, noun: str) -> Finding:
    if why_not_covered:
        return Finding(guarantee, Status.NOT_COVERED, why_not_covered)
    if not examined:
        return Finding(guarantee, Status.NOT_CHECKED, f"there was no {noun} to check")
    if wrong:
        return Finding(guarantee, Status.VIOLATED, f"by {wrong:,} of {counted(examined, noun)}")
    return Finding(guarantee, Status.HELD, f"checked {counted(examined, noun)}")


def _convergence(run: Run) -> Finding:
    guarantee = "the replicas agree in the end"
    why_not = _EVICTION if _evicts(run.scenario) else ""
    if run.history.unfinished and not why_not:
        return Finding(guarantee, Status.VIOLATED, f"after {seconds(SETTLE_LIMIT_S)}, {run.history.unfinished}")
    return _finding(guarantee, why_not, len(run.versions.differing()), len(run.history.owners), "key")


def _why_lossy(scenario: Scenario) -> str:
    """Return why the fault model allows a scenario to lose writes, or nothing."""
    if _evicts(scenario):
        return _EVICTION
    harmful = [event for event in scenario.events if _loses_data(scenario, event) or _breaks_clock(event)]
    if not harmful:
        return ""
    factor = scenario.cluster.replication_factor
    copies = {Level.ONE: 1, Level.ALL: factor}.get(scenario.write_level, factor // 2 + 1)
    if copies == 1:
        return "a write that one node acknowledged can be lost with that node"
    if any(_replicas_hit(scenario, event) >= copies for event in harmful):
        return f"one fault can hit all {copies} nodes that acknowledged a write"
    if any(later.begin_s < earlier.end_s + RECOVERY_S for earlier, later in pairwise(scenario.events)):
        return f"the faults overlap, or are less than {seconds(RECOVERY_S)} apart"
    return ""


def _why_stale(run: Run) -> str:
    if _is_strict(run.scenario):
        return ""
    if run.history.had_hot_keys:
        return "the reads of hot keys are spread over their replicas"
    return "at this latency, nodes can count as slow" if run.scenario.latency_s > _HEALTHY_LATENCY_S else ""


def _why_stale_in_faults(scenario: Scenario) -> str:
    return _why_lossy(scenario) if _is_strict(scenario) else "that needs strict_quorum for writes and reads"


def _is_strict(scenario: Scenario) -> bool:
    return {scenario.write_level, scenario.read_level} <= _STRICT


def _evicts(scenario: Scenario) -> bool:
    return any(event.kind == "memory" for event in scenario.events)


def _loses_data(scenario: Scenario, event: Event) -> bool:
    keeps_disk = event.kind in ("crash", "unplug", "stop", "power")
    has_bad_disk = any(each.kind in ("disk_full", "disk_error") for each in scenario.events)
    is_durable = scenario.cluster.fsync == "always" and keeps_disk and not has_bad_disk
    return event.kind in KILLING and not is_durable


def _breaks_clock(event: Event) -> bool:
    arguments = event.faults[0].arguments
    drift_ms = arguments.get("parts_per_million", 0) * (event.end_s - event.begin_s) / 1000
    return bool(abs(arguments.get("offset_ms", drift_ms)) > CLOCK_LIMIT_MS)


def _replicas_hit(scenario: Scenario, event: Event) -> int:
    """Return the most replicas of one key that a fault can hit."""
    factor = scenario.cluster.replication_factor
    if event.kind == "power":
        return factor
    nodes = {node for fault in event.faults for node in nodes_of(fault)}
    if len(scenario.zones) < factor:
        return len(nodes)
    return sum(not nodes.isdisjoint(zone) for zone in scenario.zones.values())
