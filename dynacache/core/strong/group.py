"""The acceptors as one node sees them: the current configuration, who can be reached, and rounds of requests.

Nodes tell each other their generation and configuration whenever a link comes up or the configuration changes. A
request therefore carries only the epoch, and an acceptor refuses any other than its own. None of this is sent until
some node needs a strong namespace or a lock.
"""

from collections.abc import Callable, Collection
from hashlib import blake2b
from typing import Any, Final

import attrs

from dynacache.common.placement.table import MemberTable
from dynacache.common.wire.peers import Paxos, PaxosReply, PaxosStatus
from dynacache.common.wire.positions import CLOCK_AT
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.turn import Turn
from dynacache.core.strong.acceptor import ACCEPT, BALLOT, BALLOT_BYTES, PREPARE, Acceptor
from dynacache.core.strong.configuration import Configuration, Member
from dynacache.types import NodeId

Answers = list[Any] | None
"""The answers of a quorum, or None if there was none."""

ROUND_TIMEOUT_MS: Final = 1_000
_ITSELF: Final = 0


@attrs.define(eq=False)
class _Round(Pending):
    """One request to the acceptors. ``finished`` is called exactly once."""

    group: "Group"
    configuration: Configuration
    lost_members: Collection[Member]
    needs_everyone: bool
    finished: Callable[[Answers], None]
    waiting: dict[ConnectionId, Member] = attrs.field(factory=dict)
    answers: dict[Member, Any] = attrs.field(factory=dict)
    usage: float = 0.0
    request_id: int = 0
    is_over: bool = False

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        member = self.waiting.pop(connection, None)
        reply = unpack(PaxosReply, message)
        if member is not None and reply.answers is not None:
            self.answers[member] = reply.answers
            self.usage = max(self.usage, reply.usage)
            if link := self.group.cluster.links.by_connection.get(connection):
                link.health.answered()
        return self.step()

    def lost(self, connection: ConnectionId) -> bool:
        return self.waiting.pop(connection, None) is not None and self.step()

    def overdue(self) -> None:
        links = self.group.cluster.links
        for connection in self.waiting:
            if link := links.by_connection.get(connection):
                links.timed_out(link)
        self.waiting.clear()
        self.step()

    def step(self) -> bool:
        if not self.is_over:
            is_enough = self._is_enough(self.answers)
            if is_enough or not self._is_enough([*self.answers, *self.waiting.values()]):
                self.is_over = True
                if is_enough:
                    self.group.usage, self.group.quorum = self.usage, self.answers.keys()
                self.group.in_flight.pending.pop(self.request_id, None)
                self.finished(list(self.answers.values()) if is_enough else None)
        return self.is_over

    def _is_enough(self, members: Collection[Member]) -> bool:
        if self.needs_everyone:
            return len(members) == len(self.configuration.everyone)
        return self.configuration.is_quorum(members, self.lost_members)


@attrs.define(eq=False)
class Group:
    """One node's view of the acceptors, and both ends of the messages between them."""

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    table: Callable[[], MemberTable]
    acceptor: Acceptor
    incarnation: int
    limit_bytes: int
    lifetime_ms: int
    """How long a register remembers operations, and a deleted one is kept."""
    changed: list[Callable[[], None]] = attrs.field(factory=list, init=False)
    """Called when there is news of the configuration or of a peer."""
    is_awake: bool = attrs.field(default=False, init=False)
    usage: float = attrs.field(default=0.0, init=False)
    """The largest fraction of its memory limit that an acceptor of the last quorum was using."""
    quorum: Collection[Member] = attrs.field(default=(), init=False)
    """The acceptors whose answers completed the last round."""
    proposer: bytes = attrs.field(init=False)
    """Identifies this process in ballots."""
    _peers: dict[NodeId, tuple[int, int]] = attrs.field(factory=dict, init=False)
    """The incarnation and generation of each node."""
    _reported: dict[NodeId, tuple[ConnectionId, int]] = attrs.field(factory=dict, init=False)
    lost: frozenset[Member] = attrs.field(default=frozenset(), init=False)
    """The members whose node has come back without their registers."""
    _counter: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        node_id = self.cluster.node_id
        self.proposer = blake2b(f"{self.incarnation} {node_id}".encode(), digest_size=8).digest()
        self._peers[node_id] = self.incarnation, self.acceptor.generation

    @property
    def configuration(self) -> Configuration | None:
        """The latest configuration that this node knows."""
        return self.acceptor.configuration

    # Status

    def wake(self) -> None:
        """Start taking part."""
        if not self.is_awake:
            self.is_awake = True
            self.acceptor.save()
            self._note_change()

    def adopt(self, configuration: Configuration) -> None:
        """Move to a configuration that has been decided, unless a later one is known."""
        if configuration.epoch > (self.configuration.epoch if self.configuration else 0):
            self.acceptor.adopt(configuration)
            members = [each.node_id for each in configuration.members]
            previous = [each.node_id for each in configuration.previous]
            self.turn.note("strong.configuration", epoch=configuration.epoch, members=members, previous=previous)
            self._note_change()

    def announce(self) -> None:
        """Send this node's status on every link that has not had it."""
        if not self.is_awake:
            return
        configuration = self.configuration
        for node_id, link in self.cluster.links.by_node.items():
            reported = link.connection, configuration.epoch if configuration else 0
            if link.connection and self._reported.get(node_id) != reported:
                self._reported[node_id] = reported
                wire = configuration.to_wire() if configuration else None
                status = build(
                    PaxosStatus, incarnation=self.incarnation, generation=self.acceptor.generation, configuration=wire
                )
                self.turn.effects.send(link.connection, status)

    def take_status(self, node_id: NodeId, message: Message) -> None:
        """Handle a peer's ``PAXOS_STATUS``."""
        status = unpack(PaxosStatus, message)
        self._peers[node_id] = max(self._peers.get(node_id, (0, 0)), (int(status.incarnation), int(status.generation)))
        self.wake()
        if status.configuration is not None:
            self.adopt(Configuration.from_wire(status.configuration))
        self._note_change()

    def _note_change(self) -> None:
        everyone = self.configuration.everyone if self.configuration else ()
        known = [(each, *self._peers[each.node_id]) for each in everyone if each.node_id in self._peers]
        self.lost = frozenset(each for each, process, now in known if now != each.generation < process)
        self.announce()
        for listener in self.changed:
            listener()

    # Reachability

    def reachable(self) -> dict[NodeId, int]:
        """Return the generation of every node that can be asked now, including this one."""
        entries = self.table().entries
        own = self.cluster.node_id
        usable = self.cluster.links.usable
        return {
            name: generation
            for name, (incarnation, generation) in sorted(self._peers.items())
            if name == own or (usable(name) and name in entries and incarnation >= entries[name].generation)
        }

    def connections(self, configuration: Configuration) -> dict[ConnectionId, Member]:
        """Return the members that can be asked now, by connection."""
        found = {}
        for member in configuration.everyone:
            if member in self.lost:
                continue
            if member.node_id == self.cluster.node_id:
                found[_ITSELF] = member
            elif (link := self.cluster.links.by_node.get(member.node_id)) is not None and link.usable():
                found[link.connection] = member
        return found

    def may_create(self, nodes: Collection[NodeId]) -> bool:
        """Return whether these nodes may agree on the first configuration.

        Any two such sets share a node that would remember an earlier one: they are the whole ring, or a majority of it
        that has not restarted since joining.
        """
        table = self.table()
        voting = table.voters
        present = [table.entries[name] for name in voting if name in nodes]
        unbroken = [each for each in present if self._peers.get(each.node_id, (0, each.generation))[1] == each.place]
        return bool(present) and (len(present) == len(voting) or 2 * len(unbroken) > len(voting))

    def why_unavailable(self) -> str:
        """Return why no operation can succeed now, or an empty string."""
        configuration = self.configuration
        cluster = self.cluster
        if configuration is None:
            up = [name for name in self.table().entries if name == cluster.node_id or cluster.links.usable(name)]
            return "" if self.may_create(up) else "the first use of a strong namespace or lock needs every member"
        asked = self.connections(configuration).values()
        if configuration.is_quorum(asked, self.lost):
            return ""
        missing = ", ".join(sorted({each.node_id for each in configuration.everyone if each not in asked}))
        if configuration.is_quorum(set(configuration.everyone) - self.lost, self.lost):
            return f"no majority of the acceptors is reachable (missing: {missing})"
        return f"a majority of the acceptors lost their data ({missing}); see `dynacache strong reset --help`"

    def has_lost_majority(self) -> bool:
        """Return whether so many acceptors are lost that retrying soon will not help."""
        cluster = self.cluster
        if self.configuration is None:
            return False
        peers = [each for each in self.configuration.everyone if each.node_id != cluster.node_id]
        unreachable = {each for each in peers if cluster.links.stays_lost(each.node_id, self.turn.now_s)}
        remaining = set(self.configuration.everyone) - unreachable
        return not self.configuration.is_quorum(remaining, frozenset())

    # Rounds

    def next_ballot(self, epoch: int) -> bytes:
        """Return a ballot above every one that this node has used or been refused for."""
        self._counter = max(self._counter + 1, self.turn.clock.last)
        return BALLOT.pack(epoch, self._counter, self.proposer, 0)

    def is_refused(self, answers: tuple[Any, ...]) -> bool:
        """Return whether any acceptor refused the ballot for one register, and learn from it."""
        promises = [BALLOT.unpack(answer[0])[1] for answer in answers if type(answer) is list]
        self._counter = max([self._counter, *promises])
        return bool(promises)

    def ask(
        self,
        configuration: Configuration,
        phase: int,
        items: Any,
        finished: Callable[[Answers], None],
        needs_everyone: bool = False,
    ) -> int:
        """Send a request to the acceptors, and return its id. ``finished`` may be called before this returns."""
        request = _Round(self, configuration, self.lost, needs_everyone, finished, self.connections(configuration))
        request.request_id = request_id = self.in_flight.add(request, ROUND_TIMEOUT_MS)
        if request.step():
            return request_id
        turn = self.turn
        own = None
        for connection, member in request.waiting.items():
            message = build(
                Paxos,
                request_id=request_id,
                clock=turn.clock.last,
                epoch=configuration.epoch,
                generation=member.generation,
                digest=self.cluster.digest,
                phase=phase,
                items=items,
            )
            if connection == _ITSELF:
                own = message
            else:
                turn.effects.send(connection, message)
        if own is not None:
            self._answer(own, lambda reply: request.replied(_ITSELF, reply))
        return request_id

    def agree(
        self,
        configuration: Configuration,
        names: list[bytes],
        choose: Callable[[bytes], bytes | None],
        finished: Callable[[bytes, dict[bytes, bytes]], None],
        needs_everyone: bool,
    ) -> None:
        """Try once to replace the states of registers with what ``choose`` returns; None leaves one alone.

        ``finished`` gets the ballot and the states that were accepted, by name.
        """
        ballot = self.next_ballot(configuration.epoch)

        def granted(asked: list[bytes], answers: Answers) -> dict[bytes, tuple[Any, ...]]:
            by_name = zip(asked, zip(*answers or (), strict=True), strict=False)
            return {name: each for name, each in by_name if not self.is_refused(each)}

        def prepared(answers: Answers) -> None:
            chosen = {name: choose(max(each)[BALLOT_BYTES:]) for name, each in granted(names, answers).items()}
            states = {name: state for name, state in chosen.items() if state is not None}

            def accepted(answers: Answers) -> None:
                finished(ballot, {name: states[name] for name in granted(list(states), answers)})

            items = [(name, ballot, state) for name, state in states.items()]
            self.ask(configuration, ACCEPT, items, accepted, needs_everyone)

        self.ask(configuration, PREPARE, [(name, ballot) for name in names], prepared, needs_everyone)

    def serve(self, connection: ConnectionId, message: Message) -> None:
        """Handle a peer's ``PAXOS``."""
        self.turn.clock.observe(message[CLOCK_AT], self.turn.wall_ms)
        self._answer(message, lambda reply: self.turn.effects.send(connection, reply))

    def _answer(self, message: Message, send: Callable[[Message], Any]) -> None:
        """Before the first configuration, the member tables must agree too, because they define the quorum."""
        request = unpack(Paxos, message)
        acceptor = self.acceptor
        answers = None
        has_same_quorum = request.epoch or request.digest == self.cluster.digest
        if acceptor.serves(request.epoch, request.generation) and has_same_quorum:
            answers = acceptor.answer(request.phase, request.items)
        usage = acceptor.used_bytes / self.limit_bytes
        clock = self.turn.clock.last
        reply = build(PaxosReply, request_id=request.request_id, clock=clock, answers=answers, usage=usage)
        acceptor.durable.when_synced(lambda: send(reply))
