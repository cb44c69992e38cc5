"""Says in one sentence why a read was stale, or why two writes conflict.

Both have the same cause: a node acted before a write had reached it. Each clause states something that was recorded,
such as a message and its fate, or a node's replica at that moment. If the facts do not add up, the sentence says so.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import REGISTER, Version
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.replies import Value
from dynacache.common.wire.requests import field_of
from dynacache.common.wire.rows import unpack

from ..faults.wording import seconds
from ..recording.frames import Moment
from ..world.clocks import WallClock
from .calls import at_coordinator, sent_meanwhile
from .labels import Marker, Subject, name_of
from .messages import Message, Topic
from .recording import ALIVE, PAUSED, UP, Fate, Recording
from .replicas import Birth, Change, has_seen, is_delete, name_version, payload_of, siblings_of
from .requests import has_context

UNKNOWN: Final = "the recording does not show why"
_NEVER: Final = Moment(math.inf)


@attrs.frozen
class _Write:
    """A set, delete or invalidation, where its coordinator made it."""

    name: str
    subject: Subject
    node: str
    moment: Moment
    dots: Sequence[Dot] = ()
    """Retries can make several."""
    stamp: int = 0
    """That of an invalidation."""

    def is_in(self, message: Message) -> bool:
        return message.stamp >= self.stamp if self.stamp else has_seen(message.state, self.dots)


class Conflict(NamedTuple):
    """A replica or a hint came to hold two versions side by side."""

    change: Change
    winner: Dot
    loser: Dot
    why: str


def why_stale(recording: Recording, read: Sequence[Message], missed: Sequence[Message]) -> str:
    """Explain why the requests of a read did not find what the requests of an earlier write had stored."""
    answered = [each for each in read if each.wire[0] == kinds.GET and each.answer and each.answer.frame.arrived]
    if not answered:
        return f"No node's answer to this read was recorded, so {UNKNOWN} it was stale."
    request = at_coordinator(recording, answered[-1])
    assert request.answer is not None
    node = request.frame.target
    write = _write_of(recording, missed)
    if write is None or write.moment.at_s <= recording.complete_since_s:
        return f"{node} answered {request.answer.label}, and {UNKNOWN}."
    asked = [each.answer for each in sent_meanwhile(recording, request) if each.topic is Topic.READ and each.answer]
    moments = {each.frame.source: each.frame.sent for each in asked} | {node: request.answer.frame.sent}
    aware = [each for each, moment in moments.items() if _knows(recording, each, write, moment)]
    if node in aware:
        return _despite_knowing(recording, request, write)
    if aware:
        return f"{node} answered {request.answer.label} although {aware[0]} had {write.name}, and {UNKNOWN}."
    others = [each for each in moments if each != node]
    nobody = "neither" if len(others) == 1 else "none of them"
    heard = f"{node} heard only from {' and '.join(others)}, and {nobody} had"
    who = heard if others else f"{node} answered alone, and did not have"
    when = recording.time(write.moment.at_s)
    return f"{who} {write.name} from {when}: {_why_missing(recording, write, node, moments[node])}."


def conflicts(recording: Recording, key: Subject) -> Iterator[Conflict]:
    """Yield each change that puts two different writes side by side for the first time, unless one has expired."""
    replicas = recording.replicas(key)
    births = replicas.births
    known: set[tuple[Dot, Dot]] = set()
    for change in replicas.changes:
        if len(change.values) < 2:
            continue
        now_ms = WallClock().now_ms(change.moment.at_s)
        ranking = [dot for dot in siblings_of(change.state) if not 0 < change.state.dots[dot].expire_ms <= now_ms]
        dots = sorted((dot for dot in ranking if dot in births), key=lambda dot: births[dot].moment)
        pairs = [
            pair for pair in combinations(dots, 2) if pair not in known and _differ(*map(births.__getitem__, pair))
        ]
        known.update(pairs)
        for pair in pairs:
            winner, loser = sorted(pair, key=ranking.index)
            yield Conflict(change, winner, loser, _why_concurrent(recording, key, *pair))


def dots_of(recording: Recording, requests: Sequence[Message]) -> list[Dot]:
    """Return the versions that the requests of a set or delete have made, oldest first."""
    return [
        dot
        for request in requests
        for dot, birth in recording.replicas(request.subject).births.items()
        if _is_within(request, birth.moment) and _is_made_by(birth.version, request)
    ]


def _is_within(request: Message, moment: Moment) -> bool:
    answered = request.answer.frame.sent if request.answer else _NEVER
    return request.frame.arrived is not None and request.frame.arrived < moment < answered


def _is_made_by(version: Version, request: Message) -> bool:
    if request.wire[0] == kinds.SET:
        return version.kind == REGISTER and payload_of(version) == field_of(request.wire, "payload")
    return request.wire[0] == kinds.DELETE and is_delete(version)


def _write_of(recording: Recording, requests: Sequence[Message]) -> _Write | None:
    """Only an attempt that was acknowledged is sure to have made the write."""
    done = [each for each in requests if each.answer and not each.answer.is_refusal][-1:]
    for request in done:
        subject = request.subject
        if isinstance(subject, Marker):
            node = at_coordinator(recording, request).frame.target
            for event in recording.markers.get(subject, ()):
                if event.node_id == node and _is_within(request, moment := Moment(event.at_s, event.sequence)):
                    return _Write(f"the invalidation of {name_of(subject)}", subject, node, moment, stamp=event.stamp)
        elif dots := dots_of(recording, done) or dots_of(recording, requests):
            return attrs.evolve(_version(recording, subject, dots[0]), dots=dots)
    return None


def _version(recording: Recording, key: Subject, dot: Dot) -> _Write:
    birth = recording.replicas(key).births[dot]
    name = "the delete" if is_delete(birth.version) else name_version(birth.version, recording.namer)
    if not name[0].isalpha():  # a bare number would read as a count
        name = f"the value {name}"
    return _Write(name, key, birth.node, birth.moment, [dot])


def _knows(recording: Recording, node: str, write: _Write, moment: Moment) -> bool:
    if isinstance(write.subject, Marker):
        events = (each for each in recording.markers[write.subject] if each.node_id == node)
        learned = [Moment(each.at_s, each.sequence) for each in events if each.stamp >= write.stamp]
        return any(each <= moment and not _restarted(recording, node, each, moment) for each in learned)
    return any(has_seen(state, write.dots) for state in recording.replicas(write.subject).states_at(node, moment))


def _restarted(recording: Recording, node: str, begin: Moment, end: Moment) -> bool:
    return any(
        each.node == node and each.name == "starting" and begin < each.moment < end for each in recording.conditions
    )


def _despite_knowing(recording: Recording, request: Message, write: _Write) -> str:
    """The node had the newer write, and still gave an older answer."""
    assert request.answer is not None
    node = request.frame.target
    answer = request.answer
    replicas = recording.replicas(request.subject)
    payload = unpack(Value, answer.wire).payload if answer.wire[0] == kinds.VALUE else None
    for state in replicas.states_at(node, answer.frame.sent):
        siblings = siblings_of(state)
        if set(write.dots).isdisjoint(siblings[1:]) or siblings[0] not in replicas.births:
            continue
        winner = siblings[0]
        version = state.dots[winner]
        if payload == (payload_of(version) if version.kind == REGISTER else None):
            rival = _version(recording, request.subject, winner).name
            is_later = all(version.time > state.dots[dot].time for dot in write.dots if dot in state.dots)
            rule = "has the later timestamp" if is_later else "wins over a concurrent delete"
            if is_later or all(is_delete(state.dots[dot]) for dot in write.dots if dot in state.dots):
                return f"{node} held {rival} and {write.name} as siblings, and {rival} {rule}."
    for birth in replicas.births.values():
        is_returned = birth.version.kind == REGISTER and payload_of(birth.version) == payload
        if is_returned and write.moment < birth.moment < answer.frame.sent:
            when = recording.time(birth.moment.at_s)
            return f"{birth.node} applied the older write of {answer.label} as late as {when}, after {write.name}."
    return f"{node} had seen {write.name}, but {answer.text.replace('answers', 'answered', 1)}, and {UNKNOWN}."


def _differ(first: Birth, second: Birth) -> bool:
    """Two deletes agree, and so do two attempts of one set."""
    if is_delete(first.version) or is_delete(second.version):
        return is_delete(first.version) != is_delete(second.version)
    return payload_of(first.version) != payload_of(second.version)


def _why_concurrent(recording: Recording, key: Subject, earlier_dot: Dot, later_dot: Dot) -> str:
    earlier, later = (_version(recording, key, dot) for dot in (earlier_dot, later_dot))
    before = later.moment._replace(sequence=later.moment.sequence - 0.5)
    made = f"{later.node} coordinated {later.name} at {recording.time(later.moment.at_s)}"
    if earlier.moment.at_s <= recording.complete_since_s:
        return f"{made} beside {earlier.name}, and {UNKNOWN}."
    births = recording.replicas(key).births
    if _knows(recording, later.node, earlier, before):
        requests = (each for each in recording.messages[key] if each.topic is Topic.REQUEST and not each.is_answer)
        if any(has_context(each.wire) and later_dot in dots_of(recording, [each]) for each in requests):
            return f"{made} and left {earlier.name} beside it, because its writer had not read that."
        return f"{made} and left {earlier.name} beside it although it had seen that, and {UNKNOWN}."
    same = [
        each for each in births.values() if each.version.kind == REGISTER and not _differ(each, births[earlier_dot])
    ]
    is_ambiguous = any(each.node != earlier.node for each in same)  # as after a retry at another coordinator
    name = f"{earlier.node}'s write of {earlier.name}" if is_ambiguous else earlier.name
    missed = f"{name} from {recording.time(earlier.moment.at_s)}"
    return f"{made} without having {missed}: {_why_missing(recording, earlier, later.node, before)}."


def _why_missing(recording: Recording, write: _Write, node: str, moment: Moment) -> str:
    """Say why a node did not have a write at a moment."""
    if loss := _loss(recording, write, node, moment):
        return loss
    sent = [
        each
        for each in recording.messages_between(write.subject, write.moment, moment)
        if each.frame.target == node and write.is_in(each)
    ]
    reason = _why_undelivered(recording, sent, moment) if sent else _why_unsent(recording, write, node, moment)
    holder = "" if UNKNOWN in reason else _hint_holder(recording, write, node, moment)
    return f"{reason}, and the hint for {node} was still on {holder}" if holder else reason


def _hint_holder(recording: Recording, write: _Write, node: str, moment: Moment) -> str:
    """Return who still holds the hint that this write made: the fallback node that got it, or else its coordinator."""
    replicas = recording.replicas(write.subject)
    held = (each for each in replicas.hints_at(moment) if each.hint_for == node)
    holders = {each.node for each in held if _refers_to(recording, each, write, moment)}
    hints = (each for each in replicas.changes if each.hint_for == node and each.moment <= moment)
    first = next((each.node for each in hints if not each.state.dots.keys().isdisjoint(write.dots)), write.node)
    return first if first in holders else ""


def _refers_to(recording: Recording, hint: Change, write: _Write, moment: Moment) -> bool:
    """A hint without a record stands for its node's replica."""
    return has_seen(hint.state, write.dots) if hint.values else _knows(recording, hint.node, write, moment)


def _loss(recording: Recording, write: _Write, node: str, moment: Moment) -> str:
    if isinstance(write.subject, Marker):
        had_it = any(
            each.node_id == node and each.stamp >= write.stamp and each.at_s < moment.at_s
            for each in recording.markers[write.subject]
        )
        return f"{node} had learned of it, but has restarted since" if had_it else ""
    changes = recording.replicas(write.subject).until(node, moment)
    had = [index for index, each in enumerate(changes) if has_seen(each.state, write.dots)]
    if not had:
        return ""
    loss = changes[had[-1] + 1]
    how = loss.held if loss.is_removal else "replaced"
    verb = how if how == "expired" else f"was {how}"
    return f"{node} had stored it, but its replica {verb} at {recording.time(loss.moment.at_s)}"


def _why_undelivered(recording: Recording, sent: Sequence[Message], moment: Moment) -> str:
    arrived = [each for each in sent if each.frame.arrived is not None and each.frame.arrived < moment]
    if arrived:
        message = arrived[-1]
        node = message.frame.target
        if message.answer is not None and message.answer.is_refusal:
            return f"{node} got it from {message.frame.source}, but did not store it ({message.answer.text})"
        is_unread = message.answer is None or message.answer.frame.sent > moment
        if is_unread and message.frame.arrived and recording.condition(node, message.frame.arrived) == PAUSED:
            return f"the message from {message.frame.source} arrived while {node} was paused, and was still waiting"
        return f"it had reached {node} from {message.frame.source} without being stored, and {UNKNOWN}"
    frame = sent[0].frame
    subject = f"the message from {frame.source} to {frame.target}"
    match recording.fate(frame):
        case Fate.DROPPED:
            return f"the network partition dropped {subject}"
        case Fate.DELAYED if frame.arrived is not None:
            return f"the network partition held {subject} back until {recording.time(frame.arrived.at_s)}"
        case Fate.LOST:
            return f"{subject} was lost with its connection"
    return f"{subject} was still on its way, which took {seconds(frame.due_s - frame.sent.at_s)}"


def _why_unsent(recording: Recording, write: _Write, node: str, moment: Moment) -> str:
    at_s = write.moment.at_s
    owners = recording.owners(write.subject, write.node, at_s)
    view = recording.view(write.node, node, write.moment)
    made = f"{write.node} coordinated it"
    believed = "" if view == ALIVE else f", which it saw as {view}"
    if write.node == node:
        return f"{node} had coordinated it without storing it, and {UNKNOWN}"
    if (condition := recording.condition(node, write.moment)) != UP:
        return f"{made} while {node} was {condition}"
    if recording.is_cut(write.node, node, at_s) or recording.is_cut(node, write.node, at_s):
        return f"{made} while cut off from {node}{believed}"
    if owners and node not in owners:
        return _why_standing_in(recording, node, owners, moment)
    if not believed and recording.was_unreachable(write.node, node, at_s):
        believed = ", which it took for unreachable"
    if believed:
        return f"{made} without a message to {node}{believed}"
    return f"{made} without a message to {node}, and {UNKNOWN}"


def _why_standing_in(recording: Recording, node: str, owners: Sequence[str], moment: Moment) -> str:
    at_s = moment.at_s
    cut_off = [each for each in owners if recording.is_cut(node, each, at_s) or recording.is_cut(each, node, at_s)]
    if cut_off:
        return f"{node} is not an owner of the key, and the network partition cut it off from {', '.join(cut_off)}"
    return f"{node} was not an owner of the key when that was written"
