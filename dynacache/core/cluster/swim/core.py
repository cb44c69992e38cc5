"""Gossip membership: SWIM (Das et al., 2002) with Lifeguard (Dadgar et al., 2017), as a deterministic state machine.

In each period, a node pings one member. If no reply comes, it asks a few others to ping that member, and then suspects
it. A suspect that does not refute the suspicion in time is declared dead. Each such *claim* about a member spreads by
gossip. Pairs of nodes also exchange their whole member tables (*push-pull*), which repairs what gossip has missed.

`Swim` connects the parts. `handle_datagram`, `handle_stream` and `tick` return *effects*, such as messages to send,
and no input raises. The driver passes all waiting input before it calls `tick`, and reads `next_deadline()` after every
call.

datagram -> codec -> evidence (claims first, so that replies carry what they changed)
                      -> prober (pings and replies) -> outbox -> effects
    stream   -> messages -> evidence, push-pull or prober -> outbox -> effects
    time     -> evidence (deaths), prober, gossip, push-pull -> outbox -> effects

A call long after the deadline means that this process was paused and may have unread messages. It then declares no
death for one probe period, and lengthens its own timeouts. Liveness never changes who owns data.

Read ``suspicion.py`` next for the timeouts, ``prober.py`` for the pings, and ``rumors.py`` for the gossip queue.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs
import msgpack

from dynacache.common.parsing import format_address
from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.awareness import LocalHealth
from dynacache.core.cluster.swim.datagram import DatagramCodec, Rejection
from dynacache.core.cluster.swim.effects import Effect, NoteKind
from dynacache.core.cluster.swim.evidence import Evidence
from dynacache.core.cluster.swim.messages import (
    ACK,
    CLUSTER_ID_LIMIT_BYTES,
    LAG_NOTICE,
    Ack,
    Exchange,
    LagNotice,
    Nack,
    Ping,
    PingRequest,
    encode_claim,
    read_stream,
)
from dynacache.core.cluster.swim.outbox import DatagramOutbox
from dynacache.core.cluster.swim.prober import Prober
from dynacache.core.cluster.swim.probes import ProbeOrder, RoundTrips
from dynacache.core.cluster.swim.push_pull import TableExchange
from dynacache.core.cluster.swim.relays import RelayTable
from dynacache.core.cluster.swim.roster import Roster
from dynacache.core.cluster.swim.rumors import RumorQueue
from dynacache.core.cluster.swim.state import Address, Claim, Liveness, Member
from dynacache.core.cluster.swim.statistics import Counters, MembershipStatistics
from dynacache.core.cluster.swim.suspicion import SuspicionTable

_GOSSIP_ALONE_FACTOR: Final = 5
"""Gossip rounds are this much rarer while there are no targets."""


@attrs.define(init=False, eq=False)
class Swim:
    """One node's failure detector. `now_s` is monotonic seconds, and `wall_ms` Unix milliseconds.

    `self_member` is this node's record, with a generation above that of every earlier process. Raises ValueError if it
    is not ALIVE, for a cluster id above 64 bytes, and for a bad keyring.
    """

    last_sender: str | None
    """The node that sent the last datagram, unless that was rejected."""
    _config: MembershipConfig
    _random: random.Random
    _codec: DatagramCodec
    _roster: Roster
    _health: LocalHealth
    _outbox: DatagramOutbox
    _evidence: Evidence
    _prober: Prober
    _exchange: TableExchange
    _next_gossip_at_s: float
    _has_started: bool
    _deadline_s: float | None
    """The cached result of `next_deadline`."""

    def __init__(
        self,
        config: MembershipConfig,
        self_member: Member,
        random_source: random.Random,
        keyring: Sequence[bytes],
        cluster_id: bytes,
    ) -> None:
        if self_member.state is not Liveness.ALIVE:
            raise ValueError(f"a node starts ALIVE, got {self_member.state.name} for {self_member.node_id!r}")
        if len(cluster_id) > CLUSTER_ID_LIMIT_BYTES:
            raise ValueError(f"cluster id has {len(cluster_id)} bytes, at most {CLUSTER_ID_LIMIT_BYTES} are allowed")
        own_id = self_member.node_id
        self.last_sender = None
        self._config = config
        self._random = random_source
        self._codec = DatagramCodec(config, own_id, cluster_id)
        self._codec.set_keyring(keyring)
        self._roster = Roster(config, self_member)
        self._health = LocalHealth(config)
        self._outbox = DatagramOutbox(
            config, self._codec, self._roster, RumorQueue(own_id, config.rumours_limit), Counters()
        )
        order = ProbeOrder(random_source)
        self._evidence = Evidence(config, self._roster, self._outbox, self._health, order.add, SuspicionTable(config))
        self._prober = Prober(
            config,
            random_source,
            self._roster,
            self._outbox,
            self._health,
            self._evidence,
            order,
            RoundTrips(config),
            RelayTable(config),
        )
        self._exchange = TableExchange(config, cluster_id, random_source, self._roster, self._outbox, self._evidence)
        self._next_gossip_at_s = 0.0
        self._has_started = False
        self._deadline_s = None
        self._outbox.spread(self_member, own_id)

    @property
    def own(self) -> Member:
        """This node's own record."""
        return self._roster.own

    @property
    def is_announced(self) -> bool:
        """Whether this node's latest record is fully gossiped, or has no audience.

        After `stop` or `leave` it may exit.
        """
        return self._roster.own.node_id not in self._outbox.rumors or not self._roster.contacts_count

    def members(self) -> list[Member]:
        """Return all known members, including this node, sorted by id."""
        return sorted(self._roster, key=_node_id)

    def member(self, node_id: str) -> Member | None:
        """Return a node's record, if known."""
        return self._roster.get(node_id)

    def is_alive(self, node_id: str) -> bool:
        """Return whether a member is ALIVE or SUSPECT."""
        member = self._roster.get(node_id)
        return member is not None and member.is_live

    def set_ring_members(self, node_ids: Iterable[str]) -> None:
        """Set the ring members, which are never forgotten and are contacted indefinitely."""
        self._roster.set_ring(node_ids)

    def set_keyring(self, keyring: Sequence[bytes], *, encrypt: bool = False) -> None:
        """Sign or encrypt with the first key, and accept any. Raises ValueError for a bad keyring."""
        self._codec.set_keyring(keyring, encrypt=encrypt)

    def note_loop_lag(self, lag_s: float) -> None:
        """Account for a measured event loop lag."""
        self._health.note_loop_lag(lag_s)

    def join(self, now_s: float, wall_ms: int, seeds: Iterable[Address | Member]) -> list[Effect]:
        """Contact these seeds until another live member is known."""
        self._begin(now_s, wall_ms)
        self._exchange.join(seed.address if isinstance(seed, Member) else seed for seed in seeds)
        return self._end()

    def handle_datagram(self, now_s: float, wall_ms: int, payload: bytes, address: Address) -> list[Effect]:
        """Handle one datagram, which may be malformed."""
        self._begin(now_s, wall_ms)
        counters = self._outbox.counters
        counters.datagrams_received += 1
        counters.bytes_received += len(payload)
        packet = self._codec.decode(payload, wall_ms)
        self.last_sender = None if isinstance(packet, Rejection) else packet.sender_id
        if isinstance(packet, Rejection):
            counters.rejections[packet] += 1
            kind = NoteKind.VERSION_REJECTED if packet is Rejection.VERSION else NoteKind.PACKET_REJECTED
            self._outbox.note(kind, format_address(*address), packet.value)
            return self._end()
        counters.messages_skipped += packet.skipped
        self._evidence.take_all(packet.messages, address)
        if packet.sender_id != self._roster.own.node_id:
            for message in packet.messages:
                if type(message) is LagNotice:
                    if message.target_id == self._roster.own.node_id:
                        self._outbox.lag_reported(packet.sender_id)
                elif type(message) is not Claim:
                    _ON_MESSAGE[type(message)](self._prober, message, packet.sender_id, address)
        return self._end()

    def send_lag_notice(self, now_s: float, wall_ms: int, node_id: str) -> list[Effect]:
        """Tell a member that it has missed a write."""
        self._begin(now_s, wall_ms)
        if (member := self._roster.get(node_id)) is not None:
            self._outbox.tell(member.address, msgpack.packb([LAG_NOTICE, node_id]))
        return self._end()

    def handle_stream(self, now_s: float, wall_ms: int, sender: str, payload: object) -> list[Effect]:
        """Handle one TCP message from `sender`, which may be malformed."""
        self._begin(now_s, wall_ms)
        self._outbox.counters.streams_received += 1
        message = read_stream(payload, self._config.members_limit)
        if isinstance(message, Exchange):
            self._exchange.on_exchange(message, sender)
        elif isinstance(message, Ping):
            if message.target_id == self._roster.own.node_id:
                known = self._roster.get(sender)
                self._outbox.stream(sender, None if known is None else known.address, [ACK, message.sequence])
        elif isinstance(message, Ack):
            self._prober.on_stream_ack(message.sequence, sender)
        else:
            self._outbox.counters.streams_rejected += 1
            self._outbox.note(NoteKind.STREAM_REJECTED, sender, "no membership message")
        return self._end()

    def tick(self, now_s: float, wall_ms: int) -> list[Effect]:
        """Do everything that is due."""
        self._begin(now_s, wall_ms)
        called = self._evidence.expire_suspicions()
        if called:
            self._prober.last_call(called)
        for node_id in self._roster.forget_due(now_s):
            self._outbox.note(NoteKind.MEMBER_FORGOTTEN, node_id)
        if self._roster.own.is_live:
            self._prober.tick()
            self._exchange.tick()
        self._gossip()
        return self._end()

    def next_deadline(self) -> float:
        """Return when `tick` is due: -infinity before the first call, and infinity after losing a name conflict."""
        if not self._has_started:
            return -math.inf
        deadline_s = self._deadline_s
        if deadline_s is None:
            self._deadline_s = deadline_s = self._computed_deadline_s()
        return deadline_s

    def stop(self, now_s: float, wall_ms: int) -> list[Effect]:
        """Announce that this node is down but stays in the ring. Keep ticking until `is_announced`."""
        return self._announce_end(now_s, wall_ms, stopped=True)

    def leave(self, now_s: float, wall_ms: int) -> list[Effect]:
        """Announce that this node, having left the ring, is gone. Keep ticking until `is_announced`."""
        return self._announce_end(now_s, wall_ms, stopped=False)

    def statistics(self) -> MembershipStatistics:
        """Return a snapshot of the counters and gauges. Takes O(members)."""
        counters = self._outbox.counters
        states = [member.state for member in self._roster]
        return MembershipStatistics(
            counters=attrs.evolve(counters, rejections=dict(counters.rejections)),
            alive=states.count(Liveness.ALIVE),
            suspect=states.count(Liveness.SUSPECT),
            dead=states.count(Liveness.DEAD),
            left=states.count(Liveness.LEFT),
            local_health=self._health.score,
            rumors=len(self._outbox.rumors),
            rumors_dropped=self._outbox.rumors.dropped,
            suspicions_running=len(self._evidence.suspicions),
            accusations_pending=self._evidence.pending_count,
            probe_timeout_s=self._prober.round_trips.timeout_s,
        )

    def _begin(self, now_s: float, wall_ms: int) -> None:
        self._outbox.begin(now_s, wall_ms)
        if not self._has_started:
            self._has_started = True
            self._prober.start(now_s)
            self._exchange.start(now_s)
            self._next_gossip_at_s = now_s
            return
        late_s = now_s - self.next_deadline()
        self._deadline_s = None
        if late_s > self._config.lag_alarm_s:
            self._outbox.counters.pauses += 1
            self._outbox.note(NoteKind.PAUSED, self._roster.own.node_id, f"{late_s:.3f} s late")
            self._health.note_loop_lag(late_s)
            self._evidence.hold_verdicts_until_s = now_s + self._config.probe_period_s
            self._prober.excuse_pause()

    def _computed_deadline_s(self) -> float:
        outbox = self._outbox
        roster = self._roster
        if outbox.is_silenced:
            return math.inf
        deadline_s = min(
            self._evidence.next_deadline_s(),
            roster.next_forget_s(),
            self._next_gossip_at_s if outbox.rumors.is_waiting else math.inf,
        )
        if roster.own.is_live:
            return min(deadline_s, self._prober.next_deadline_s(), self._exchange.next_deadline_s())
        return deadline_s

    def _end(self) -> list[Effect]:
        # Gossip queued in this call is due now. An earlier deadline would look like a pause.
        self._next_gossip_at_s = max(self._next_gossip_at_s, self._outbox.now_s)
        return self._outbox.drain()

    def _gossip(self) -> None:
        now_s = self._outbox.now_s
        if now_s < self._next_gossip_at_s or not self._outbox.rumors.is_waiting:
            return
        targets = self._roster.draw(self._random, self._config.gossip_fanout, now_s)
        interval_s = self._config.gossip_interval_s
        self._next_gossip_at_s = now_s + (interval_s if targets else _GOSSIP_ALONE_FACTOR * interval_s)
        for target in targets:
            self._outbox.gossip(target.address)

    def _announce_end(self, now_s: float, wall_ms: int, *, stopped: bool) -> list[Effect]:
        self._begin(now_s, wall_ms)
        own = self._evidence.raise_own(state=Liveness.LEFT, stopped=stopped)
        # Also sent directly, because the rumor is sent a bounded number of times and may miss a member.
        announcement = encode_claim(own, own.node_id)
        for target in self._roster.draw(self._random, self._config.announce_limit, now_s):
            self._outbox.tell(target.address, announcement)
        return self._end()


def _node_id(member: Member) -> str:
    return member.node_id


def _on_ping(prober: Prober, message: Ping, sender_id: str, origin: Address) -> None:
    prober.on_ping(message.sequence, message.target_id, sender_id, origin)


def _on_ping_request(prober: Prober, message: PingRequest, sender_id: str, origin: Address) -> None:
    prober.on_ping_request(message, origin)


def _on_ack(prober: Prober, message: Ack, sender_id: str, origin: Address) -> None:
    prober.on_ack(message.sequence, sender_id)


def _on_nack(prober: Prober, message: Nack, sender_id: str, origin: Address) -> None:
    prober.on_nack(message.sequence, sender_id)


_ON_MESSAGE: Final[dict[type, Callable[..., None]]] = {
    Ping: _on_ping,
    PingRequest: _on_ping_request,
    Ack: _on_ack,
    Nack: _on_nack,
}
