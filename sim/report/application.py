"""Finds an application's calls on the wire, and the stale reads among them.

Each request counts as a call, so a retry is a call of its own. A call that sends nothing, such as a hit in a near
cache, is not seen. A read counts as stale only if the requests prove it, so some stale reads are not marked.
"""

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from typing import Final

from dynacache.common.versioning.kernel import REGISTER
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.replies import Done, Value
from dynacache.common.wire.requests import OPERATION_ID_AT, REQUESTS, field_of, only_reads
from dynacache.common.wire.rows import unpack
from dynacache.config import CoordinationConfig

from ..world.clocks import WallClock
from .calls import Flaw, ShownCall
from .causes import dots_of, why_stale
from .labels import Marker, Subject
from .messages import Message
from .recording import Fate, Recording, applies
from .requests import outcome_of, terms_of

_PARTIAL_READ: Final = kinds.FLAG_NO_PAYLOAD | kinds.FLAG_LENGTH | kinds.FLAG_RECORD
_CLOCK_ERROR_MS: Final = CoordinationConfig().max_clock_skew_ms
_UNDELIVERED: Final = {
    Fate.DROPPED: "was dropped by the partition",
    Fate.LOST: "was lost with its connection",
    Fate.UNDER_WAY: "was still on its way",
}


def calls_of(recording: Recording, slow_s: float) -> list[ShownCall]:
    """Return a call for each request of a client, in the order in which they were sent."""
    calls = []
    for subject in recording.messages:
        requests = _requests(recording, subject)
        related = [each for one in {subject, *recording.markers_of(subject)} for each in _requests(recording, one)]
        writes = sorted(filter(_may_write, related), key=lambda each: each.frame.sent)
        began_s = _first_attempts(related)
        for request in requests:
            call = _call(recording, request)
            if (missed := _missed_write(recording, request, writes, began_s)) is not None:
                call.flaws.append(Flaw.STALE)
                call.marks.append("STALE")
                call.why = why_stale(recording, [request], [missed])
            if call.end_s - call.begin_s > slow_s:
                call.flaws.append(Flaw.SLOW)
            calls.append(call)
    return sorted(calls, key=lambda call: call.requests[0].frame.sent)


def _requests(recording: Recording, subject: Subject) -> list[Message]:
    return [each for each in recording.messages.get(subject, ()) if each.frame.source not in recording.nodes]


def _call(recording: Recording, request: Message) -> ShownCall:
    frame = request.frame
    answer = request.answer
    action = request.label + terms_of(request.wire)
    call = ShownCall(frame.source, request.subject, frame.sent.at_s, frame.sent.at_s, action, "", [request])
    call.is_read = only_reads(request.wire)
    if answer is not None and answer.frame.arrived is not None:
        call.end_s = answer.frame.arrived.at_s
        call.outcome = "".join(outcome_of(request.wire, answer.wire, recording.namer)) if answer.wire else answer.label
        call.flaws += [Flaw.FAILED] if answer.is_refusal else []
        return call
    name, fate = ("reply", recording.fate(answer.frame)) if answer else ("request", recording.fate(frame))
    call.outcome = f"no answer (the {name} {_UNDELIVERED[fate]})" if fate in _UNDELIVERED else "no answer"
    call.is_unanswered = True
    call.flaws += [] if fate is Fate.UNDER_WAY else [Flaw.FAILED]
    return call


def _may_write(request: Message) -> bool:
    """One that has never arrived, or that had no effect, has changed nothing."""
    reply = request.answer.wire if request.answer else ()
    is_declined = (
        bool(reply) and request.wire[0] == kinds.SET and reply[0] == kinds.DONE and not unpack(Done, reply).applied
    )
    is_write = REQUESTS[request.wire[0]].writes and request.wire[0] != kinds.LOCK and not only_reads(request.wire)
    return is_write and request.frame.arrived is not None and not is_declined


def _first_attempts(requests: Sequence[Message]) -> dict[Message, float]:
    """Return when the call of each request began. A retry may only confirm the version of an earlier attempt."""
    first_s: dict[object, float] = {}
    began_s = {}
    for request in requests:
        operation_id = field_of(request.wire, "operation_id") if request.wire[0] in OPERATION_ID_AT else None
        began_s[request] = first_s.setdefault(operation_id or request, request.frame.sent.at_s)
    return began_s


def _missed_write(
    recording: Recording, read: Message, writes: Sequence[Message], began_s: Mapping[Message, float]
) -> Message | None:
    """Return a write that was acknowledged before a read began, and is newer than all that explain its answer."""
    reply = read.answer.wire if read.answer else ()
    if not reply or read.wire[0] != kinds.GET or _ended_s(read) == math.inf or reply[0] == kinds.ERROR:
        return None
    if (field_of(read.wire, "flags") or 0) & _PARTIAL_READ or field_of(read.wire, "part"):
        return None
    count = bisect_right(writes, _ended_s(read), key=lambda each: each.frame.sent.at_s)
    if not count or _is_source(writes[count - 1], read):  # the usual case, which must not take long
        return None
    earlier = writes[:count]
    sources = [each for each in earlier if _is_source(each, read)]
    if reply[0] == kinds.VALUE and not sources:
        return None
    since_s = max(map(_ended_s, sources), default=-math.inf)
    newer = [each for each in earlier if since_s <= began_s[each] and _ended_s(each) <= read.frame.sent.at_s]
    return next((each for each in reversed(newer) if _rules_out(recording, each, read, sources)), None)


def _is_source(write: Message, read: Message) -> bool:
    """Return whether a write can have left what a read found."""
    assert read.answer is not None
    reply = read.answer.wire
    kind = write.wire[0]
    if kind == kinds.SET and not _is_append(write):
        return bool(reply[0] == kinds.VALUE and field_of(write.wire, "payload") == unpack(Value, reply).payload)
    return bool(reply[0] == kinds.MISS) or kind not in (kinds.DELETE, kinds.INVALIDATE, kinds.TOUCH)


def _rules_out(recording: Recording, write: Message, read: Message, sources: Sequence[Message]) -> bool:
    assert read.answer is not None
    assert write.answer is not None
    reply = read.answer.wire
    if reply[0] == kinds.MISS:
        return _is_still_held(recording, write, read)
    if isinstance(write.subject, Marker):
        assert isinstance(read.subject, bytes)
        tags = [field_of(each.wire, "tags") or () if each.wire[0] == kinds.SET else () for each in sources]
        return all(applies(write.subject, read.subject, each) for each in tags)
    if write.wire[0] == kinds.DELETE:
        return not field_of(write.wire, "condition") or write.answer.label != "no effect"
    return bool(write.wire[0] == kinds.SET)


def _is_still_held(recording: Recording, write: Message, read: Message) -> bool:
    """A miss is wrong only while some replica has the value, which has then neither expired nor been evicted there."""
    replicas = recording.replicas(read.subject)
    dots = dots_of(recording, [write])
    states = [state for node in recording.nodes for state in replicas.states_at(node, read.frame.sent)]
    versions = [state.dots[dot] for state in states for dot in dots if dot in state.dots]
    now_ms = WallClock().now_ms(_ended_s(read))
    return any(each.kind == REGISTER and not 0 < each.expire_ms <= now_ms + _CLOCK_ERROR_MS for each in versions)


def _is_append(write: Message) -> bool:
    return bool((field_of(write.wire, "flags") or 0) & kinds.FLAG_APPEND)


def _ended_s(request: Message) -> float:
    """Return when a request was acknowledged. One that failed may take effect at any time."""
    answer = request.answer
    if answer is None or answer.is_refusal or answer.frame.arrived is None:
        return math.inf
    return answer.frame.arrived.at_s
