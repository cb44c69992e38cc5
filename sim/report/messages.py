"""Turns recorded frames into messages that each concern one key, and pairs every answer with its question.

Gossip and the comparison of Merkle trees name no key, so only what follows from them is shown.
"""

import enum
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.common.versioning.kernel import EMPTY, State
from dynacache.common.versioning.layout import decode
from dynacache.common.wire import messages as kinds
from dynacache.common.wire import peers
from dynacache.common.wire.codec import Message as Wire
from dynacache.common.wire.marker_names import MARKER_PREFIX, parse_marker_name
from dynacache.common.wire.positions import REQUEST_ID_AT
from dynacache.common.wire.replies import REPLIES
from dynacache.common.wire.requests import REQUESTS, RID_AT
from dynacache.common.wire.rows import unpack
from dynacache.core.coordinator.read.answer_forms import Form, form_of
from dynacache.core.storage.changes import Repair
from dynacache.core.storage.whole_records import opened
from dynacache.core.strong import acceptor

from ..recording.frames import Frame
from . import requests
from .labels import Marker, Subject, ValueNamer, name_of
from .replicas import DELETED, values_of

_PHASES: Final = {acceptor.PREPARE: "prepare", acceptor.ACCEPT: "accept", acceptor.QUERY: "query"}
_UNCOUNTED: Final = {
    peers.TAKEN_UNCOUNTED: "stored, but its replica is stale and does not count",
    peers.TAKEN_UNSYNCED: "stored, but not yet on disk",
    peers.BELOW_WATERMARK: "not stored, because it may have evicted a newer version",
}


class Topic(enum.StrEnum):
    """What a message is for. An answer has the topic of its question."""

    REQUEST = "request"
    """From a client, or forwarded by a node."""
    WRITE = "write"
    READ = "read"
    VOTE = "vote"
    HINT = "hint"
    REPAIR = "repair"


@attrs.define(eq=False)
class Message:
    """The part of a message that concerns one key."""

    frame: Frame
    subject: Subject
    topic: Topic
    label: str
    """A word or two, for an arrow."""
    text: str
    wire: Wire = ()
    """A request or its reply, as if it were about this key alone."""
    state: State = EMPTY
    """The record that it brings to be stored."""
    stamp: int = 0
    """The timestamp of the marker that it carries."""
    answer: "Message | None" = None
    is_answer: bool = False
    is_refusal: bool = False


@attrs.frozen
class _Question:
    wire: Wire
    parts: Sequence[Message]


class Decoder:
    """Reads the frames of one run, in order."""

    def __init__(self, nodes: Iterable[str], repairs: Mapping[tuple[str, int, int], Repair], namer: ValueNamer) -> None:
        self._nodes = set(nodes)
        self._repairs = repairs
        self._namer = namer
        self._questions: dict[Hashable, _Question] = {}

    def read(self, frame: Frame) -> Iterator[Message]:
        """Yield the messages of a frame."""
        for wire in frame.messages:
            if frame.source not in self._nodes:
                yield from self._request(frame, wire, (frame.stream, wire[RID_AT])) if wire[0] in REQUESTS else ()
            elif frame.target not in self._nodes:
                yield from self._reply(frame, wire, (frame.stream, wire[RID_AT])) if wire[0] in REPLIES else ()
            else:
                yield from self._between_nodes(frame, wire)

    # Requests

    def _request(self, frame: Frame, wire: Wire, name: Hashable) -> list[Message]:
        parts = []
        for subject, part in requests.parts_of(wire):
            action = requests.action_of(part, self._namer)
            if frame.source in self._nodes:
                parts.append(Message(frame, subject, Topic.REQUEST, "forward", f"forwards {action}", part))
            else:
                parts.append(Message(frame, subject, Topic.REQUEST, action, action + requests.terms_of(part), part))
        self._questions[name] = _Question(wire, parts)
        return parts

    def _reply(self, frame: Frame, wire: Wire, name: Hashable) -> Iterator[Message]:
        question = None if wire[0] == kinds.PONG else self._questions.pop(name, None)
        for position, asked in enumerate(question.parts) if question else ():
            assert question is not None
            part = requests.reply_part(question.wire, wire, position)
            if part is None:
                yield _answer(frame, asked, "ask again", "cannot answer it among other keys")
                continue
            label, details = requests.outcome_of(asked.wire, part, self._namer)
            answer = _answer(frame, asked, label, f"answers {label}{details}", is_refusal=part[0] == kinds.ERROR)
            answer.wire = part
            yield answer

    # Between nodes

    def _between_nodes(self, frame: Frame, wire: Wire) -> Iterator[Message]:
        outward = (frame.source, frame.target)
        inward = (frame.target, frame.source)
        match wire[0]:
            case kinds.FORWARD:
                for request in unpack(peers.Forward, wire).requests:
                    yield from self._request(frame, request, ("forwarded", outward, request[RID_AT]))
            case kinds.FORWARD_REPLY:
                for reply in unpack(peers.ForwardReply, wire).replies:
                    yield from self._reply(frame, reply, ("forwarded", inward, reply[RID_AT]))
            case kinds.WRITE | kinds.READ | kinds.RECORDS | kinds.PAXOS | kinds.CATALOGUE:
                parts = list(self._question(frame, wire))
                self._questions[outward, wire[REQUEST_ID_AT]] = _Question(wire, parts)
                yield from parts
            case kinds.WRITE_ACK | kinds.READ_REPLY | kinds.PAXOS_REPLY | kinds.CATALOGUE_TAKEN | kinds.STALE_TABLE:
                if (question := self._questions.get((inward, wire[REQUEST_ID_AT]))) is not None:
                    yield from self._answers(frame, wire, question)
            case kinds.PAGE:
                for _partition, _outcome, _cursor, payload, *_ in unpack(peers.Page, wire).parts:
                    yield from self._records(frame, payload, Topic.REPAIR, Repair.TRANSFER, "state transfer: {}")
            case kinds.CATALOGUE_PAGE:
                payload = unpack(peers.CataloguePage, wire).payload
                yield from _markers(frame, payload, Topic.REPAIR, "catch-up", "passes on the invalidation of")

    def _question(self, frame: Frame, wire: Wire) -> Iterator[Message]:
        match wire[0]:
            case kinds.WRITE:
                yield from self._write(frame, unpack(peers.Write, wire))
            case kinds.READ:
                payload = unpack(peers.Read, wire).payload
                for key, version in zip(payload[::2], payload[1::2], strict=True):
                    wanted = "the time of its version" if version is peers.ONLY_THE_TIME else "the replica"
                    yield Message(frame, without_factor(key), Topic.READ, "read", f"asks for {wanted}")
            case kinds.RECORDS:
                records = unpack(peers.Records, wire)
                yield from self._records(frame, records.payload, Topic.REPAIR, Repair.ANTI_ENTROPY, "anti-entropy: {}")
                for key in records.wanted:
                    text = "anti-entropy: asks for the replica"
                    yield Message(frame, without_factor(key), Topic.REPAIR, Repair.ANTI_ENTROPY, text)
            case kinds.PAXOS:
                paxos = unpack(peers.Paxos, wire)
                for item in paxos.items if paxos.phase in _PHASES else ():
                    name = item if paxos.phase == acceptor.QUERY else item[0]
                    phase = _PHASES[paxos.phase]
                    yield Message(frame, without_factor(name[acceptor.KEY_AT :]), Topic.VOTE, phase, f"Paxos: {phase}")
            case kinds.CATALOGUE:
                payload = unpack(peers.CataloguePush, wire).payload
                yield from _markers(frame, payload, Topic.WRITE, "invalidate", "replicates the invalidation of")

    def _write(self, frame: Frame, write: peers.Write) -> Iterator[Message]:
        repair = self._repairs.get((frame.source, write.request_id, write.clock))
        as_hint = f", as a hint for {write.hint_for}" if write.hint_for else ""
        if repair is Repair.HINT:
            yield from self._records(frame, write.payload, Topic.HINT, "handoff", "hinted handoff: {}" + as_hint)
        elif repair is not None:
            yield from self._records(frame, write.payload, Topic.REPAIR, repair, f"{repair}: {{}}{as_hint}")
        elif write.must_win != peers.CHECK_VOTE:
            topic, label = (Topic.HINT, "hint") if as_hint else (Topic.WRITE, "write")
            yield from self._records(frame, write.payload, topic, label, "replicates {}" + as_hint)
        elif write.payload:
            yield from self._records(frame, write.payload, Topic.VOTE, "propose", "proposes {}" + as_hint)
        else:
            for key, *_ in (basis for _began, _promise, bases in write.proposals for basis in bases):
                yield Message(frame, without_factor(key), Topic.VOTE, "prepare", "asks for a promise")

    def _records(self, frame: Frame, payload: Sequence[Any], topic: Topic, label: str, text: str) -> Iterator[Message]:
        for key, record in zip(payload[::2], map(opened, payload[1::2]), strict=True):
            named = text.format(self._named(record))
            yield Message(frame, without_factor(key), topic, label, named, state=decode(record))

    def _answers(self, frame: Frame, wire: Wire, question: _Question) -> Iterator[Message]:
        if wire[0] == kinds.WRITE_ACK and question.wire[0] == kinds.RECORDS:
            payload = unpack(peers.RecordsAck, wire).payload
            yield from self._records(frame, payload, Topic.REPAIR, Repair.ANTI_ENTROPY, "anti-entropy: {}")
            return
        for position, asked in enumerate(question.parts):
            match wire[0]:
                case kinds.WRITE_ACK:
                    is_whole = unpack(peers.Write, question.wire).is_batch
                    yield _acknowledgement(frame, asked, unpack(peers.WriteAck, wire), None if is_whole else position)
                case kinds.READ_REPLY:
                    yield self._read_answer(frame, asked, unpack(peers.ReadReply, wire).answers[position])
                case kinds.PAXOS_REPLY:
                    answers = unpack(peers.PaxosReply, wire).answers
                    if answers is None or isinstance(answers[position], list):
                        yield _answer(frame, asked, "no", f"Paxos: refuses the {asked.label}", is_refusal=True)
                    else:
                        yield _answer(frame, asked, "yes", f"Paxos: grants the {asked.label}")
                case kinds.CATALOGUE_TAKEN:
                    yield _answer(frame, asked, "ack", "acknowledges")
                case kinds.STALE_TABLE:
                    yield _answer(frame, asked, "refused", "refuses, because its member table differs", is_refusal=True)

    def _read_answer(self, frame: Frame, asked: Message, found: Any) -> Message:
        match form_of(found):
            case Form.RECORD:
                named = self._named(found)
                return _answer(frame, asked, named, f"has {named}")
            case Form.SAME:
                return _answer(frame, asked, "same", "has the same version")
            case Form.UNKNOWN:
                return _answer(frame, asked, "unknown", "cannot tell what the key holds")
            case Form.EVICTED:
                return _answer(frame, asked, "evicted", "has evicted the key")
            case Form.ABSENT | Form.MAYBE_FORGOTTEN:
                return _answer(frame, asked, "nothing", "does not have the key")
            case Form.WARMING | Form.STALE:
                named = self._named(found[0])
                return _answer(frame, asked, named, f"has {named}, but is incomplete or stale and does not count")
            case Form.TIME:
                return _answer(frame, asked, "time", "answers with the time of its version")
        return _answer(frame, asked, "differs", "has another version of the collection")

    def _named(self, record: bytes) -> str:
        return " and ".join("a delete" if each == DELETED else each for each in values_of(record, self._namer))


def _answer(frame: Frame, asked: Message, label: str, text: str, *, is_refusal: bool = False) -> Message:
    asked.answer = Message(frame, asked.subject, asked.topic, label, text, is_answer=True, is_refusal=is_refusal)
    return asked.answer


def _acknowledgement(frame: Frame, asked: Message, ack: peers.WriteAck, position: int | None) -> Message:
    """``position`` is None in a batch, where what concerns one record concerns all."""
    codes = [code for at, code in ack.exceptions or () if position is None or at in (position, peers.WHOLE_GROUP)]
    has_conflict = any(position in (None, at) for at, *_ in ack.conflicts)
    refusals = [code for code in codes if code not in _UNCOUNTED]
    if refusals:
        return _answer(frame, asked, "refused", f"refuses with {requests.error_name(refusals[0])}", is_refusal=True)
    if asked.topic is Topic.VOTE and has_conflict:
        return _answer(frame, asked, "no", "votes against it", is_refusal=True)
    if has_conflict:
        return _answer(frame, asked, "conflict", "reports a version that the write may not have seen")
    if codes:
        return _answer(frame, asked, "ack", _UNCOUNTED[codes[-1]], is_refusal=codes[-1] == peers.BELOW_WATERMARK)
    if asked.topic is Topic.VOTE:
        return _answer(frame, asked, "yes", "votes for it" if asked.state.dots else "promises")
    return _answer(frame, asked, "ack", "acknowledges")


def marker_of(name: bytes) -> Marker | None:
    """Return the marker that an entry of the catalogue is, if it is one."""
    return Marker(*parse_marker_name(name)) if name.startswith(MARKER_PREFIX) else None


def _markers(frame: Frame, payload: Sequence[Any], topic: Topic, label: str, text: str) -> Iterator[Message]:
    for name, stamp in zip(payload[::3], payload[1::3], strict=True):
        if (marker := marker_of(name)) is not None:
            yield Message(frame, marker, topic, label, f"{text} {name_of(marker)}", stamp=stamp)
