"""I8: no healthy member is declared dead or removed, every dead one is detected in time, and the views converge.

``DETECTION_S`` is an upper bound: a round of probes, the longest suspicion, and the spread of the news. A verdict is
false only after ``QUIET_S`` without a fault, because any node that was cut off or stood still can spread one.
"""

import attrs

from dynacache.common.placement.table import MemberState
from dynacache.config import MembershipConfig
from dynacache.core.cluster.swim.state import Liveness

from ..recording.evidence import Evidence, MembershipEvent, Violation
from .conditions import EXITS
from .exemptions import Exemption, exempt

QUIET_S = 45.0
"""After this long without any fault a verdict rests on nothing but the protocol."""

_BIRTH_S = 1.0
"""A founder that serves this soon after the first one has answered every probe."""

_HARMLESS_TO_OTHERS = frozenset(
    {"crash", "stop", "join", "memory", "leave", "remove", "wipe", "repair_now", "disk_damage"}
)
"""Faults that leave the network, the clocks and the processes of all other members as they are."""


def _detection_s() -> float:
    settings = MembershipConfig.simulated()
    suspicion_s = settings.suspicion_minimum_factor * settings.suspicion_maximum_factor * settings.probe_period_s
    return 2 * 10 * settings.probe_period_s + suspicion_s + settings.push_pull_interval_s


DETECTION_S = _detection_s()
"""Every healthy node detects a dead member within this time."""


@attrs.frozen
class _Span:
    """A stretch of time in which a machine is up, or something is wrong."""

    begin_s: float
    end_s: float

    def meets(self, begin_s: float, end_s: float) -> bool:
        """Return whether it has a moment in common with another stretch."""
        return self.begin_s <= end_s and begin_s <= self.end_s


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each false verdict, each death that went unnoticed, and each view that stayed wrong."""
    up = _spans_up(evidence)
    trouble = _trouble(evidence)
    return [*_removed(evidence, up, trouble), *_false_verdicts(evidence, up, trouble),
            *_unnoticed(evidence, up, trouble), *_final_views(evidence)]  # fmt: skip


def _spans_up(evidence: Evidence) -> dict[str, list[_Span]]:
    """Return when each node was serving."""
    found: dict[str, list[_Span]] = {}
    since: dict[str, float] = {}
    for event in evidence.machines:
        if event.kind == "serving":
            since[event.node_id] = event.at_s
        elif event.kind in ("stopping", *EXITS) and event.node_id in since:
            found.setdefault(event.node_id, []).append(_Span(since.pop(event.node_id), event.at_s))
    for node_id, at_s in since.items():
        found.setdefault(node_id, []).append(_Span(at_s, evidence.end_s))
    return found


def _trouble(evidence: Evidence) -> list[_Span]:
    """Return when anything was wrong with the network, a clock or a process (a plain crash harms no third)."""
    spans = []
    safety_s = _safety_begin_s(evidence)
    for fault in evidence.faults:
        if fault.kind not in _HARMLESS_TO_OTHERS:
            begin_s = safety_s + fault.at_s
            end_s = begin_s + float(fault.arguments.get("duration_s", 0.0))
            spans.append(_Span(0.0 if fault.at_s < 0 else begin_s, end_s))  # a startup fault delays the workload
    return spans


def _excused(reason: Exemption, trouble: list[_Span], begin_s: float, end_s: float) -> bool:
    return exempt("I8", reason, any(span.meets(begin_s, end_s) for span in trouble))


def _safety_begin_s(evidence: Evidence) -> float:
    return next((each.begin_s for each in evidence.traffic if each.phase == "safety"), evidence.start_s)


def _is_up(up: dict[str, list[_Span]], node_id: str, begin_s: float, end_s: float) -> bool:
    return any(span.begin_s <= begin_s and end_s <= span.end_s for span in up.get(node_id, []))


def _is_false(up: dict[str, list[_Span]], trouble: list[_Span], node_id: str, begin_s: float, at_s: float) -> bool:
    """Return whether a verdict on a node is wrong, and nothing since ``begin_s`` explains it."""
    if not _is_up(up, node_id, at_s, at_s):
        return False
    born_s = min(spans[0].begin_s for spans in up.values()) + _BIRTH_S
    was_down = not _is_up(up, node_id, max(begin_s, born_s), at_s)
    return not (
        exempt("I8", Exemption.RECENT_START, was_down) or _excused(Exemption.UNREACHABLE_MEMBER, trouble, begin_s, at_s)
    )


def _removed(evidence: Evidence, up: dict[str, list[_Span]], trouble: list[_Span]) -> list[Violation]:
    """A member that was cut off or stood still is rightly removed in the end, though its process is up."""
    window_s = QUIET_S + evidence.options.auto_remove_after_s
    return [
        Violation("I8", None, f"{event.node_id} took {node_id} for removed, which was up and well", (event.sequence,))
        for event in evidence.tables
        for node_id, state, _, _ in event.members
        if state == MemberState.REMOVED and _is_false(up, trouble, node_id, event.at_s - window_s, event.at_s)
    ]


def _false_verdicts(evidence: Evidence, up: dict[str, list[_Span]], trouble: list[_Span]) -> list[Violation]:
    return [
        Violation("I8", None, f"{event.observer} held {event.subject} dead, which was up and well", (event.sequence,))
        for event in evidence.membership
        if event.state == "dead" and _is_false(up, trouble, event.subject, event.at_s - QUIET_S, event.at_s)
    ]


def _unnoticed(evidence: Evidence, up: dict[str, list[_Span]], trouble: list[_Span]) -> list[Violation]:
    found = []
    by_pair: dict[tuple[str, str], list[MembershipEvent]] = {}
    for event in evidence.membership:
        by_pair.setdefault((event.observer, event.subject), []).append(event)
    for subject, spans in up.items():
        for number, span in enumerate(spans):
            began_s = span.end_s
            back_s = spans[number + 1].begin_s if number + 1 < len(spans) else evidence.end_s
            until_s = began_s + DETECTION_S
            if until_s > back_s:
                continue
            for observer in up:
                if observer == subject or not _is_up(up, observer, began_s, until_s):
                    continue
                is_unnoticed = _held_alive(by_pair.get((observer, subject), []), until_s)
                if is_unnoticed and not _excused(Exemption.SLOW_DETECTOR, trouble, began_s - 5, until_s):
                    text = f"{observer} had not noticed {DETECTION_S:.0f} s after it that {subject} was gone"
                    found.append(Violation("I8", None, text, ()))
    return found


def _held_alive(events: list[MembershipEvent], at_s: float) -> bool:
    """Return whether a member still counted as alive or suspect at a moment."""
    states = [event.state for event in events if event.at_s <= at_s]
    return not states or states[-1] in ("alive", "suspect")


def _final_views(evidence: Evidence) -> list[Violation]:
    found = []
    running = sorted(evidence.snapshots)
    for observer in running:
        states = evidence.snapshots[observer].member_states
        for subject in running:
            if subject == observer or not states:
                continue
            state = states.get(subject)
            if state != Liveness.ALIVE:
                shown = "unknown" if state is None else Liveness(state).name.lower()
                text = f"at the end {subject} runs, and to {observer} it is {shown}"
                found.append(Violation("I8", None, text, ()))
    return found
