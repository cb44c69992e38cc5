"""I13: one loader runs per key on each side of a partition, and a load that a delete overtook is not served.

While a fault begins or ends, the node that grants a lease can change, and callers that cannot reach the cache load
without one. So a fault or a lossy network is an exemption, except in two cases: one process of a node never grants a
second lease within the first one's time, and a split that has lasted for a while has one loader on each side.

Loaders may also overlap under a shared lease, which follows a result that the cache refused to store.
"""

from collections.abc import Iterator

from ..faults.schedule import Fault
from ..recording.evidence import Evidence, Violation
from ..recording.loads import LoadCall, LoaderRun
from ..workload.loads import LEASE_S, loader_names
from .conditions import Conditions
from .exemptions import exempt

__all__ = ["SETTLED_S", "check"]

SETTLED_S = 25.0
"""By this time after a split, the nodes of each side know who is on it."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each needless run of a loader and each outdated result."""
    if not evidence.loader_runs:
        return []
    conditions = Conditions.of(evidence)
    runs = sorted(evidence.loader_runs, key=lambda run: run.begin_s)
    found = [
        (run.key, text)
        for index, run in enumerate(runs)
        for text in _judge_run(evidence, conditions, runs[:index], run)
    ]
    found += [(call.key, text) for call in evidence.load_calls for text in _judge_call(evidence, conditions, call)]
    return [Violation("I13", key, text) for key, text in found]


def _judge_run(evidence: Evidence, conditions: Conditions, earlier: list[LoaderRun], run: LoaderRun) -> Iterator[str]:
    if run.lease is None:
        exempt("I13", "a shared lease")
    elif not run.lease:
        has_fault = _faults(evidence, conditions, run.asked_s, run.begin_s)
        if not exempt("I13", "no lease during a fault" if has_fault else _lossy(evidence)):
            yield f"the loader of operation {run.number} ran without the lease, with no fault active"
    else:
        for first in earlier:
            overlaps = first.key == run.key and first.lease and run.begin_s < first.end_s
            if overlaps and not exempt("I13", _why_both(evidence, conditions, first, run)):
                yield f"operations {first.number} and {run.number} both held the lease ({first.node}, {run.node})"


def _why_both(evidence: Evidence, conditions: Conditions, first: LoaderRun, second: LoaderRun) -> str:
    begin_s, end_s = min(first.asked_s, second.asked_s), second.begin_s
    has_restarted = any(each.node_id == first.node and begin_s <= each.at_s <= end_s for each in conditions.exits)
    if first.node == second.node and end_s < begin_s + LEASE_S and not has_restarted:
        return ""
    faults = _faults(evidence, conditions, begin_s, end_s)
    if not all(_is_settled(evidence, fault, begin_s, end_s) for fault in faults):
        return "two leases during a fault"
    sides = [fault.arguments["side"] for fault in faults if fault.kind == "split"]
    is_apart = any((first.node in side) != (second.node in side) for side in sides)
    return "a lease on each side" if is_apart else _lossy(evidence)


def _lossy(evidence: Evidence) -> str:
    """Return the exemption for a run whose streams stall or break at any time, or an empty string."""
    return "a lossy network" if evidence.options.loss_rate or evidence.options.corrupt_rate else ""


def _is_settled(evidence: Evidence, fault: Fault, begin_s: float, end_s: float) -> bool:
    """Return whether a fault is an old split, or an old cut between loaders and nodes, that lasts throughout."""
    is_of_loaders = fault.kind == "cut" and set(fault.arguments["sources"]) <= set(loader_names(evidence.options))
    if fault.kind != "split" and not is_of_loaders:
        return False
    at_s = evidence.start_s + fault.at_s
    until_s = min(at_s + fault.arguments["duration_s"], evidence.faults_end_s)
    return bool(at_s + SETTLED_S <= begin_s and end_s <= until_s)


def _judge_call(evidence: Evidence, conditions: Conditions, call: LoadCall) -> Iterator[str]:
    if call.result is None:
        return
    run = next((run for run in evidence.loader_runs if (run.number, run.key) == (call.result, call.key)), None)
    if run is None:
        yield f"a call returned {call.result!r}, which no loader of this key did"
        return
    deletes = (each for each in evidence.load_calls if each.result is None and each.key == call.key)
    if any(run.begin_s < delete.begin_s and delete.end_s < call.begin_s for delete in deletes) and not exempt(
        "I13", "an old result during a fault", _faults(evidence, conditions, run.asked_s, call.end_s)
    ):
        yield f"a call returned the result of operation {run.number}, whose loader began before an earlier delete"


def _faults(evidence: Evidence, conditions: Conditions, begin_s: float, end_s: float) -> list[Fault]:
    pairs = zip(evidence.faults, conditions.faults, strict=True)
    return [fault for fault, (from_s, until_s, _) in pairs if from_s <= end_s and begin_s <= until_s]
