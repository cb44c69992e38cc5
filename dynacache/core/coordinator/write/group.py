"""A turn's writes, replicated in one ``WRITE`` message to each peer, whatever their partitions.

One acknowledgement covers a message and lists the exceptions by position. A lone write waits for whichever peers are
fastest. Of several writes, only the peers that a quorum needs acknowledge at once. The others may wait for later
traffic, and are hurried if one of the former is slow or refuses.

An awaited owner that refuses or is slow is marked as lagging, and the write goes on without it. If the owners change,
the unanswered writes restart, so a quorum is always counted under one member table.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeVar

import attrs

from dynacache.common.wire import peers
from dynacache.common.wire.messages import ANSWERS_LIMIT_BYTES, GROUP_LIMIT_KEYS, WRITE
from dynacache.common.wire.peers import (
    ALREADY_DELETED,
    BELOW_WATERMARK,
    CHECK_ADDITIONS,
    CHECK_TTL,
    SEND_THE_REQUEST,
    TAKEN_UNCOUNTED,
    TAKEN_UNSYNCED,
    UNSYNCED,
    WHOLE_GROUP,
    exceptions_of,
)
from dynacache.common.wire.positions import ACK_CONFLICTS_AT, ACK_EXCEPTIONS_AT
from dynacache.common.wire.requests import RESULT_AT
from dynacache.common.wire.rows import with_field
from dynacache.core.coordinator.write.missed import MissedWrites
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.coordinator.write.write import UNCOUNTED, Write
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import NeedsWhole, ProtocolError
from dynacache.types import Level, NodeId

T = TypeVar("T")

BULK_BYTES: Final = 256 * 1024
"""A record larger than this travels on the peer's bulk connection, so that it delays no acknowledgement."""
SMALL_BYTES: Final = 48 * 1024
"""A larger group is acknowledged at once, because it is kept until then, and is encoded once for equal messages."""
ACK_DELAY_SHARE: Final = 5
"""An acknowledgement may wait for this part of the replica timeout, or of the write's own if that is shorter."""
RESEND_LIMIT: Final = 3
"""How often a write is restarted, or sent to one peer again."""
GROUP_LIMIT_BYTES: Final = 2 * 1024 * 1024
"""A larger group is sent at once, before the end of the turn."""
WRITE_BYTES: Final = GROUP_LIMIT_BYTES // GROUP_LIMIT_KEYS
"""What a write counts besides its records, which also bounds the keys of a group."""
_NO_CONNECTION: Final = 0


class GroupOptions(NamedTuple):
    """What the writes of a group have in common."""

    timeout_ms: int
    began_s: float
    restarts: int
    must_win: int
    """Replicas report the versions that would hide these writes (``conflicts``), or make their ``addition_checks``."""
    is_bulk: bool
    is_batch: bool
    """It is one atomic batch, which each replica applies entirely or not at all."""
    hint_for: NodeId
    """The owner for which fallback nodes keep the writes; empty if they go to the owners."""


class _Outcome(NamedTuple):
    """What an acknowledgement with exceptions says about the writes, by position."""

    codes: dict[int, int]
    conflicts: dict[int, bytes]
    is_unsynced: bool
    """The writes that were taken count only when a plain acknowledgement follows."""


@attrs.define(eq=False)
class Outbox:
    """The groups that this turn fills, and what they use."""

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    missed: MissedWrites
    restart: Callable[["WriteGroup", Write], None]
    """Restarts a write under the current owners, and takes its answer over."""
    rewrite: Callable[["WriteGroup", Write, bytes], None]
    """Repeats a write to supersede a conflicting version, if that is still needed, and takes its answer over."""
    correct: Callable[["WriteGroup", Write, bytes, bytes], None] = attrs.field(init=False)
    """Makes a write's answer wait until it is corrected, given a key and a replica's report on it."""
    groups: dict[tuple[object, ...], "WriteGroup"] = attrs.field(factory=dict)
    """The unsent groups, by their ``GroupOptions``."""

    def send_to_fallback(self, write: Write, options: GroupOptions, node_id: NodeId, owner: NodeId) -> None:
        """Ask a node to keep a write for an owner."""
        options = options._replace(hint_for=owner)
        group = self.groups.get(options) or WriteGroup(self, options)
        write.expect_fallback(node_id)
        group.writes_by_peer.setdefault(node_id, []).append(write)
        group.prompt.add(node_id)
        self.groups[options] = group
        group.size_bytes += sum(map(len, write.payload)) + WRITE_BYTES
        if group.size_bytes > GROUP_LIMIT_BYTES or options.is_batch:
            self.groups.pop(options).start()


@attrs.define(eq=False, init=False)
class WriteGroup(Pending):
    """Writes that share a request id, and one message to each peer."""

    outbox: Outbox
    options: GroupOptions
    gathered: defaultdict[Quorum, list[Write]]
    """The writes that go to all their owners."""
    writes_by_peer: dict[NodeId, list[Write]]
    """The writes for each peer, until it has answered."""
    prompt: set[NodeId]
    """The peers that must answer at once."""
    waiting: dict[ConnectionId, NodeId]
    """The peers that have not answered, by the connection that was used."""
    whole_payload: list[bytes] | None
    """Whole collections to send in place of the deltas of the only write."""
    size_bytes: int
    request_id: int
    timer_id: int
    resends: int
    is_awaiting_all: bool
    has_lost_peer: bool
    has_operation_ids: bool
    digest: int
    """The digest of the member table under which the messages were sent."""

    def __init__(self, outbox: Outbox, options: GroupOptions) -> None:
        self.outbox = outbox
        self.options = options
        self.gathered = defaultdict(list)
        self.writes_by_peer = {}
        self.prompt = set()
        self.waiting = {}
        self.whole_payload = None
        self.size_bytes = 0
        self.request_id = 0
        self.timer_id = 0
        self.resends = 0
        self.is_awaiting_all = self.has_lost_peer = self.has_operation_ids = False
        self.digest = 0

    def remaining_ms(self) -> int:
        """Return the remaining timeout, at least 1."""
        elapsed_ms = int((self.outbox.turn.now_s - self.options.began_s) * 1000)
        return max(1, self.options.timeout_ms - elapsed_ms)

    def start(self) -> None:
        """Send each peer its writes."""
        outbox = self.outbox
        options = self.options
        prompt = self.prompt
        in_flight = outbox.in_flight
        slow_ms = in_flight.settings.replica_timeout_ms
        timeout_ms = options.timeout_ms
        if options.began_s != outbox.turn.now_s:
            timeout_ms = self.remaining_ms()
        self._assign_to_peers()
        self.digest = outbox.cluster.digest
        self.request_id = in_flight.add(self, timeout_ms, slow_ms)
        if self.size_bytes > SMALL_BYTES or outbox.turn.state.disk_failed or outbox.turn.state.disk_is_slow:
            prompt.update(self.writes_by_peer)

        links = outbox.cluster.links.by_node
        latency_ms = 0.0  # of the slowest prompt peer
        for node_id in self.writes_by_peer:
            link = links[node_id]
            if options.is_bulk and link.bulk_connection:
                self.waiting[link.bulk_connection] = node_id
            else:
                self.waiting[link.connection] = node_id
            if link.latency_ms > latency_ms and node_id in prompt:
                latency_ms = link.latency_ms
        if _NO_CONNECTION in self.waiting:
            self._drop_unreachable()
        self._send(self.waiting, timeout_ms)

        if len(prompt) < len(self.writes_by_peer):
            if prompt:
                hedge_ms = max(in_flight.settings.hedge_floor_ms, int(latency_ms * 4))
                self._start_timer(min(hedge_ms, slow_ms // 2, timeout_ms // 3))
        elif timeout_ms < 3 * slow_ms and self._may_await_owners():
            self._start_timer(timeout_ms // 3)

    def _may_await_owners(self) -> bool:
        """Return False if a plain quorum answers every write, as it usually does at the first owner itself."""
        for quorum in self.gathered:
            if quorum.awaited_bits:
                return True
        return not self.gathered

    def _assign_to_peers(self) -> None:
        """List the gathered writes under each of their owners, and choose the peers that must answer at once."""
        by_peer = self.writes_by_peer
        for quorum, writes in self.gathered.items():
            for node_id in quorum.others:
                if node_id in by_peer:
                    by_peer[node_id] = by_peer[node_id] + writes  # a new list, because peers share the old one
                else:
                    by_peer[node_id] = writes
            is_lone_write = len(self.gathered) == len(writes) == 1 and len(writes[0].payload) == 2
            if is_lone_write:
                self.prompt.update(quorum.others)
            elif self.outbox.turn.now_s < quorum.ranked_until_s:
                self.prompt.update(quorum.prompt)
            else:  # measure the latency of every owner again
                self.prompt.update(quorum.others)
                quorum.rank(self.outbox.cluster, self.outbox.turn.now_s)

    def _drop_unreachable(self) -> None:
        """Give up on the peers whose connections have closed since the writes were gathered."""
        del self.waiting[_NO_CONNECTION]
        for node_id in [node_id for node_id in self.writes_by_peer if node_id not in self.waiting.values()]:
            self._give_up_on(node_id, self._take(node_id))
        if not self.waiting:
            del self.outbox.in_flight.pending[self.request_id]

    def _send(self, targets: dict[ConnectionId, NodeId], timeout_ms: int) -> None:
        """Send one ``WRITE`` to each peer. Consecutive peers with the same writes share its payload."""
        outbox = self.outbox
        options = self.options
        effects = outbox.turn.effects
        clock = outbox.turn.clock.last
        digest = outbox.cluster.digest
        head = (WRITE, self.request_id, clock, digest, timeout_ms, options.hint_for or None)
        message: Message = ()
        previous_writes: list[Write] | None = None
        for connection, node_id in targets.items():
            writes = self.writes_by_peer[node_id]
            if writes != previous_writes:
                previous_writes = writes
                payload = self.whole_payload or self._payload(writes)
                message = (*head, payload, options.is_batch, options.must_win)
            elif self.size_bytes > SMALL_BYTES:
                connections, shared = effects.shared[-1]
                effects.shared[-1] = ((*connections, connection), shared)
                continue
            peer_message = message
            if node_id not in self.prompt:
                delay_ms = min(timeout_ms, outbox.in_flight.settings.replica_timeout_ms) // ACK_DELAY_SHARE
                confirmed_at = 0
                peer_message = (*message, confirmed_at, delay_ms)
            if self.has_operation_ids:
                operation_ids = [write.operation_id for write in writes]
                peer_message = with_field(peers.Write, peer_message, "operation_ids", operation_ids)
            if effects.shared or self.size_bytes > SMALL_BYTES:  # it must not overtake earlier shared messages
                effects.shared.append(((connection,), peer_message))
            else:
                effects.send(connection, peer_message)

    def _payload(self, writes: list[Write]) -> list[bytes]:
        payload: list[bytes] = []
        for write in writes:
            payload += write.payload
        return payload

    # Acknowledgements

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count an acknowledgement."""
        node_id = self.waiting.get(connection)
        if node_id is None:
            return not self.waiting
        outbox = self.outbox
        turn = outbox.turn
        links = outbox.cluster.links
        link = links.by_node[node_id]
        is_timed = node_id in self.prompt and not self.options.hint_for and self.whole_payload is None
        if is_timed:
            links.succeeded(link, (turn.now_s - self.options.began_s) * 1000)
        elif link.health.is_late:
            link.health.answered()
        has_exceptions = len(message) > ACK_CONFLICTS_AT or (
            len(message) > ACK_EXCEPTIONS_AT and message[ACK_EXCEPTIONS_AT]
        )
        if has_exceptions:
            outcome = _parse_exceptions(message, is_batch=self.options.is_batch)
            if outcome.is_unsynced:
                self.writes_by_peer[node_id] = self._take_exceptions(node_id, self.writes_by_peer[node_id], outcome)
                return False
            del self.waiting[connection]
            self._take_exceptions(node_id, self._take(node_id), outcome)
            return not self.waiting
        del self.waiting[connection]
        owner = self.options.hint_for or node_id
        for write in self._take(node_id):
            write.acknowledge(owner)
            if write.answer is not None:
                write.conclude(turn)
        return not self.waiting

    def _take(self, node_id: NodeId) -> list[Write]:
        """Return the writes of a peer that is no longer waited for."""
        prompt = self.prompt
        prompt.discard(node_id)
        if self.timer_id and not prompt:
            self.outbox.in_flight.pending.pop(self.timer_id, None)
        return self.writes_by_peer.pop(node_id)

    def _take_exceptions(self, node_id: NodeId, writes: list[Write], outcome: _Outcome) -> list[Write]:
        """Handle writes that have conflicts, were refused or do not count. Return those that count after a sync."""
        options = self.options
        codes, conflicts, is_unsynced = outcome
        if codes or is_unsynced:
            self.hurry()
        unsynced = []
        if conflicts:
            self._take_conflicts(node_id, writes, conflicts)
        for position, write in enumerate(writes):
            code = codes.get(WHOLE_GROUP, codes.get(position))
            counts_anyway = code == TAKEN_UNCOUNTED and write.quorum.level == Level.ONE
            if code is None or counts_anyway:
                if is_unsynced:
                    self._take_unsynced(node_id, write)
                    unsynced.append(write)
                    continue
                write.acknowledge(self._owner_of(node_id))
            elif code == NeedsWhole.code and self._send_whole(node_id, write, codes):
                continue
            else:
                self._take_refusal(node_id, write, code, is_for_all=WHOLE_GROUP in codes or options.is_batch)
            write.conclude(self.outbox.turn)
        return unsynced

    def _take_conflicts(self, node_id: NodeId, writes: list[Write], conflicts: dict[int, bytes]) -> None:
        """Correct or repeat the unanswered writes on whose records a replica has reported."""
        options = self.options
        keyed = [(write, key) for write in writes for key in write.payload[::2]]
        for position, (write, key) in enumerate(keyed):
            if position not in conflicts or write.answer is None:
                continue
            if options.must_win in (CHECK_TTL, CHECK_ADDITIONS):
                self.outbox.correct(self, write, key, conflicts[position])
            elif conflicts[position] == ALREADY_DELETED:
                self._take_opposition(node_id, write)
            elif conflicts[position] == SEND_THE_REQUEST:
                self._repeat(SEND_THE_REQUEST, write)
            else:
                write.repeat = write.repeat or partial(self._repeat, conflicts[position])

    def _repeat(self, conflict: bytes, write: Write) -> None:
        options = self.options
        if options.must_win and options.restarts < RESEND_LIMIT and self.remaining_ms() > 1:
            self.outbox.rewrite(self, write, conflict)

    def _take_opposition(self, node_id: NodeId, write: Write) -> None:
        """Count an owner's vote against a delete that has found a value. The other owners may still outvote it."""
        assert write.answer is not None
        _, reply = write.answer
        if reply[RESULT_AT]:
            write.opponents += (node_id,)
            self.await_all(write)

    def await_all(self, write: Write) -> None:
        """Let a write wait for every reachable owner, until the replica timeout or for a third of its own."""
        timeout_ms = self.options.timeout_ms
        patience_ms = min(timeout_ms // 3, self.outbox.in_flight.settings.replica_timeout_ms)
        left_ms = patience_ms - (timeout_ms - self.remaining_ms())
        if left_ms > 0 and not self.has_lost_peer and self.whole_payload is None:
            write.await_all()
            if not self.is_awaiting_all:
                self.is_awaiting_all = True
                self.hurry()
                self.outbox.turn.call_at(self.outbox.turn.now_s + left_ms / 1000, self._stop_awaiting)

    def _take_unsynced(self, node_id: NodeId, write: Write) -> None:
        """Go on without a peer whose disk is slow. It has the write, and its acknowledgement counts if it comes."""
        write.note_unsynced(node_id)
        if write.stop_awaiting(node_id):
            write.conclude(self.outbox.turn)

    def _take_refusal(self, node_id: NodeId, write: Write, code: int, *, is_for_all: bool) -> None:
        """Record a reply that does not count, and use a fallback node or a hint where that helps."""
        was_awaited = write.stop_awaiting(node_id)
        if was_awaited and code == BELOW_WATERMARK:
            self.outbox.missed.mark(node_id, write)
        if is_for_all and code != TAKEN_UNCOUNTED:
            self._hand_off(write, self._owner_of(node_id))
        elif code not in UNCOUNTED:
            self.outbox.missed.hint(write, self._owner_of(node_id), self.options.began_s)
        write.refuse(node_id, code)

    def _owner_of(self, node_id: NodeId) -> NodeId:
        """Return the owner for which a peer acknowledges. That is the peer, unless it is a fallback node."""
        return self.options.hint_for or node_id

    def _send_whole(self, node_id: NodeId, write: Write, codes: dict[int, int]) -> bool:
        """Resend a write with whole collections in place of the deltas that a replica cannot apply, if possible."""
        payload = list(write.payload)
        store = self.outbox.missed.local.store
        for position, (key, _) in enumerate(write.records()):
            if not self.options.is_batch or codes.get(position) == NeedsWhole.code:
                record = store.peek(write.partition, key)
                if record is None or packed.is_partial(record):
                    return False
                payload[2 * position + 1] = packed.wire(record)
        size_bytes = sum(map(len, payload))
        if write.retries.count(node_id) >= RESEND_LIMIT or size_bytes > ANSWERS_LIMIT_BYTES:
            return False
        write.retries += (node_id,)
        group = WriteGroup(self.outbox, self.options)
        group.writes_by_peer[node_id] = [write]
        group.whole_payload = payload
        group.size_bytes = size_bytes
        group.prompt.add(node_id)
        group.start()
        return True

    def refused(self, connection: ConnectionId) -> bool:
        """Resend after the member tables were merged. If this node's table changed, restart under the new owners."""
        has_table_changed = self.digest != self.outbox.cluster.digest
        if has_table_changed and self.options.restarts < RESEND_LIMIT:
            for write in self._unacknowledged():
                if write.answer is not None:
                    self.outbox.restart(self, write)
                    write.mark_restarted()
        node_id = self.waiting.get(connection)
        if node_id is None or self.resends >= RESEND_LIMIT * (len(self.writes_by_peer) + 1):
            return False
        writes = [write for write in self.writes_by_peer[node_id] if not write.is_restarted]
        self.writes_by_peer[node_id] = writes
        would_mix_tables = has_table_changed and any(write.answer for write in writes)
        if not writes or would_mix_tables:
            return False
        self.resends += 1
        self._send({connection: node_id}, self.remaining_ms())
        return True

    def _unacknowledged(self) -> list[Write]:
        """Return the writes that some peer has not answered, once each."""
        return list(dict.fromkeys(write for writes in self.writes_by_peer.values() for write in writes))

    # Lost connections and timeouts

    def lost(self, connection: ConnectionId) -> bool:
        """Ask fallback nodes instead, or keep hints here."""
        node_id = self.waiting.pop(connection, None)
        if node_id is not None:
            self._give_up_on(node_id, self._take(node_id))
            self.hurry()
        return not self.waiting

    def _give_up_on(self, node_id: NodeId, writes: list[Write]) -> None:
        self.has_lost_peer = True
        turn = self.outbox.turn
        owner = self._owner_of(node_id)
        for write in writes:
            if not write.is_restarted:
                self.outbox.missed.mark(owner, write)
                if write.stop_awaiting(node_id):
                    write.conclude(turn)
                self._hand_off(write, owner)
                write.abandon_reply()
                write.conclude(turn)

    def _hand_off(self, write: Write, owner: NodeId) -> None:
        """Send a write for an owner to a fallback node, or else keep a hint here."""
        fallback = self.outbox.missed.fallback(write, owner)
        if fallback:
            self.outbox.send_to_fallback(write, self.options, fallback, owner)
        else:
            self.outbox.missed.hint(write, owner, self.options.began_s)

    def _start_timer(self, delay_ms: int) -> None:
        self.timer_id = self.outbox.in_flight.watch(_HedgeTimer(self), timeout_class_ms(delay_ms))

    def hurry(self) -> None:
        """Make the other peers send their acknowledgements now, by a ``WRITE`` without records."""
        turn = self.outbox.turn
        cluster = self.outbox.cluster
        for connection, node_id in self.waiting.items():
            writes = self.writes_by_peer[node_id]
            if node_id not in self.prompt and any(write.answer for write in writes):
                turn.effects.send(connection, (WRITE, 0, turn.clock.last, cluster.digest, 1, None, []))
                for write in writes:
                    write.quorum.ranked_until_s = 0.0

    def hedge(self) -> None:
        """Hurry the other peers. After a third of a short timeout, also stop waiting for particular owners."""
        in_flight = self.outbox.in_flight
        in_flight.pending.pop(self.timer_id, None)
        self.hurry()
        wait_ms = self.remaining_ms() - self.options.timeout_ms * 2 // 3
        if wait_ms <= 1:
            self._stop_awaiting()
        elif self.options.timeout_ms < 3 * in_flight.settings.replica_timeout_ms:
            self._start_timer(wait_ms)

    def _stop_awaiting(self) -> None:
        """Accept quorums without the owners that are awaited in particular, and mark those as lagging."""
        for node_id, writes in self.writes_by_peer.items():
            for write in writes:
                if write.answer is not None and write.stop_awaiting(node_id):
                    self.outbox.missed.mark(node_id, write)
                    write.conclude(self.outbox.turn)

    def slow(self) -> None:
        """Count a timeout against the slow replicas, and ask fallback nodes where the level is not reached yet."""
        outbox = self.outbox
        links = outbox.cluster.links
        self._stop_awaiting()
        for connection, node_id in self.waiting.items():
            link = links.by_connection.get(connection)
            if link is not None and link.connection == connection:
                links.timed_out(link)
            for write in self.writes_by_peer[node_id]:
                fallback = outbox.missed.fallback(write, self._owner_of(node_id))
                if fallback:
                    outbox.send_to_fallback(write, self.options, fallback, self._owner_of(node_id))

    def overdue(self) -> None:
        """Keep hints for the owners that did not acknowledge, and fail the writes that are still unanswered."""
        self.waiting.clear()
        for node_id in list(self.writes_by_peer):
            for write in self._take(node_id):
                if write.is_restarted:
                    continue
                owner = self._owner_of(node_id)
                if (owner, TAKEN_UNSYNCED) not in write.refusals:
                    self.outbox.missed.hint(write, owner, self.options.began_s)
                write.fail(self.outbox.turn)

    def distrust(self, is_suspect: Callable[[bytes, bytes], bool]) -> None:
        """Give up if a record is suspect, so that it is not sent again."""
        records = [each for write in self._unacknowledged() for each in write.records()]
        if any(is_suspect(key, record) for key, record in records):
            self.overdue()


@attrs.define(eq=False)
class _HedgeTimer(Pending):
    """A timer that runs while a group waits for a prompt acknowledgement."""

    group: WriteGroup

    def slow(self) -> None:
        self.group.hedge()


def _parse_exceptions(message: Message, *, is_batch: bool) -> _Outcome:
    """Return the error codes and the conflicts of an acknowledgement, by position.

    An atomic batch takes an exception for one record as one for all, unless sending whole collections helps.
    """
    exceptions = exceptions_of(message)
    is_unsynced = exceptions[:1] == [UNSYNCED]
    codes = _by_position(exceptions[1:] if is_unsynced else exceptions, int)
    conflicts = _by_position(message[ACK_CONFLICTS_AT], bytes) if len(message) > ACK_CONFLICTS_AT else {}
    if is_batch and codes:
        errors = [code for code in codes.values() if code != TAKEN_UNCOUNTED]
        if NeedsWhole.code in errors:
            codes[WHOLE_GROUP] = NeedsWhole.code
        elif errors:
            codes[WHOLE_GROUP] = errors[0]
        else:
            codes[WHOLE_GROUP] = TAKEN_UNCOUNTED
    return _Outcome(codes, conflicts, is_unsynced)


def _by_position(pairs: object, kind: type[T]) -> dict[int, T]:
    """Convert a list of [position, value] pairs. Raises ``ProtocolError`` for anything else."""

    def is_pair(pair: object) -> bool:
        return type(pair) is list and [type(each) for each in pair] == [int, kind]

    if type(pairs) is not list or not all(map(is_pair, pairs)):
        raise ProtocolError(f"WRITE_ACK: expected a list of positions, each with {kind.__name__}")
    return dict(pairs)
