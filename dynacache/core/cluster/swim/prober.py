"""Probes one member per period (SWIM sections 3.1 and 4, Lifeguard section 3.1).

A probe starts with a direct ping. After the timeout it asks k other members to ping the target, and also pings over
TCP, so that a network that drops only UDP kills no member. Without an answer by the end of the period, it suspects the
incarnation that it probed. Local health stretches the period and the timeout, and a pause of this process extends the
current probe once, because its answer may be unread.

A ping or ACK to a member that is not ALIVE carries the accusation, so that it can refute at once. An ACK also refutes
the ping's stale suspicions. At the rate-limited *last call* (see `suspicion`), the suspect and a few others are pinged
with the accusation. Every `reconnect_interval_s`, one member that is down is pinged in the same way.
"""

from __future__ import annotations

import random

import attrs
import msgpack

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.awareness import LocalHealth
from dynacache.core.cluster.swim.budget import Budget
from dynacache.core.cluster.swim.effects import NoteKind
from dynacache.core.cluster.swim.evidence import Evidence
from dynacache.core.cluster.swim.messages import ACK, NACK, PING, PING_REQUEST, SEQUENCE_LIMIT, PingRequest
from dynacache.core.cluster.swim.outbox import DatagramOutbox
from dynacache.core.cluster.swim.probes import Probe, ProbeOrder, RoundTrips
from dynacache.core.cluster.swim.relays import Relay, RelayTable
from dynacache.core.cluster.swim.roster import Roster
from dynacache.core.cluster.swim.state import Address, Liveness, Member


@attrs.define
class Prober:
    """Sends, answers and relays probes."""

    _config: MembershipConfig
    _random: random.Random
    _roster: Roster
    _outbox: DatagramOutbox
    _health: LocalHealth
    _evidence: Evidence
    order: ProbeOrder
    round_trips: RoundTrips
    relays: RelayTable
    _probe: Probe | None = None
    _next_probe_at_s: float = 0.0
    _sequence: int = 0
    _calls: Budget = attrs.field(init=False)
    _next_reminder_at_s: float = 0.0
    _reminded: int = 0

    def __attrs_post_init__(self) -> None:
        self._calls = Budget(self._config.last_calls_limit, self._config.gossip_interval_s)

    def start(self, now_s: float) -> None:
        """Start at a random time within the next period, so that nodes started together do not probe in step."""
        self._next_probe_at_s = now_s + self._random.random() * self._config.probe_period_s
        self._sequence = self._random.randrange(SEQUENCE_LIMIT)
        self._next_reminder_at_s = self._next_probe_at_s + self._config.reconnect_interval_s

    def tick(self) -> None:
        """Do what is due."""
        now_s = self._outbox.now_s
        if now_s >= self._next_reminder_at_s:
            self._next_reminder_at_s = now_s + self._config.reconnect_interval_s
            self._remind()
        for relay in self.relays.due(now_s):
            self._outbox.send(relay.requester, [msgpack.packb([NACK, relay.requester_sequence])])
        probe = self._probe
        if probe is None:
            if now_s >= self._next_probe_at_s:
                self._begin()
        elif not probe.is_indirect:
            if now_s >= probe.indirect_at_s:
                self._probe_indirectly(probe)
        elif now_s >= probe.ends_at_s:
            self._fail(probe)

    def next_deadline_s(self) -> float:
        """Return when `tick` is due."""
        own_s = self._next_probe_at_s if self._probe is None else self._probe.next_deadline_s
        return min(own_s, self.relays.next_deadline_s(), self._next_reminder_at_s)

    def last_call(self, node_ids: list[str]) -> None:
        """Ping each of these suspects, and a few other members, before declaring it dead."""
        for node_id in node_ids:
            suspect = self._roster.get(node_id)
            accusation = self._evidence.accusation_against(node_id)
            if suspect is None or accusation is None:
                continue
            if not self._calls.spend(self._outbox.now_s):
                self._outbox.counters.last_calls_omitted += 1
                continue
            self._outbox.counters.last_calls += 1
            self._ping(node_id, suspect.address, self._next_sequence())
            witnesses = self._draw_live(self._config.indirect_probes, node_id)
            for witness in witnesses:
                ping = msgpack.packb([PING, self._next_sequence(), witness.node_id])
                self._outbox.send(witness.address, [ping, accusation])

    def excuse_pause(self) -> None:
        """Extend the current probe once, because this process was paused."""
        probe = self._probe
        if probe is None or probe.was_extended:
            return
        probe.was_extended = True
        grace_s = self._outbox.now_s + self._config.probe_timeout_s
        probe.indirect_at_s = max(probe.indirect_at_s, grace_s)
        probe.ends_at_s = max(probe.ends_at_s, grace_s + self._config.probe_timeout_s)

    def on_ping(self, sequence: int, target_id: str, sender_id: str, origin: Address) -> None:
        """Answer a ping, if it is for us."""
        if target_id != self._roster.own.node_id:
            return
        messages = [msgpack.packb([ACK, sequence])]
        accusation = self._evidence.accusation_against(sender_id)
        if accusation is not None:
            messages.append(accusation)
        if self._evidence.outdated:
            messages += self._evidence.corrections(self._outbox.room_bytes - sum(map(len, messages)))
        self._outbox.send(origin, messages)

    def on_ping_request(self, request: PingRequest, origin: Address) -> None:
        """Ping a member on another's behalf."""
        if self.relays.is_full:
            self._outbox.counters.relays_refused += 1
            self._outbox.send(origin, [msgpack.packb([NACK, request.sequence])])
            return
        self._outbox.counters.relayed += 1
        sequence = self._next_sequence()
        self.relays.add(sequence, Relay(origin, request.sequence, request.target_id), self._outbox.now_s)
        self._ping(request.target_id, (request.host, request.port), sequence)

    def on_ack(self, sequence: int, sender_id: str) -> None:
        """Handle the ACK of our own probe or a relayed one."""
        relay = self.relays.answered(sequence, sender_id)
        if relay is not None:
            self._outbox.send(relay.requester, [msgpack.packb([ACK, relay.requester_sequence])])
            return
        probe = self._probe
        if probe is None or probe.sequence != sequence:
            return
        if sender_id == probe.target.node_id:
            if not probe.is_indirect:
                self.round_trips.add(self._outbox.now_s - probe.started_at_s)
            self._succeed(probe)
        elif sender_id in probe.relays:
            self._succeed(probe)

    def on_stream_ack(self, sequence: int, sender_id: str) -> None:
        """Handle an ACK that came only over TCP."""
        probe = self._probe
        if probe is not None and probe.sequence == sequence and probe.target.node_id == sender_id:
            self._outbox.counters.probes_answered_by_stream_only += 1
            self._outbox.note(NoteKind.STREAM_ONLY, sender_id, "answers over TCP but not over UDP")
            self._succeed(probe)

    def on_nack(self, sequence: int, sender_id: str) -> None:
        """Record that a relay is alive, although the target did not answer it."""
        probe = self._probe
        if probe is not None and probe.sequence == sequence and sender_id in probe.relays:
            probe.relays[sender_id] = True

    def _begin(self) -> None:
        target_id = self.order.next(self._is_live)
        now_s = self._outbox.now_s
        period_s = self._config.probe_period_s * self._health.multiplier
        if target_id is None:
            self._next_probe_at_s = now_s + period_s
            return
        target = self._roster.get(target_id)
        assert target is not None
        timeout_s = self.round_trips.timeout_s * self._health.multiplier
        self._probe = Probe(target, self._next_sequence(), now_s, now_s + timeout_s, now_s + period_s)
        self._outbox.counters.probes += 1
        self._ping(target_id, target.address, self._probe.sequence)

    def _probe_indirectly(self, probe: Probe) -> None:
        probe.is_indirect = True
        target = probe.target
        request = msgpack.packb([PING_REQUEST, probe.sequence, target.node_id, target.host, target.port])
        for helper in self._draw_live(self._config.indirect_probes, target.node_id):
            probe.relays[helper.node_id] = False
            self._outbox.counters.indirect_probes += 1
            self._outbox.send(helper.address, [request])
        self._outbox.stream(target.node_id, target.address, [PING, probe.sequence, target.node_id])

    def _succeed(self, probe: Probe) -> None:
        self._health.adjust(-1)
        self._finish(probe)

    def _fail(self, probe: Probe) -> None:
        counters = self._outbox.counters
        counters.probes_failed += 1
        counters.nacks_missed += probe.missing_nacks
        self._health.adjust(1 + probe.missing_nacks)
        self._finish(probe)
        self._outbox.note(NoteKind.PROBE_FAILED, probe.target.node_id)
        self._evidence.accuse(probe.target)

    def _finish(self, probe: Probe) -> None:
        period_s = self._config.probe_period_s * self._health.multiplier
        self._next_probe_at_s = max(self._outbox.now_s, probe.started_at_s + period_s)
        self._probe = None

    def _ping(self, target_id: str, address: Address, sequence: int) -> None:
        messages = [msgpack.packb([PING, sequence, target_id])]
        known = self._roster.get(target_id)
        if known is not None and known.state is not Liveness.ALIVE:
            accusation = self._evidence.accusation_against(target_id)
            assert accusation is not None
            messages.append(accusation)
        self._outbox.send(address, messages)

    def _remind(self) -> None:
        down = self._roster.down()
        if not down:
            return
        self._reminded += 1
        member = down[self._reminded % len(down)]
        self._outbox.counters.reminders += 1
        self._ping(member.node_id, member.address, self._next_sequence())

    def _draw_live(self, count: int, except_id: str) -> list[Member]:
        return self._roster.draw_live(
            self._random, count, self._outbox.now_s, lambda member: member.node_id != except_id
        )

    def _is_live(self, node_id: str) -> bool:
        member: Member | None = self._roster.get(node_id)
        return member is not None and member.is_live

    def _next_sequence(self) -> int:
        self._sequence = (self._sequence + 1) % SEQUENCE_LIMIT
        return self._sequence
