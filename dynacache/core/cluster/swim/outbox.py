"""Collects the effects of one call into `Swim`, and piggybacks rumors on outgoing packets."""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.datagram import MESSAGES_LIMIT, DatagramCodec
from dynacache.core.cluster.swim.effects import (
    Effect,
    LagReported,
    MemberChanged,
    NameConflict,
    Note,
    NoteKind,
    SendDatagram,
    SendStream,
)
from dynacache.core.cluster.swim.messages import encode_claim
from dynacache.core.cluster.swim.roster import Roster
from dynacache.core.cluster.swim.rumors import RumorQueue, sends_limit
from dynacache.core.cluster.swim.state import Address, Liveness, Member
from dynacache.core.cluster.swim.statistics import Counters


@attrs.define
class DatagramOutbox:
    """The current call's effects and clock readings. Every packet fits `packet_limit_bytes`."""

    _config: MembershipConfig
    _codec: DatagramCodec
    _roster: Roster
    rumors: RumorQueue
    counters: Counters
    now_s: float = 0.0
    wall_ms: int = 0
    is_silenced: bool = False
    _effects: list[Effect] = attrs.field(factory=list)
    _sends_of: tuple[int, int] = (-1, 0)
    """A cached pair: the live member count, and how often a rumor is sent for it."""

    @property
    def room_bytes(self) -> int:
        """How many bytes of encoded messages fit into one packet."""
        return self._codec.room_bytes

    def begin(self, now_s: float, wall_ms: int) -> None:
        """Start a call at these clock readings."""
        self.now_s = now_s
        self.wall_ms = wall_ms

    def drain(self) -> list[Effect]:
        """Remove and return the collected effects."""
        effects = self._effects
        self._effects = []
        return effects

    def send(self, address: Address, messages: Sequence[bytes]) -> None:
        """Send these encoded messages, and as many rumors as fit."""
        if self.is_silenced:
            return
        room_bytes = self._codec.room_bytes - sum(map(len, messages))
        rumors = self.rumors.take(room_bytes, self._sends_limit(), MESSAGES_LIMIT - len(messages))
        self.counters.rumor_bytes_sent += sum(map(len, rumors))
        self._send_packet(address, [*messages, *rumors])

    def tell(self, address: Address, message: bytes) -> None:
        """Send one encoded message without rumors."""
        self._send_packet(address, [message])

    def gossip(self, address: Address) -> bool:
        """Send a packet of rumors, and return whether there were any."""
        rumors = self.rumors.take(self._codec.room_bytes, self._sends_limit(), MESSAGES_LIMIT)
        if rumors:
            counters = self.counters
            before = counters.bytes_sent
            self._send_packet(address, rumors)
            counters.gossip_sent += 1
            counters.rumor_bytes_sent += counters.bytes_sent - before
        return bool(rumors)

    def stream(self, node_id: str | None, address: Address | None, payload: list[object]) -> None:
        """Send one message over TCP."""
        if self.is_silenced:
            return
        self.counters.streams_sent += 1
        self._effects.append(SendStream(node_id, address, payload))

    def spread(self, member: Member, source: str, *, once: bool = False) -> None:
        """Queue a claim for gossip. With `once`, it is sent only one time."""
        sent = self._sends_limit() - 1 if once else 0
        self.rumors.add(member.node_id, encode_claim(member, source), sent=sent)

    def member_changed(self, member: Member, previous_state: Liveness | None) -> None:
        self._effects.append(MemberChanged(member, previous_state))

    def lag_reported(self, sender_id: str) -> None:
        self._effects.append(LagReported(sender_id))

    def note(self, kind: NoteKind, subject: str, detail: str = "") -> None:
        self._effects.append(Note(kind, subject, detail))

    def lose_name(self, winner: Member) -> None:
        """Stop sending, and have the process shut down."""
        if not self.is_silenced:
            self.is_silenced = True
            self._effects.append(NameConflict(winner))

    def _sends_limit(self) -> int:
        members = self._roster.live_count
        if self._sends_of[0] != members:
            config = self._config
            self._sends_of = members, sends_limit(members, config.rumour_sends_minimum, config.rumour_sends_factor)
        return self._sends_of[1]

    def _send_packet(self, address: Address, messages: list[bytes]) -> None:
        if self.is_silenced:
            return
        payload = self._codec.encode(messages, self.wall_ms)
        self.counters.datagrams_sent += 1
        self.counters.bytes_sent += len(payload)
        self._effects.append(SendDatagram(address, payload))
