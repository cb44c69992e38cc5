"""Everything about one key, in order. The text timeline and the page's message diagram both show these rows."""

import enum
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.common.wire import messages as kinds

from ..faults.wording import seconds
from ..recording.frames import Moment
from .calls import ShownCall, at_coordinator
from .causes import conflicts
from .labels import Marker, Subject, name_of
from .messages import Message, Topic
from .recording import ALIVE, Fate, Recording
from .replicas import Change

_SLOW_MESSAGE_S: Final = 0.02
_TOGETHER_S: Final = 0.01
_SAME_TIME_S: Final = 1e-6
_COORDINATED: Final = frozenset({kinds.SET, kinds.DELETE, kinds.TOUCH, kinds.INCREMENT, kinds.CALL, kinds.INVALIDATE})


class Kind(enum.StrEnum):
    """What a row shows."""

    MESSAGE = "message"
    RESULT = "result"
    """The end of a call, which is also its last reply if it has a ``target``."""
    REPLICA = "replica"
    HINT = "hint"
    MARKER = "marker"
    GOSSIP = "gossip"
    PROCESS = "process"
    FAULT = "fault"


@attrs.frozen
class Row:
    """One event."""

    moment: Moment
    kind: Kind
    hosts: tuple[str, ...]
    """Where it happened, or the sender. It is empty for a fault."""
    label: str
    text: str
    target: str = ""
    topic: Topic | None = None
    fate: Fate = Fate.DELIVERED
    is_answer: bool = False
    is_refusal: bool = False
    values: tuple[str, ...] = ()
    """What a replica holds from now on."""
    call: ShownCall | None = None
    why: str = ""


class Entry(NamedTuple):
    """One line of a text timeline."""

    at_s: float
    who: str
    what: str


def rows_of(recording: Recording, subject: Subject, calls: Mapping[Subject, Sequence[ShownCall]]) -> list[Row]:
    """Return the rows of a key, and of the invalidations that can cover it."""
    subjects = list(dict.fromkeys([subject, *recording.markers_of(subject)]))
    own = [call for each in subjects for call in calls.get(each, ())]
    rows = [
        *_traffic(recording, [each for one in subjects for each in recording.messages.get(one, ())], own),
        *_changes(recording, subject),
        *_markers(recording, [each for each in subjects if isinstance(each, Marker)]),
    ]
    hosts = {host for row in rows for host in (*row.hosts, row.target)}
    rows += _surroundings(recording, hosts, recording.owners(subject) or hosts)
    return _joined(sorted([*rows, *_faults(recording)], key=lambda row: row.moment))


def entries_of(recording: Recording, rows: Sequence[Row]) -> Iterator[Entry]:
    """Yield the lines of some rows."""
    for row in rows:
        at_s = row.moment.at_s - recording.zero_s
        who = " ".join(row.hosts) or row.label.upper()
        yield Entry(at_s, f"{who} -> {row.target}" if row.target else who, row.text)
        if row.why:
            yield Entry(at_s, "WHY", row.why)


def result_of(recording: Recording, call: ShownCall) -> str:
    """Describe how a call ended."""
    answered = [each for each in call.requests if each.answer and not each.answer.is_refusal]
    writes = [each for each in answered if each.wire[0] in _COORDINATED]
    by = f", coordinated by {at_coordinator(recording, writes[-1]).frame.target}" if writes else ""
    marks = "".join(f" ({mark})" for mark in call.marks)
    took = "" if call.is_unanswered else f" in {seconds(round(call.end_s - call.begin_s, 4))}"
    return f"{call.action} -> {call.outcome}{took}{by}{marks}"


def _joined(rows: Sequence[Row]) -> list[Row]:
    """Nodes that hear the same gossip one after the other share a row."""
    joined: list[Row] = []
    for row in rows:
        is_repeated = row.kind is Kind.GOSSIP and bool(joined) and joined[-1].text == row.text
        if is_repeated and row.moment.at_s - joined[-1].moment.at_s < _TOGETHER_S:
            joined[-1] = attrs.evolve(joined[-1], hosts=(*joined[-1].hosts, *row.hosts))
        else:
            joined.append(row)
    return joined


def _traffic(recording: Recording, messages: Sequence[Message], calls: Sequence[ShownCall]) -> Iterator[Row]:
    call_of = {each: call for call in calls for request in call.requests for each in (request, request.answer) if each}
    endings = {call: _ending(call) for call in calls if call.begin_s >= recording.begin_s and not call.is_unanswered}
    for message in messages:
        call = call_of.get(message)
        if message.frame.sent.at_s < recording.begin_s or (call is not None and endings.get(call) is message):
            continue
        sent, *late = _message(recording, message, call)
        is_whole_call = call is not None and call.is_unanswered and not message.is_answer
        yield attrs.evolve(sent, kind=Kind.RESULT, text=result_of(recording, call)) if call and is_whole_call else sent
        yield from late
    for call, reply in endings.items():
        text = result_of(recording, call)
        is_explained_here = call.is_read or call.resolves_conflict or call.is_lost_addition
        why = call.why if is_explained_here else ""  # a conflict is explained where the versions meet
        if reply is None or reply.frame.arrived is None:
            yield Row(Moment(call.end_s), Kind.RESULT, (call.client,), call.outcome, text, call=call, why=why)
        else:
            row = _arrow(reply, reply.frame.arrived, text, Fate.DELIVERED, call)
            yield attrs.evolve(row, kind=Kind.RESULT, why=why)


def _ending(call: ShownCall) -> Message | None:
    """Return the reply at whose arrival a call returned, if there is one that needs no row of its own."""
    reply = call.requests[-1].answer if call.requests else None
    if reply is None or reply.frame.arrived is None or reply.is_refusal or reply.frame.was_blocked:
        return None
    return reply if abs(reply.frame.arrived.at_s - call.end_s) < _SAME_TIME_S else None


def _message(recording: Recording, message: Message, call: ShownCall | None) -> Iterator[Row]:
    frame = message.frame
    fate = recording.fate(frame)
    took_s = frame.due_s - frame.sent.at_s
    remark = {
        Fate.DELIVERED: f" (takes {seconds(took_s)})" if took_s > _SLOW_MESSAGE_S else "",
        Fate.DELAYED: " (held back by the partition)",
        Fate.DROPPED: " (DROPPED by the partition)",
        Fate.LOST: " (LOST with its connection)",
        Fate.UNDER_WAY: " (still on its way at the end)",
    }[fate]
    is_marker_request = isinstance(message.subject, Marker) and message.topic is Topic.REQUEST and not message.is_answer
    text = f"{message.text}: {name_of(message.subject)}" if is_marker_request else message.text
    yield _arrow(message, frame.sent, text + remark, fate, call)
    if fate is Fate.DELAYED and frame.arrived is not None:
        yield _arrow(message, frame.arrived, f"{text} (arrives {seconds(took_s)} late)", Fate.DELIVERED, call)


def _arrow(message: Message, moment: Moment, text: str, fate: Fate, call: ShownCall | None) -> Row:
    return Row(
        moment,
        Kind.MESSAGE,
        (message.frame.source,),
        message.label,
        text,
        target=message.frame.target,
        topic=message.topic,
        fate=fate,
        is_answer=message.is_answer,
        is_refusal=message.is_refusal,
        call=call,
    )


def _changes(recording: Recording, subject: Subject) -> Iterator[Row]:
    """The replicas that were prepared before the run share a row."""
    replicas = recording.replicas(subject)
    begin = Moment(recording.begin_s, -1)
    prepared: dict[str, list[Change]] = defaultdict(list)
    for node in recording.nodes:
        for change in replicas.until(node, begin)[-1:]:
            prepared[change.text].append(change)
    for changes in prepared.values():
        yield attrs.evolve(_change(changes[0], ""), moment=begin, hosts=tuple(each.node for each in changes))
    whys = defaultdict(list)
    for conflict in conflicts(recording, subject):
        whys[conflict.change.moment].append(conflict.why)
    for change in replicas.changes:
        if change.moment > begin:
            yield _change(change, " ".join(whys[change.moment]) if len(change.values) > 1 else "")


def _change(change: Change, why: str) -> Row:
    if change.hint_for:
        label = "hint gone" if change.is_removal else f"hint for {change.hint_for}"
        return Row(change.moment, Kind.HINT, (change.node,), label, change.text, why=why)
    label = " | ".join(change.values) or change.held.partition(" ")[0]
    return Row(change.moment, Kind.REPLICA, (change.node,), label, change.text, values=change.values, why=why)


def _markers(recording: Recording, markers: Sequence[Marker]) -> Iterator[Row]:
    for marker in markers:
        for event in recording.markers.get(marker, ()):
            text = f"applies the invalidation of {name_of(marker)}"
            yield Row(Moment(event.at_s, event.sequence), Kind.MARKER, (event.node_id,), "invalidates", text)


def _surroundings(recording: Recording, hosts: Collection[str], owners: Collection[str]) -> Iterator[Row]:
    """Yield what happened to the nodes that take part, and what they believed of the owners."""
    for moment, node, name in recording.conditions:
        if node in hosts and moment.at_s > recording.begin_s:
            yield Row(moment, Kind.PROCESS, (node,), name, f"is {name}")
    for moment, observer, subject, state in recording.views:
        if observer in hosts and subject in owners and moment.at_s > recording.begin_s:
            text = f"gossip: sees {subject} as {state}{' again' if state == ALIVE else ''}"
            yield Row(moment, Kind.GOSSIP, (observer,), f"{subject} {state}", text)


def _faults(recording: Recording) -> Iterator[Row]:
    for number, fault in enumerate(recording.faults, 1):
        yield Row(fault.begin, Kind.FAULT, (), f"Fault {number}", fault.text)
        if fault.begin.at_s < fault.end.at_s <= recording.end_s:
            yield Row(fault.end, Kind.FAULT, (), f"Fault {number}", "ends")
