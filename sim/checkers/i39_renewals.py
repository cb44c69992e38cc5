"""I39: after a network partition the later TTL change holds, although the key has expired on one side.

It covers the keys of ``workload.renewed_sessions`` whose whole story has run. A renewed key must have its first
content, and one whose TTL was shortened last must not.
"""

from collections.abc import Sequence

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationRecord, Outcome
from ..workload.renewed_sessions import FIRST_COUNT, FIRST_MEMBER, NUMBERS, SLIDING, TTL_S, Story, story_of
from .case import Case
from .exemptions import Exemption, exempt
from .ordering import named
from .type_models import shown


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each session that has ended although it was renewed, or the other way round."""
    if not evidence.options.renewed_sessions:
        return []
    case = Case.of(evidence)
    found = []
    for read in evidence.final_reads:
        calls = [each for each in case.operations.get(read.key, ()) if each.number in NUMBERS]
        if not calls or read.outcome is not Outcome.OK:
            continue
        story = story_of(read.key)
        if len(calls) < len(story.steps) or any(each.outcome is not Outcome.OK for each in calls):
            continue
        with case.examining("I39", read, None):
            if _has_first_content(read) != story.survives and not exempt("I39", _why_gone(case, story, calls, read)):
                text = "misses a key that one side had renewed" if story.survives else "found a key after its last TTL"
                sequences = tuple(each.call_sequence for each in (*calls, read))
                found.append(Violation("I39", read.key, f"{named(read)} {text}", sequences))
    return found


def _has_first_content(read: OperationRecord) -> bool:
    if isinstance(read.result, int):
        return read.result >= FIRST_COUNT
    return FIRST_MEMBER in dict(shown(read) or ())


def _why_gone(case: Case, story: Story, calls: Sequence[OperationRecord], read: OperationRecord) -> Exemption | None:
    if not story.survives:
        return None
    if story.namespace == SLIDING and calls[-1].call_s + TTL_S - case.conditions.skew_s <= (read.return_s or 0.0):
        return Exemption.EXPIRY
    was_evicted = case.evictions.last_s(read.key, read.return_sequence or 0) >= calls[0].call_s
    return Exemption.EVICTION if was_evicted else None
