"""I6 for strong namespaces and locks.

Every key's history is linearizable, including conditions, increments and expiry. A value expires neither early nor
late by more than the clocks allow. Fencing tokens rise, and no two clients rely on a lock at the same time. The
acceptors work again after the faults, unless at least two of them were lost.

Expiries and leases are not checked while a clock is beyond the allowed skew. If the namespace is lost with the data of
most nodes, only the history before that is checked.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import combinations

import attrs

from ..recording.consensus import Action, ConsensusHistory, Tenure
from ..recording.evidence import Evidence, Violation
from .case import Case
from .conditions import EXITS
from .exemptions import Exemption, exempt
from .i06_linearizable import ANY, NEXT, Step, Verdict, search

_SLACK_S = 1.0
"""How far the clocks of two nodes may differ, with room for a jump of each."""
_REFILL_S = 5.0
"""A new acceptor has its registers within this time after its node's state transfer."""
_During = Callable[[float, float], bool]


def check(evidence: Evidence) -> list[Violation]:
    """Return the violations of a run."""
    history = evidence.consensus
    found = [Violation("I6", None, text) for verdict, text in _findings(evidence) if verdict is Verdict.VIOLATED]
    if history.unavailable and not exempt("I6", Exemption.MEMORY_LOST, _losses_overlap(evidence)):
        found.append(Violation("I6", None, f"without the loss of two acceptors, {history.unavailable}"))
    return found


def inconclusive(evidence: Evidence) -> str:
    """Return the first search that met its limit, in words."""
    return next((text for verdict, text in _findings(evidence) if verdict is Verdict.INCONCLUSIVE), "")


def _losses_overlap(evidence: Evidence) -> bool:
    """Return whether a process exited, or a member was removed, before another had fully recovered."""
    recovered_s = Case.of(evidence).losses.recovered_s
    exits = [each for each in evidence.machines if each.kind in EXITS and each.at_s >= evidence.start_s]
    spans = [(each.at_s, recovered_s(each.node_id, each.at_s) + _REFILL_S) for each in exits]
    removals_s = {fields["node"]: at_s for at_s, _, event, fields in evidence.notes if event == "ring.removed"}
    spans += [(at_s, math.inf) for at_s in removals_s.values()]
    return any(second[0] <= first[1] for first, second in combinations(sorted(spans), 2))


def _findings(evidence: Evidence) -> list[tuple[Verdict, str]]:
    if not _last or _last[0][0] is not evidence:
        found = list(findings(evidence.consensus, _SLACK_S))
        wrong_clock = Case.of(evidence).conditions.wrong_clock
        if found and wrong_clock(0.0, None):
            found = list(findings(evidence.consensus, _SLACK_S, wrong_clock))
            exempt("I6", Exemption.WRONG_CLOCK, not found)
        if found and (ended_s := _namespace_lost_s(evidence)) is not None:
            found = list(findings(until(evidence.consensus, ended_s), _SLACK_S, wrong_clock))
            exempt("I6", Exemption.SETTINGS_LOST, not found)
        _last[:] = [(evidence, found)]
    return _last[0][1]


def _namespace_lost_s(evidence: Evidence) -> float | None:
    """Return when a new cluster was first founded, or a node went on without the namespace settings."""
    times_s = [each.at_s for each in evidence.machines if each.kind == "serving" and each.detail["complete"]]
    if _losses_overlap(evidence):
        times_s += [at_s for at_s, _, event, _ in evidence.notes if event == "namespace.settings_lost"]
    return min((at_s for at_s in times_s if at_s > evidence.start_s), default=None)


def until(history: ConsensusHistory, end_s: float) -> ConsensusHistory:
    """Return a history as it was at a moment."""
    actions = [
        each if each.returned_s < end_s else attrs.evolve(each, returned_s=math.inf, result=None)
        for each in history.actions
        if each.call_s < end_s
    ]
    return ConsensusHistory(actions, [each for each in history.tenures if each.granted_s < end_s])


def findings(
    history: ConsensusHistory, slack_s: float, wrong_clock: _During = lambda begin_s, end_s: False
) -> Iterator[tuple[Verdict, str]]:
    """Yield what is wrong or undecided in a history. ``slack_s`` bounds the error of the clocks that are not wrong."""

    def slack_of(action: Action) -> float:
        return math.inf if action.ttl_s and wrong_clock(action.call_s, action.returned_s + action.ttl_s) else slack_s

    for name in sorted({each.name for each in history.actions}):
        actions = [each for each in history.actions if each.name == name]
        verdict = search([step for each in actions for step in _steps(each, slack_of(each))])
        if verdict is not Verdict.HELD:
            yield verdict, f"no order was found for the {len(actions)} operations on the strong key {name}"
        ends_s = {each.value: each.returned_s + each.ttl_s + slack_of(each) for each in actions if each.ttl_s}
        for each in actions:
            is_late = each.action.startswith("get") and each.call_s > ends_s.get(each.result, math.inf)
            if is_late and not wrong_clock(each.call_s, each.returned_s):
                yield Verdict.VIOLATED, f"the value {each.result} of the strong key {name} was read after its TTL"
    yield from ((Verdict.VIOLATED, text) for text in _lock_faults(history.tenures, wrong_clock))


def _steps(action: Action, slack_s: float) -> Iterator[Step]:
    """Yield the step of an action, and that of its value's expiry, which may or may not happen."""
    known, result, value = action.returned_s < math.inf, action.result, action.value
    times = action.call_s, action.returned_s
    match action.action:
        case "get":
            yield Step(*times, "get", answer=result, known=known)
        case "add" | "replace" | "compare_and_set":
            demanded = {"add": None, "replace": ANY}.get(action.action, action.demanded)
            yield Step(*times, "compare", value, demanded, result, known)
        case "delete":
            yield Step(*times, "compare", None, ANY, result, known)
        case "increment" if known:
            yield Step(*times, "compare", result, result - 1 or None, True)
        case "increment":
            yield Step(*times, "compare", NEXT, known=False)
        case "get_and_set" | "get_and_delete" if known:
            yield Step(*times, "compare", value, result, True)
        case _:
            yield Step(*times, "delete" if value is None else "set", value, known=known)
    if action.ttl_s and result is not False:
        yield Step(action.call_s + max(0.0, action.ttl_s - slack_s), math.inf, "compare", None, value, known=False)


def _lock_faults(tenures: Sequence[Tenure], wrong_clock: _During) -> Iterator[str]:
    for first, second in combinations(sorted(tenures, key=lambda each: each.token), 2):
        if first.name != second.name:
            continue
        if first.token == second.token:
            yield f"the fencing token {first.token} of lock {first.name} was issued twice"
        elif second.granted_s < first.call_s:
            yield f"lock {first.name} gave the fencing token {first.token} after {second.token}"
        elif max(first.granted_s, second.granted_s) < min(first.ends_s, second.ends_s) and not wrong_clock(
            first.call_s, second.granted_s
        ):
            yield f"lock {first.name} was held under the tokens {first.token} and {second.token} at once"


_last: list[tuple[Evidence, list[tuple[Verdict, str]]]] = []
"""The findings of the last evidence, because a search may be long."""
