"""I29: under one fault, no two increments return the same sum. I41 covers the writes on which owners vote.

It applies to the calls of ``workload.single_faults``, whose contested counters are never deleted.
Two calls must not have the same result if any of these holds:

- Each ran on a healthy cluster, or under one fault outside its window. One node has then decided both.
- The first returned before the second began, and the second ran like that.
- The first returned before the second began, and a node that had taken over from the first owner decided the second.
  That node reads a quorum, so this also holds inside the window, and while a machine is cut off link by link.
"""

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..workload.single_faults import CONTESTED
from .case import Case
from .exemptions import Exemption, exempt
from .incidents import CUT_OFF, WINDOWS_S
from .ordering import is_earlier, named


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each call that got the same result as another."""
    case = Case.of(evidence)
    found = []
    for key, calls in case.operations.items():
        earlier: dict[object, list[OperationRecord]] = {}
        for call in calls if key.startswith(CONTESTED) else ():
            if call.outcome is not Outcome.OK or not call.writes:
                continue
            with case.examining("I29", call, case.order.why_excluded(call)):
                for result in _results(call):
                    twins = earlier.setdefault(result, [])
                    found += [_violation(each, call, result) for each in twins if not _is_excused(case, each, call)]
                    twins.append(call)
    return found


def _results(call: OperationRecord) -> list[object]:
    return [call.result] if call.kind is OperationKind.INCREMENT else []


def _is_excused(case: Case, first: OperationRecord, second: OperationRecord) -> bool:
    order = case.order
    if is_earlier(first, second) and first.number in order.durable:
        reason = order.why_excluded(second)
    else:
        reason = order.why_excluded(first) or order.why_excluded(second)
    if _followed_a_takeover(case, first, second):
        reason = None
    if reason is not None:
        return exempt("I29", Exemption.TWO_COORDINATORS)
    return exempt("I29", case.forgotten(first, second))


def _followed_a_takeover(case: Case, first: OperationRecord, second: OperationRecord) -> bool:
    """Return whether a later owner decided a call, after a majority of the owners had acknowledged an earlier one."""
    key = second.key
    incident = case.order.single_faults.only_incident(first.call_s, second.return_s or second.call_s, key)
    if not is_earlier(first, second) or incident is None or incident.kind not in (*WINDOWS_S, CUT_OFF):
        return False
    first_owner, *others = case.evidence.owners[key]
    holders = {each.node_id for each in case.events_of(key) if each.sequence < (first.return_sequence or 0)}
    if not holders <= {first_owner, *others}:
        return False  # a fallback node may have counted toward the quorum
    deciders = {mint.event.node_id for mint in case.mints_of(second)}
    return bool(deciders) and deciders <= set(others)


def _violation(first: OperationRecord, second: OperationRecord, result: object) -> Violation:
    text = f"{named(first)} and {named(second)} both returned {result!r}"
    return Violation("I29", second.key, text, (first.call_sequence, second.call_sequence))
