"""Asks the owners of a partition for their votes on one proposal, and counts them. ``proposals`` has the protocol.

A ballot ends in one of three ways:

- ``WON``: a majority has voted for it. Its candidate stores it here, and then calls `Ballot.finish`, which brings it
  to the owners that have not voted and answers the clients.
- ``LOST``: no owner has stored it.
- ``UNKNOWN``: a minority has stored it, or may have.

One vote and the coordinator's own are usually a majority. If they are not, a first round collects *promises*, which
store nothing. An owner that has promised refuses the earlier proposals of other coordinators. So a ballot can still
lose after a minority has stored it, but only to one with a later timestamp.

A ballot does not wait for a silent owner if those that have objected can settle it (``appeals``).
"""

import enum
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

import attrs

from dynacache.common.wire import peers
from dynacache.common.wire.messages import DONE, ERROR
from dynacache.common.wire.peers import CHECK_VOTE, TAKEN_UNCOUNTED, UNSYNCED, WHOLE_GROUP, WriteAck
from dynacache.common.wire.positions import ACK_CONFLICTS_AT, ACK_EXCEPTIONS_AT
from dynacache.common.wire.requests import RID_AT
from dynacache.common.wire.rows import build, unpack
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.voting.acknowledgements import ITSELF, Acknowledgements
from dynacache.core.coordinator.voting.appeals import Appeal
from dynacache.core.coordinator.write.group import BULK_BYTES, GROUP_LIMIT_BYTES, SMALL_BYTES, WRITE_BYTES
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.coordinator.write.votes import ABSENT_RECORD, Basis, Objection, digest_of
from dynacache.core.coordinator.write.write import Answer, Write
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError, NotReady, OutOfMemory, Overloaded, ProtocolError, TimedOut
from dynacache.types import Level, NodeId

BASIS_BYTES: Final = 48
"""About what a `Basis` takes in a message, besides its key."""

_MAJORITY: Final = int(Level.STRICT_QUORUM)
_NO_ANSWER: Final[Answer] = (NO_CLIENT, (DONE, 0, True))


class Outcome(enum.Enum):
    """Where a ballot stands."""

    OPEN = enum.auto()
    WON = enum.auto()
    LOST = enum.auto()
    UNKNOWN = enum.auto()


class Content(NamedTuple):
    """What the owners vote on."""

    bases: list[Basis]
    """One for each key that was read or written."""
    payload: list[bytes]
    """Key, record, key, record, ..."""
    size_bytes: int


class Sent(NamedTuple):
    """When and how a message of direct adds (``direct.first_writes``) has left."""

    at_s: float
    clock: int
    writer: int
    digest: int


class Candidate(Protocol):
    """The changes for which a ballot is held."""

    may_appeal: bool

    def content_to_send(self) -> Content:
        """Return the changes, which are about to be sent."""

    def revised_bases(self, read_at: dict[bytes, int]) -> list[Basis] | None:
        """Return the bases after some keys were read, or None unless the changes are right for what they hold now."""

    def decided(self) -> None:
        """Act on the ballot's outcome."""


@attrs.define(eq=False)
class Ballots:
    """The ballots of one node. Those of one turn share their messages."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    reader: Reader
    writer: Writer
    acknowledgements: Acknowledgements
    on_joined: Callable[[object], None] = lambda transaction: None
    on_sent: Callable[["Ballot"], None] = lambda ballot: None
    on_closed: Callable[["Ballot"], None] = lambda ballot: None
    """These three are for the simulator. The last follows what the candidate has stored."""
    unsent: Final[list["Ballot"]] = attrs.field(factory=list)
    unclosed: Final[dict["Ballot", None]] = attrs.field(factory=dict)
    """Those whose candidates have yet to act on an outcome, oldest first."""

    def flush(self) -> None:
        """Send the ballots of this turn."""
        ballots = self.unsent.copy()
        self.unsent.clear()
        if self.writer.groups:  # an owner must have the writes on which a proposal builds
            self.writer.flush()
        polls: dict[_PollOptions, _Poll] = {}
        for ballot in ballots:
            options = ballot.prepare()
            poll = polls.get(options)
            if poll is None:
                poll = polls[options] = _Poll(self, options)
            poll.add(ballot)
            if options.is_batch or poll.size_bytes > GROUP_LIMIT_BYTES:
                polls.pop(options).start()
        for poll in polls.values():
            poll.start()

    def adopt(self, ballots: list["Ballot"], waiting: dict[ConnectionId, NodeId]) -> Pending:
        """Return the poll of ballots that left together as direct adds. All owners but those ``waiting`` have voted."""
        poll = _Poll(self, ballots[0].prepare())
        poll.items = ballots
        poll.waiting = waiting
        poll.sent_s -= ballots[0].elapsed_s
        for ballot in ballots:
            for peer in ballot.quorum.others:
                if peer not in waiting.values():
                    ballot.accepted(peer, is_unsynced=False)
        return poll


class _PollOptions(NamedTuple):
    """What the ballots of one message have in common."""

    voters: tuple[NodeId, ...]
    digest: int
    timeout_ms: int
    asks_promises: bool
    is_batch: bool
    is_bulk: bool


class Ballot:
    """The votes on one proposal, from the first message to the last owner's answer."""

    content: Content

    def __init__(
        self,
        ballots: Ballots,
        candidate: Candidate | None,
        route: Route,
        partition: int,
        *,
        level: int,
        began_at: int,
        timeout_ms: int,
    ) -> None:
        """The ballot is sent at the end of the turn. No version of its candidate is older than ``began_at``."""
        quorum: Quorum | None = route.quorums.get(_MAJORITY)
        if quorum is None:
            quorum = route.quorums[_MAJORITY] = Quorum(ballots.cluster, route, _MAJORITY)
        self.ballots = ballots
        self.candidate: Candidate | None = candidate
        self.quorum = quorum
        self.partition = partition
        self.level = level
        self.began_at = began_at
        self.timeout_ms = timeout_ms
        self.outcome = Outcome.OPEN
        self.sent_at = 0
        """The timestamp at which it was first sent, or 0. None of its versions is later."""
        self.asks_promises = not quorum.is_met_by_any_other
        self.outstanding = len(quorum.others)
        """How many owners may still answer."""
        self.objections: dict[bytes, list[int]] = {}
        """The keys to which owners have objected, with the digests of those of their records that were merged."""
        self.objectors: list[NodeId] = []
        """The owners that have objected, and have not been asked again."""
        self._voters = quorum.others
        """The owners to which its next round goes."""
        self._is_appealing = False
        self._failed_appeals = 0
        self._began_s = ballots.turn.now_s
        self._digest = ballots.cluster.digest
        self._writer = 0
        self._votes = quorum.own_bit
        self._awaited = quorum.awaited_bits
        """The owners that answer reads alone, and so must have the write before its caller is answered."""
        self._silent: list[NodeId] = []
        self._codes: list[int] = []
        self._needs_repair = False
        self._is_unsynced = False
        self._answers: list[Answer] | None = None
        """The replies that are yet to be sent. None until the coordinator has stored the changes."""
        ballots.unsent.append(self)
        ballots.unclosed[self] = None

    def mark_sent(self, sent: Sent, content: Content) -> None:
        """Continue a direct add that has been sent already. The ballot must be new."""
        self.ballots.unsent.remove(self)
        self._began_s, self.sent_at, self._writer, self._digest = sent
        self.content = content

    def mark_won(self, answers: list[Answer]) -> None:
        """Continue one that has also been stored here, and so needs no candidate."""
        del self.ballots.unclosed[self]
        self.outcome = Outcome.WON
        self.finish(answers)

    def prepare(self) -> _PollOptions:
        """Take the candidate's content unless that was done for an earlier round, and return how to send the ballot."""
        ballots = self.ballots
        if not self.sent_at:
            assert self.candidate is not None
            self.sent_at = ballots.turn.clock.last
            self._writer = ballots.local.issuer.writer
            self.content = self.candidate.content_to_send()
            ballots.on_sent(self)
        bases, payload, size_bytes = self.content
        is_batch = len(bases) > 1 or len(payload) > 2
        timeout_ms = timeout_class_ms(self.remaining_ms())
        return _PollOptions(
            self._voters, self._digest, timeout_ms, self.asks_promises, is_batch, size_bytes > BULK_BYTES
        )

    @property
    def expects_answers(self) -> bool:
        """Whether some owners have yet to answer, and none is known to be slow."""
        links = self.ballots.cluster.links
        return self.outstanding > 0 and all(links.link(peer).health.rules.is_awaited for peer in self.quorum.others)

    @property
    def elapsed_s(self) -> float:
        """How long ago it began."""
        return self.ballots.turn.now_s - self._began_s

    @property
    def is_open(self) -> bool:
        """Whether its outcome is still to come."""
        return self.outcome is Outcome.OPEN

    def remaining_ms(self) -> int:
        """Return what is left of its timeout, at least 1."""
        return max(1, self.timeout_ms - int(self.elapsed_s * 1000))

    # What the owners say

    def accepted(self, peer: NodeId, *, is_unsynced: bool) -> None:
        """Count a vote or a promise."""
        self._votes |= self.quorum.bits[peer]
        self._is_unsynced |= is_unsynced
        self._count()

    def refused(self, code: int) -> None:
        """Note that an owner has stored nothing."""
        self._codes.append(code)
        self._needs_repair = True
        self._count()

    def objected(self, peer: NodeId, objections: list[Objection]) -> None:
        """Note that an owner has stored nothing, and merge the records that it holds instead."""
        if self.outcome is Outcome.OPEN:
            self.objectors.append(peer)
            for key, record in objections:
                seen = self.objections.setdefault(key, [])
                if record is not None and self._take_record(key, record):
                    seen.append(digest_of(record or None))
        self._needs_repair = True
        self._count()

    def unanswered(self, peer: NodeId) -> None:
        """Note that an owner may or may not have stored the changes."""
        self._silent.append(peer)
        self._awaited &= ~self.quorum.bits[peer]
        if self._answers is not None:
            self._hint(peer)
        self._count()

    def slow(self, peer: NodeId) -> None:
        """Stop waiting for an owner in particular, and mark it as lagging."""
        if self._awaited & self.quorum.bits[peer]:
            self._awaited &= ~self.quorum.bits[peer]
            self.ballots.writer.outbox.missed.mark(peer, self._as_write())
            self._settle()

    def _take_record(self, key: bytes, record: bytes) -> bool:
        """Return whether the next attempt can take an owner's record into account."""
        ballots = self.ballots
        if record == ABSENT_RECORD:
            return True
        if not ballots.cluster.routes.route(self.partition).is_owner:
            return False
        try:
            ballots.local.merge(self.partition, key, record)
        except DynacacheError:
            return False
        return True

    # Counting

    def _count(self) -> None:
        self.outstanding -= 1
        if self.outcome is not Outcome.OPEN:
            self._settle()
        elif self.quorum.is_met(self._votes):
            if self.asks_promises:
                self._ask_votes()
            else:
                self._end(Outcome.WON)
        elif not (self.outstanding or self._may_be_stored()):
            self._end(Outcome.LOST)
        elif self._can_appeal():
            self._appeal()
        elif not self.outstanding:
            self._end_unknown()

    def _may_be_stored(self) -> bool:
        """Return whether an owner that is no longer outstanding may have stored the changes."""
        return not self.asks_promises and bool(self._silent or self._votes != self.quorum.own_bit)

    def _end_unknown(self) -> None:
        self.abandon()
        self._end(Outcome.UNKNOWN)

    def _can_appeal(self) -> bool:
        assert self.candidate is not None
        return bool(self.objectors and self.objections) and self.candidate.may_appeal and self.remaining_ms() > 1

    def _appeal(self) -> None:
        if not self._is_appealing:
            self._is_appealing = True
            Appeal(self.ballots.reader, self, self._ask_objectors).begin(self._failed_appeals)

    def _ask_objectors(self, read_at: dict[bytes, int] | None) -> None:
        """Go on after the reads of an appeal."""
        assert self.candidate is not None
        self._is_appealing = False
        if self.asks_promises:  # no owner has stored anything
            self._end(Outcome.LOST)
            return
        bases = self.candidate.revised_bases(read_at) if read_at is not None and self._can_appeal() else None
        if bases is not None:
            self.content = self.content._replace(bases=bases)
            self._voters = tuple(self.objectors)
            self.objectors = []
            self.outstanding += len(self._voters)
            self.ballots.unsent.append(self)
        elif not self.outstanding:
            self._end_unknown()
        elif self._can_appeal():  # the read may have overtaken a set
            self._failed_appeals += 1
            self._appeal()

    def _ask_votes(self) -> None:
        self.asks_promises = False
        self.outstanding = len(self.quorum.others)
        self._votes = self.quorum.own_bit
        self._silent = []
        self.objectors = []
        self._needs_repair = False
        self.ballots.unsent.append(self)

    def _end(self, outcome: Outcome) -> None:
        assert self.candidate is not None
        self.outcome = outcome
        self.candidate.decided()

    def abandon(self) -> None:
        """Give up changes that another owner may have stored, and this node will not."""
        local = self.ballots.local
        self.outcome = Outcome.UNKNOWN
        if local.issuer.writer == self._writer:  # or its next write would use the same dots
            local.issuer.change_writer()
        local.votes_since = max(local.votes_since, self.sent_at)
        local.store.dirty.add(self.partition)

    def give_up(self) -> None:
        """End with an unknown outcome, because a bug may have left nothing else that would end it."""
        del self.ballots.unclosed[self]
        self._end_unknown()

    def close(self) -> None:
        """Let go of the candidate, once it has acted on the outcome."""
        self.ballots.on_closed(self)
        self.ballots.unclosed.pop(self, None)
        self.candidate = None

    def check_loss(self) -> None:
        """Raise if another attempt would lose as this one has."""
        if OutOfMemory.code in self._codes and not (self.objections or Overloaded.code in self._codes):
            raise OutOfMemory("out of memory: the other owners have no room for the write")

    def timed_out(self) -> TimedOut:
        """Count and return the error of an unknown outcome."""
        self.ballots.turn.counters.timeouts += 1
        return TimedOut("write timed out: too few owners have voted, and it may have been stored")

    # After the coordinator has stored the changes

    def finish(self, answers: list[Answer]) -> None:
        """Keep hints for the owners that were not reached, and send the answers once the level is reached."""
        self._answers = answers
        if self.ballots.local.hints.total_bytes:
            self.ballots.writer.refresh_hints(self._as_write())
        for owner in (*self.quorum.route.absent, *self._silent):
            self._hint(owner)
        self._settle()

    def _settle(self) -> None:
        """Answer once the awaited owners have voted. Leave anything unusual to an ordinary write."""
        answers = self._answers
        if answers is None:
            return
        turn = self.ballots.turn
        is_awaiting = self._awaited & ~self._votes
        if answers and (not self._are_votes_enough() or (is_awaiting and self._needs_repair)):
            self._answers = []
            number = self.ballots.acknowledgements.expect(partial(_send_all, turn, answers))
            self._replicate((ITSELF, (DONE, number, True)))
            return
        if not is_awaiting:
            self._answers = []
            for connection, reply in answers:
                turn.effects.send(connection, reply)
        if self._needs_repair:
            self._replicate(_NO_ANSWER)

    def _are_votes_enough(self) -> bool:
        """Return whether the majority meets the level, with the present owners and as durably as any write."""
        state = self.ballots.turn.state
        has_disk_trouble = self._is_unsynced or state.disk_is_slow or state.disk_failed
        return self.level <= _MAJORITY and self._digest == self.ballots.cluster.digest and not has_disk_trouble

    def _replicate(self, answer: Answer) -> None:
        self._needs_repair = False
        route = self.ballots.cluster.routes.route(self.partition)
        payload = self.content.payload
        self.ballots.writer.replicate_batch(route, self.partition, payload, self.level, self.remaining_ms(), answer)

    def _hint(self, owner: NodeId) -> None:
        self.ballots.writer.outbox.missed.hint(self._as_write(), owner, self._began_s)

    def _as_write(self) -> Write:
        return Write(self.quorum, self.partition, self.content.payload, _NO_ANSWER)


def _send_all(turn: Turn, answers: list[Answer], outcome: Message) -> bool:
    for connection, reply in answers:
        turn.effects.send(connection, (ERROR, reply[RID_AT], *outcome[2:]) if outcome[0] == ERROR else reply)
    return True


class _Poll(Pending):
    """One round of some ballots: a ``WRITE`` that goes to each of the other owners."""

    __slots__ = ("ballots", "items", "options", "sent_s", "size_bytes", "waiting")

    asks_for_votes = True

    def __init__(self, ballots: Ballots, options: _PollOptions) -> None:
        self.ballots = ballots
        self.options = options
        self.items: list[Ballot] = []
        self.size_bytes = 0
        self.sent_s = ballots.turn.now_s
        self.waiting: dict[ConnectionId, NodeId] = {}

    def add(self, ballot: Ballot) -> None:
        self.items.append(ballot)
        self.size_bytes += ballot.content.size_bytes + WRITE_BYTES

    def start(self) -> None:
        options = self.options
        links = self.ballots.cluster.links
        unreachable_count = 0
        for peer in options.voters:
            link = links.link(peer)
            connection = (options.is_bulk and link.bulk_connection) or link.connection
            if connection:
                self.waiting[connection] = peer
            else:
                unreachable_count += 1
        if self.waiting:
            self._send()
        for _ in range(unreachable_count):
            self._refuse_all()

    def _send(self) -> None:
        options = self.options
        turn = self.ballots.turn
        in_flight = self.ballots.in_flight
        slow_ms = min(in_flight.settings.replica_timeout_ms, timeout_class_ms(max(1, options.timeout_ms // 3)))
        payload: list[bytes] = []
        proposals = []
        for ballot in self.items:
            promise_at = ballot.sent_at if options.asks_promises else 0
            proposals.append((ballot.began_at, promise_at, ballot.content.bases))
            if not options.asks_promises:
                payload += ballot.content.payload
        message = build(
            peers.Write,
            request_id=in_flight.add(self, options.timeout_ms, slow_ms),
            clock=turn.clock.last,
            digest=options.digest,
            remaining_ms=options.timeout_ms,
            hint_for=None,
            payload=payload,
            is_batch=options.is_batch,
            must_win=CHECK_VOTE,
            proposals=proposals,
        )
        if turn.effects.shared or self.size_bytes > SMALL_BYTES:  # it must not overtake earlier shared messages
            turn.effects.shared.append((tuple(self.waiting), message))
        else:
            for connection in self.waiting:
                turn.effects.send(connection, message)

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        if connection not in self.waiting:  # it confirms a sync
            return not self.waiting
        is_plain = len(message) <= ACK_CONFLICTS_AT and not any(message[ACK_EXCEPTIONS_AT:])
        answers = _Answers({}, {}, is_unsynced=False) if is_plain else _parse_answers(message)
        peer = self.waiting.pop(connection)
        links = self.ballots.cluster.links
        links.succeeded(links.link(peer), (self.ballots.turn.now_s - self.sent_s) * 1000)
        for position, ballot in self._current():
            code = answers.codes.get(WHOLE_GROUP, answers.codes.get(position))
            if code == TAKEN_UNCOUNTED:
                ballot.unanswered(peer)
            elif code is not None:
                ballot.refused(code)
            elif position in answers.objections:
                ballot.objected(peer, answers.objections[position])
            else:
                ballot.accepted(peer, is_unsynced=answers.is_unsynced)
        return not self.waiting

    def refused(self, connection: ConnectionId) -> bool:
        if self.waiting.pop(connection, None) is not None:
            self._refuse_all()
        return False

    def lost(self, connection: ConnectionId) -> bool:
        peer = self.waiting.pop(connection, None)
        if peer is not None:
            for _, ballot in self._current():
                ballot.unanswered(peer)
        return not self.waiting

    def slow(self) -> None:
        links = self.ballots.cluster.links
        for connection, peer in self.waiting.items():
            link = links.link(peer)
            if link.connection == connection:
                links.timed_out(link)
            for _, ballot in self._current():
                ballot.slow(peer)

    def overdue(self) -> None:
        for connection in list(self.waiting):
            self.lost(connection)

    def _refuse_all(self) -> None:
        for _, ballot in self._current():
            ballot.refused(NotReady.code)

    def _current(self) -> list[tuple[int, Ballot]]:
        """Return the ballots by position, without those that have had enough promises."""
        asks_promises = self.options.asks_promises
        return [(position, each) for position, each in enumerate(self.items) if each.asks_promises == asks_promises]


class _Answers(NamedTuple):
    """One owner's acknowledgement, by the position of each ballot."""

    codes: dict[int, int]
    objections: dict[int, list[Objection]]
    is_unsynced: bool


def _parse_answers(message: Message) -> _Answers:
    """Raises ``ProtocolError``, or what unpacking a malformed field raises."""
    acknowledgement = unpack(WriteAck, message)
    exceptions = list(acknowledgement.exceptions or ())
    is_unsynced = exceptions[:1] == [UNSYNCED]
    codes = dict(exceptions[1:] if is_unsynced else exceptions)
    objections: dict[int, Any] = dict(acknowledgement.conflicts)
    for listed in objections.values():
        for key, record in listed:
            if type(key) is not bytes or not (record in (None, ABSENT_RECORD) or packed.is_well_formed(record)):
                raise ProtocolError("WRITE_ACK: a malformed objection")
    return _Answers(codes, objections, is_unsynced)
