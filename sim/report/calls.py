"""A client's call as a report shows it, and the path of a request to its coordinator."""

import enum
from collections.abc import Iterable, Sequence

import attrs

from ..recording.frames import Moment
from .labels import Subject
from .messages import Message, Topic
from .recording import Recording


class Flaw(enum.StrEnum):
    """What was wrong with a call. Of several, the first counts most."""

    HARMED = "harmed"
    """It was lost, or got what another client got too."""
    STALE = "stale"
    MISSED = "missed"
    """It found nothing, although its key should have had a value."""
    FAILED = "failed"
    CONFLICT = "conflict"
    SLOW = "slow"


@attrs.define(eq=False)
class ShownCall:
    """One call. Times are those of the world's heap."""

    client: str
    subject: Subject
    begin_s: float
    end_s: float
    action: str
    outcome: str
    requests: Sequence[Message]
    """What it sent, including retries."""
    is_read: bool = False
    is_unanswered: bool = False
    """It is one request that got no reply, so it is not known when the client gave up."""
    resolves_conflict: bool = False
    is_lost_addition: bool = False
    flaws: list[Flaw] = attrs.field(factory=list)
    marks: list[str] = attrs.field(factory=list)
    """Words for its flaws, and other remarks."""
    why: str = ""


def by_subject(calls: Iterable[ShownCall]) -> dict[Subject, list[ShownCall]]:
    """Group calls by their key or marker."""
    groups: dict[Subject, list[ShownCall]] = {}
    for call in calls:
        groups.setdefault(call.subject, []).append(call)
    return groups


def slow_limit_s(latency_s: float) -> float:
    """Return how long a call may take before it counts as slow, given the delay of the longest link."""
    return max(0.1, 20 * latency_s)


def at_coordinator(recording: Recording, request: Message) -> Message:
    """Follow an answered request through the nodes that forwarded it, and return its last leg."""
    forwarded = [each for each in sent_meanwhile(recording, request) if _is_leg(each, request)]
    return at_coordinator(recording, forwarded[-1]) if forwarded else request


def sent_meanwhile(recording: Recording, request: Message) -> list[Message]:
    """Return the questions about a request's key that its node both sent and got answered while it served it."""
    arrived = request.frame.arrived
    if arrived is None or request.answer is None:
        return []
    answered = request.answer.frame.sent
    return [
        each
        for each in recording.messages_between(request.subject, arrived, answered)
        if each.frame.source == request.frame.target and _is_answered_by(each, answered)
    ]


def _is_answered_by(question: Message, moment: Moment) -> bool:
    arrived = question.answer.frame.arrived if question.answer else None
    return arrived is not None and arrived < moment


def _is_leg(forward: Message, request: Message) -> bool:
    """A forwarded request gets another id, but its reply is passed on."""
    assert forward.answer is not None
    assert request.answer is not None
    is_same = forward.topic is Topic.REQUEST and forward.wire[0] == request.wire[0]
    return is_same and forward.answer.label == request.answer.label
