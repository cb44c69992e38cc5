"""Decides which guarantees of the manual cover a scenario, and checks those against a run's counts.

- *No acknowledged write is lost* covers scenarios in which no node evicts, no node loses data, and clocks stay within
  the allowed skew. The last two are covered too if each fault hits fewer replicas than acknowledge a write, and the
  faults are ``RECOVERY_S`` apart. Each pop with an unknown outcome may lose one job.
- *The carts keep every addition* covers the same scenarios, if they have carts. Plain sets can violate it.
- *A refused write changes nothing* covers every write whose error is definite.
- *Reads are fresh before any fault* covers every level. Below ``strict_quorum``, it excludes slow links, and hot keys
  unless reads are local.
- *Reads stay fresh through faults* covers reads at ``strict_quorum`` or above, if all writes of their keys are too and
  the first guarantee covers the scenario.
- *The replicas agree in the end* covers every scenario without eviction.

A guarantee has *held* only for keys that the load has used. The other keys can only violate it.
A cached call is a read, which its TTL or an invalidation can make stale.

The checks of reads leave out what a write with an unknown outcome explains, because it may take effect later.
"""

import enum
import math
from collections.abc import Collection
from itertools import combinations
from typing import Final, NamedTuple

from dynacache.config import CoordinationConfig
from dynacache.types import Level

from ..checkers.conditions import RECOVERY_S
from ..faults.kinds import KILLING
from ..faults.requests import nodes_of
from ..faults.wording import counted, seconds
from .counts import Run
from .load import REMOVALS, Call, Kind
from .scenario import Event, Scenario
from .stage import SETTLE_LIMIT_S
from .updates import applied_refusals
from .versions import Value

_STRICT: Final = frozenset({Level.STRICT_QUORUM, Level.ALL, Level.STRONG})
_HEALTHY_LATENCY_S: Final = 0.025
"""Above this, some round trips take so long that nodes count as slow."""
_SKEW_LIMIT_MS: Final = CoordinationConfig().max_clock_skew_ms
_TRACELESS: Final = (*REMOVALS, Kind.TOUCH, Kind.LOCK, Kind.POP)
"""These leave nothing to find at the end, so only other calls show whether they held."""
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


class Check(NamedTuple):
    """A verdict, and the calls that it concerns."""

    finding: Finding
    examined: Collection[Call]
    suspects: Collection[Call]
    """These violate the guarantee, or would if it covered them. A lost increment could be any of its counter."""


def findings(run: Run) -> list[Finding]:
    """Return the verdict on each guarantee."""
    return [check.finding for check in checks(run)]


def checks(run: Run) -> list[Check]:
    """Return those verdicts with their calls."""
    carts = [_additions(run)] if run.scenario.load.cart_kinds else []
    return [_durability(run), *carts, _refusals(run), *_freshness(run), _convergence(run)]


def _durability(run: Run) -> Check:
    writes = [call for call in run.history.calls if call.kind not in _TRACELESS and call.is_acknowledged]
    lost = len(run.lost) + run.lost_increments.total() + len(run.lost_members) + run.jobs.unexplained_losses
    used = {call.key for call in run.calls}
    examined = writes if lost else [call for call in writes if call.key in used]
    finding = _finding("no acknowledged write is lost", _why_lossy(run.scenario), lost, len(examined), "write")
    initial_count = sum(not call.client for call in examined)
    if finding.status is Status.HELD and initial_count:
        of_clients = counted(len(examined) - initial_count, "write")
        finding = finding._replace(detail=f"checked {of_clients} and {counted(initial_count, 'initial value')}")
    increments = {call for call in writes if run.lost_increments[call.key]}
    return Check(finding, writes, run.lost | increments | run.lost_members | run.jobs.lost)


def _additions(run: Run) -> Check:
    carts = run.carts
    guarantee = "the carts keep every addition"
    detail = f"the carts hold {len(carts.additions) - len(carts.lost):,} of {counted(len(carts.additions), 'addition')}"
    if run.scenario.load.ttl_s:
        detail += ", or held them until they expired"
    if not carts.additions:
        finding = Finding(guarantee, Status.NOT_CHECKED, "no addition to check")
    elif why_not := _why_lossy(run.scenario):
        finding = Finding(guarantee, Status.NOT_COVERED, f"{detail}; {why_not}")
    elif carts.lost and Kind.SET in run.scenario.load.cart_kinds:
        finding = Finding(guarantee, Status.VIOLATED, f"{detail}, because a plain set replaces what it has not read")
    else:
        finding = Finding(guarantee, Status.VIOLATED if carts.lost else Status.HELD, detail)
    return Check(finding, carts.additions, carts.lost)


def _refusals(run: Run) -> Check:
    refused = [call for call in run.calls if call.is_write and call.is_refused and call.kind not in _TRACELESS]
    stored = [call for call in refused if call.stores_value and Value(call.key, call.value) in run.versions.stored]
    applied = len(stored) + applied_refusals(run.calls, run.history.remains) + run.jobs.applied_refusals
    return Check(
        _finding("a refused write changes nothing", "", applied, len(refused), "refused write"), refused, stored
    )


def _freshness(run: Run) -> tuple[Check, Check]:
    scenario = run.scenario
    load = scenario.load
    cached = run.of_kind(Kind.CACHED) if load.ttl_s or Kind.INVALIDATE_TAG in load.mix else []
    reads = {call for call in (*run.of_kind(Kind.GET), *cached) if not call.error} - run.reads.excused
    wrong = run.reads.stale | run.reads.misses
    first_fault_s = min((event.begin_s for event in scenario.events), default=math.inf)
    early = {call for call in reads if call.end_s < first_fault_s}
    strict = _strict_readers(scenario)
    late = {call for call in reads - early if call.client in strict}
    why_late = _why_lossy(scenario) if strict else "that needs strict_quorum for writes and reads"
    before = _finding("reads are fresh before any fault", _why_stale(run), len(early & wrong), len(early), "read")
    through = _finding(
        "reads stay fresh through faults", why_late if scenario.events else "", len(late & wrong), len(late), "read"
    )
    concerned = reads - early if through.status is Status.NOT_COVERED else late
    return Check(before, early, early & wrong), Check(through, concerned, concerned & wrong)


def _finding(guarantee: str, why_not_covered: str, wrong: int, examined: int, noun: str) -> Finding:
    if why_not_covered:
        return Finding(guarantee, Status.NOT_COVERED, why_not_covered)
    if not examined:
        return Finding(guarantee, Status.NOT_CHECKED, f"no {noun} to check")
    if wrong:
        return Finding(guarantee, Status.VIOLATED, f"by {wrong:,} of {counted(examined, noun)}")
    return Finding(guarantee, Status.HELD, f"checked {counted(examined, noun)}")


def _convergence(run: Run) -> Check:
    guarantee = "the replicas agree in the end"
    why_not = _EVICTION if _evicts(run.scenario) else ""
    differing = set(run.agreement.differing())
    owners = run.history.owners
    calls = [call for call in run.history.calls if call.key in owners and (call.is_write or call.has_loaded)]
    examined = owners if differing else {call.key for call in run.calls} & owners.keys()
    finding = _finding(guarantee, why_not, len(differing), len(examined), "key")
    if run.history.unfinished and not why_not:
        finding = Finding(guarantee, Status.VIOLATED, f"after {seconds(SETTLE_LIMIT_S)}, {run.history.unfinished}")
    return Check(finding, calls, [call for call in calls if call.key in differing])


def _why_lossy(scenario: Scenario) -> str:
    """Return why the fault model allows a scenario to lose writes, or nothing."""
    if _evicts(scenario):
        return _EVICTION
    reasons = (_why_harmful(scenario, event) for event in scenario.events)
    return next(filter(None, reasons), "")


def _why_harmful(scenario: Scenario, event: Event) -> str:
    if event.clock_error_ms and scenario.clock_skew_ms_at(event) > _SKEW_LIMIT_MS:
        cause = f"clocks are more than {seconds(_SKEW_LIMIT_MS / 1000)} apart"
    elif _loses_data(scenario, event):
        cause = "a node loses its data"
    else:
        return ""
    factor = scenario.cluster.replication_factor
    levels = (scenario.levels_of(client).write_level for client in scenario.clients)
    copies = min({Level.ONE: 1, Level.ALL: factor}.get(level, factor // 2 + 1) for level in levels)
    if copies == 1:
        return f"{cause}, and one node alone acknowledges a write"
    if _replicas_hit(scenario, event) >= copies:
        return f"{cause}, in a fault that can hit all {copies} nodes that acknowledged a write"
    if any(later.begin_s < earlier.end_s + RECOVERY_S for earlier, later in combinations(scenario.events, 2)):
        return f"{cause}, and the faults overlap or are less than {seconds(RECOVERY_S)} apart"
    return ""


def _why_stale(run: Run) -> str:
    scenario = run.scenario
    if len(_strict_readers(scenario)) == len(scenario.clients):
        return ""
    if run.history.had_hot_keys and not scenario.cluster.local_reads:
        return "the reads of hot keys are spread over their replicas"
    return "at this latency, nodes can count as slow" if scenario.zone_latency_s > _HEALTHY_LATENCY_S else ""


def _strict_readers(scenario: Scenario) -> set[str]:
    """Return the clients whose reads are strict, if all writes of their keys are."""
    levels = {client: scenario.levels_of(client) for client in scenario.clients}
    if scenario.load.shared and any(each.write_level not in _STRICT for each in levels.values()):
        return set()
    return {client for client, each in levels.items() if _STRICT.issuperset(each)}


def _evicts(scenario: Scenario) -> bool:
    return any(event.kind == "memory" for event in scenario.events)


def _loses_data(scenario: Scenario, event: Event) -> bool:
    keeps_disk = event.kind in ("crash", "unplug", "stop", "power")
    has_bad_disk = any(each.kind in ("disk_full", "disk_error") for each in scenario.events)
    is_durable = scenario.cluster.fsync == "always" and keeps_disk and not has_bad_disk
    return event.kind in KILLING and not is_durable


def _replicas_hit(scenario: Scenario, event: Event) -> int:
    """Return the most replicas of one key that a fault can hit."""
    factor = scenario.cluster.replication_factor
    if event.kind == "power":
        return factor
    nodes = {node for fault in event.faults for node in nodes_of(fault)}
    if len(scenario.zones) < factor:
        return len(nodes)
    return sum(not nodes.isdisjoint(zone) for zone in scenario.zones.values())
