"""The direct write: serves plain sets, also forwarded ones, their replication and its acknowledgements between turns.

A plain delete counts as a set here (``deletes``). A replica's work is in ``replica``.

It works on messages and a time, like a turn, and has no I/O. Its callers are the compiled loop and the simulator:

1. `take_sets` and `take_from_peer` serve what they can. A turn must serve the rest.
2. `take_sends` returns the messages to send. The caller gives back any that it cannot send by itself (`leave`).
3. `end_call` must follow before a turn or another task runs.

Once something is left for a turn, ``needs_turn`` is set. Nothing more is taken then, and that turn continues with
``effects``. The caller must not use this while inputs or earlier messages of the same connection wait for a turn.

Sets that reach a turn become flights there (`take_in_turn`): those that admission control has kept waiting, and all of
them in a build without that loop. Consecutive inputs of a turn share a flight. It is sent before the turn serves
anything else, so that replicas get all writes in order.

Plain additions (``node.direct.updates``) take the same road. Between turns, `take_updates` stores those of an
input or relays them to their first owners, and leaves the rest. In a turn, the dispatcher offers them one by one. A
write of an absent key asks the other owners first (``node.direct.first_writes``). Only a turn runs transactions.
"""

import math
from collections.abc import Callable, Sized
from typing import Any, Final

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.wire.deadlines import AGE_SLACK_MS
from dynacache.common.wire.messages import DELETE, FORWARD, READ_REPLY, SET, STAMP, TIME, WRITE_MANY
from dynacache.common.wire.peer_shapes import are_messages, has_shape
from dynacache.common.wire.peers import Forward
from dynacache.common.wire.positions import CLOCK_AT, DIGEST_AT, REQUEST_ID_AT, STAMP_SENT_AT, STAMP_WANTS_TIME_AT
from dynacache.common.wire.rows import position
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.request.forward import forward_reply, in_frames
from dynacache.core.coordinator.request.key_order import ITSELF, LOOPBACK
from dynacache.core.coordinator.request.lateness import AGE_SLACK_S
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.write.group import GROUP_LIMIT_BYTES
from dynacache.core.events import ConnectionId, Effects, Message
from dynacache.core.node.direct.additions import Additions
from dynacache.core.node.direct.first_writes import FirstWrites
from dynacache.core.node.direct.flights import Flights, is_plain_acknowledgement
from dynacache.core.node.direct.promotion import PendingFlight
from dynacache.core.node.direct.reads import DirectReads
from dynacache.core.node.direct.relayed_requests import RelayedRequests
from dynacache.core.node.direct.replica import DirectReplica, is_for_replica
from dynacache.core.node.direct.set_groups import COST_UNIT_BYTES, SetGroups
from dynacache.core.node.direct.updates import Relay, Updates, is_update
from dynacache.core.runtime.ports import WriteLog
from dynacache.types import Instant, NodeId

GRACE_S: Final = 0.02
"""Writes go on although a timer has been due for this long, as a turn serves its messages before its timers.

Under load a timer is nearly always due. This is too short to hide a pause.
"""

_FORWARD_LENGTH: Final = position(Forward, "requests") + 1
_KINDS: Final = frozenset({SET, DELETE, WRITE_MANY, STAMP})
_ANY_COST: Final = 1 << 31
_GROUP_COST_LIMIT: Final = GROUP_LIMIT_BYTES // COST_UNIT_BYTES
"""A set group travels in one message, so a larger one needs the write groups of a turn."""


class DirectWrites:
    """An entry point of a node beside ``Node.handle``."""

    flights: Flights
    additions: Additions
    first_writes: FirstWrites
    updates: Updates
    effects: Effects
    needs_turn: bool
    log: WriteLog | None
    """With a data directory, ``PersistentNode`` must set it."""
    is_gathering: bool
    """The current turn must call `send_gathered` before it does anything but `take_in_turn`."""

    def __init__(
        self,
        relayed: RelayedRequests,
        reads: DirectReads,
        dispatcher: Dispatcher,
        replica: DirectReplica,
        slot_queues: Sized,
    ) -> None:
        fast_path = dispatcher.fast_path
        context = dispatcher.updater.context
        self._lateness = dispatcher.lateness
        self._relayed = relayed
        self._relay = relayed.take_update
        self._policies = dispatcher.router.policies
        self._reads = reads
        self._turn = reads.turn
        self._clock = reads.turn.clock
        self._key_order = reads.key_order
        self._cluster = fast_path.cluster
        self._writer = fast_path.writer
        self._local = context.local
        self._in_flight = context.in_flight
        self._jobs = context.jobs
        self._replica = replica
        self._slot_queues = slot_queues
        self._set_groups = SetGroups(fast_path)
        self.flights = Flights(fast_path.writer, reads.key_order)
        self.additions = Additions(dispatcher.updater, dispatcher.lateness, self.flights, self._may_add)
        self.first_writes = FirstWrites(dispatcher, self.additions, slot_queues)
        self.updates = Updates(dispatcher, self.additions, self.first_writes, self.send_all)
        self.effects = Effects()
        self.needs_turn = False
        self.log = None
        self.is_gathering = False
        self._lanes = reads.key_order.lanes
        self._endings = reads.turn.endings
        self._work_for_turns = (self._local.long_clocks, context.ballots.unsent, self.first_writes.declined)
        self._make_reserve = self._local.store.evictor.make_reserve
        self._max_skew_ms = self._clock.max_skew_ms
        self._max_age_ms = self._in_flight.settings.max_message_age_ms
        self._turn_number = -1
        self._is_steady = self._is_in_call = self._is_current = self._has_written = False
        self._began_s = self._until_s = -math.inf
        self._last_id_before = 0

    def take_sets(
        self,
        connection: ConnectionId,
        messages: list[Any],
        covers: Callable[[bytes], bool] | None,
        room: int,
        now_s: float,
        wall_ms: int,
    ) -> int:
        """Serve all of a client's unchecked messages, or none. Return their cost, which is at most ``room``, or 0."""
        if self.additions.unsent:  # replicas must get the writes of a key in order
            self._send_stored()
        cost = self._add_sets(connection, messages, covers, room, now_s) if self._begin(now_s, wall_ms) else 0
        if cost:
            self._has_written = True
        return cost

    def take_updates(
        self,
        connection: ConnectionId,
        messages: list[Any],
        covers: Callable[[bytes], bool] | None,
        now_s: float,
        wall_ms: int,
    ) -> list[Any]:
        """Serve the direct updates of a client's unchecked messages, and return the others, which need a turn.

        Only a turn keeps the order of a hash slot.
        """
        policy = self._policies.get(connection)
        if (policy is not None and policy.orders_slots) or not self._begin(now_s, wall_ms):
            return messages
        if not _is_plain_stamp(messages[0]):
            relay = None if policy is None else self._relay
            return self._add_updates(connection, messages, 0, None, covers, relay)
        stamp = messages[0]
        origin = Origin(Sender.CLIENT, stamp[STAMP_SENT_AT] / 1000, now_s)
        left = self._add_updates(connection, messages[1:], 0, origin, covers, None)
        return [stamp, *left] if left else left

    def _add_updates(
        self,
        connection: ConnectionId,
        messages: list[Any],
        hops: int,
        origin: Origin | None,
        covers: Callable[[bytes], bool] | None,
        relay: Relay | None,
    ) -> list[Any]:
        may_be_late = origin is not None and self._turn.now_s - origin.sent_s > AGE_SLACK_S
        if may_be_late or not self._is_steady or connection in self._key_order.sets:
            return messages
        self._has_written = True
        return self.updates.take(connection, messages, hops, origin, covers, relay)

    def unanswered_cost(self) -> int:
        """Return the cost of the requests that were taken between turns, and whose clients still wait."""
        return self.flights.unanswered_cost + self._relayed.unanswered_count() + self.first_writes.waiting_count

    def _may_add(self) -> bool:
        return self._is_steady if self._is_in_call else self._may_write_in_turn() and self._has_steady_state()

    def send_all(self) -> None:
        """Send the sets and additions that this turn has stored, and its inquiries."""
        self.send_gathered()
        if self.additions.unsent:
            self._last_id_before = self._in_flight.last_id
            self.additions.send()
            self._register_flights()
        if self.first_writes.unsent:
            self.first_writes.send()

    def _may_write_in_turn(self) -> bool:
        now_s = self._turn.now_s
        return self._reads.is_serving() and now_s < self._takes_writes_until_s(now_s)

    def take_in_turn(self, connection: ConnectionId, messages: list[Any]) -> bool:
        """Serve all of a client's admitted messages as part of the current turn and return True, or none."""
        if messages[0][0] not in _KINDS or messages[-1][0] not in _KINDS:
            return False
        if not self.is_gathering and not self._begin_gathering():
            return False
        return self._add_sets(connection, messages, None, _ANY_COST, self._turn.now_s) > 0

    def _begin_gathering(self) -> bool:
        may_overtake = self._writer.groups or self._turn.effects.shared  # a flight's messages are sent before those
        if may_overtake or not self._may_write_in_turn():
            return False
        self._cluster.routes.refresh()
        self._renew()
        self._turn_number = -1  # the rest of this turn may change more
        self._last_id_before = self._in_flight.last_id
        self.is_gathering = True
        return True

    def send_gathered(self) -> None:
        """Send the sets that `take_in_turn` has stored, if there are any."""
        if self.is_gathering:
            self.is_gathering = False
            self.flights.depart()
            self._register_flights()

    def take_forwarded_in_turn(self, connection: ConnectionId, requests: list[Any], hops: int) -> bool:
        """As `take_in_turn`, for the requests of a peer's ``FORWARD`` that is too young to be late."""
        if not _are_plain(requests, hops) or self._reads.is_pacing(connection):
            return False
        is_served = self.take_in_turn(-connection, requests)
        self.send_gathered()
        return is_served

    def _add_sets(
        self,
        connection: ConnectionId,
        messages: list[Any],
        covers: Callable[[bytes], bool] | None,
        room: int,
        now_s: float,
    ) -> int:
        groups = self._set_groups.groups_of(connection, messages, covers, now_s) if self._is_steady else None
        if groups is None:
            return 0
        cost = 0
        for group in groups:
            if group.cost > _GROUP_COST_LIMIT:
                return 0
            cost += group.cost
        if not 0 < cost <= room:
            return 0
        if self._set_groups.wants_time:
            self._turn.effects.send(connection, (TIME, 0, int(now_s * 1000)))
        for group in groups:
            self.flights.add(group, now_s)
        return cost

    def take_from_peer(
        self, connection: ConnectionId, peer: NodeId, messages: list[Any], now_s: float, wall_ms: int
    ) -> int:
        """Serve the leading ones of a peer's unchecked messages, and return how many those were.

        It may remove the requests that it has served from the next message.
        """
        count = 0
        for message in messages:
            if is_plain_acknowledgement(message):
                is_served = self._take_acknowledgement(connection, peer, message, now_s, wall_ms)
            elif message[0] == FORWARD:
                is_served = self._take_forward(connection, message, now_s, wall_ms)
            elif message[0] == READ_REPLY:
                is_served = has_shape(message) and self._take_answer(connection, peer, message, now_s, wall_ms)
            else:
                is_served = is_for_replica(message) and self._take_as_replica(connection, peer, message, now_s, wall_ms)
            if not is_served:
                break
            count += 1
        return count

    def _take_acknowledgement(
        self, connection: ConnectionId, peer: NodeId, message: Any, now_s: float, wall_ms: int
    ) -> bool:
        """A flight needs no exact time, so it is enough that the node has been current in this call."""
        _, request_id, clock, _ = message
        flight = self.flights.by_id.get(request_id)
        if flight is None:
            return self._take_answer(connection, peer, message, now_s, wall_ms)
        if self.needs_turn or not (self._is_current or self._begin(now_s, wall_ms)):
            return False
        if not self._observe(clock, wall_ms):
            return False
        self.flights.acknowledge(flight, connection, now_s)
        return True

    def _take_answer(self, connection: ConnectionId, peer: NodeId, message: Any, now_s: float, wall_ms: int) -> bool:
        """Continue the first writes that wait for a reply, unless it is unusual."""
        inquiry = self.first_writes.by_id.get(message[REQUEST_ID_AT])
        if inquiry is None or not self._admits(peer, message[CLOCK_AT], now_s, wall_ms):
            return False
        self._has_written = True
        return self.first_writes.take_usual_reply(inquiry, connection, message)

    def _take_as_replica(
        self, connection: ConnectionId, peer: NodeId, message: Any, now_s: float, wall_ms: int
    ) -> bool:
        if not self._admits(peer, message[CLOCK_AT], now_s, wall_ms) or message[DIGEST_AT] != self._digest:
            return False
        self._has_written = True
        return self._replica.take(connection, message)

    def _take_forward(self, connection: ConnectionId, message: Any, now_s: float, wall_ms: int) -> bool:
        """Serve a young ``FORWARD`` of plain sets, or the updates in one. Its sender has admitted and paced them."""
        if len(message) != _FORWARD_LENGTH:
            return False
        _, clock, digest, hops, requests = message
        has_numbers = type(clock) is type(digest) is type(hops) is int
        has_updates = _begins_with_update(requests)
        if not has_numbers or not (has_updates or _are_plain(requests, hops)) or self._reads.is_pacing(connection):
            return False
        if not self._begin(now_s, wall_ms) or digest != self._digest or not self._observe(clock, wall_ms):
            return False
        if has_updates:
            origin = self._lateness.origin_of_forward(clock)
            requests[:] = self._add_updates(-connection, requests, hops, origin, None, None)
            return not requests
        age_ms = (self._clock.last >> COUNTER_BITS) - (clock >> COUNTER_BITS)
        return age_ms <= AGE_SLACK_MS and self.take_sets(-connection, requests, None, _ANY_COST, now_s, wall_ms) > 0

    def _admits(self, peer: NodeId, clock: int, now_s: float, wall_ms: int) -> bool:
        """Return whether the node is steady and trusts a peer's records. If so, merge the clock of its message."""
        if not self._begin(now_s, wall_ms) or not self._is_steady:
            return False
        return self._replica.trusts(peer) and self._observe(clock, wall_ms)

    def _observe(self, clock: int, wall_ms: int) -> bool:
        """Merge a peer's clock. Return False if it may be too old or too far ahead, which a turn decides."""
        last = self._clock.last
        if clock <= last:
            return last - clock >> COUNTER_BITS <= self._max_age_ms
        if clock >> COUNTER_BITS > wall_ms + self._max_skew_ms:
            return False
        self._clock.last = clock
        if clock >> COUNTER_BITS > last >> COUNTER_BITS:  # what has expired there must count as expired here
            self._reads.until_s = -math.inf
        return True

    def _begin(self, now_s: float, wall_ms: int) -> bool:
        """Set the node's time. Return False if it is not current, or its disk could make a turn wait."""
        if self.needs_turn:
            return False
        if not self._is_in_call:
            self._begin_call(now_s)
        if now_s >= self._until_s:
            return False
        is_checked = wall_ms == self._turn.wall_ms and now_s < self._reads.until_s
        if not is_checked and not self._reads.advance(Instant(now_s, wall_ms), GRACE_S):
            return False
        if not self._is_current and self._turn_number != self._key_order.turn:
            self._renew()
        self._is_current = True
        return True

    def _begin_call(self, now_s: float) -> None:
        self._is_in_call = True
        self._began_s = now_s
        self._last_id_before = self._in_flight.last_id
        self._turn.effects = self.effects
        self._turn.reply_bytes = 0
        self._sends = self.effects.sends
        self._other_work = (self.effects.others, self.effects.shared, *self._work_for_turns)
        self._until_s = self._takes_writes_until_s(now_s)

    def _takes_writes_until_s(self, now_s: float) -> float:
        if self._jobs.waiting:  # such as a handover; only a turn finds out that their wait has ended
            return -math.inf
        return math.inf if self.log is None else self.log.takes_writes_until_s(now_s)

    def _renew(self) -> None:
        """Read again what a turn may have changed."""
        self._turn_number = self._key_order.turn
        self._is_steady = self._has_steady_state()
        self._digest = self._cluster.digest
        self._replica.renew()
        self._set_groups.renew()

    def _has_steady_state(self) -> bool:
        has_room = 2 * len(self._in_flight.pending) < self._in_flight.settings.pending_limit
        return has_room and not self._local.store.stale

    def end_round(self) -> None:
        """Send the writes that have been gathered, and do what the end of a turn does after writes."""
        if self._has_written:
            self._has_written = False
            self._send_stored()
            self._make_reserve()

    def _send_stored(self) -> None:
        if self.additions.unsent:
            self.additions.send()
        self.flights.depart()
        if self.first_writes.unsent:
            self.first_writes.send()

    def take_sends(self) -> dict[ConnectionId, list[Message]] | None:
        """Return the messages to send now, if there are any. Near caches and key events get their news with them."""
        if not self._is_in_call or self.needs_turn:
            return None
        if self._endings:
            self._turn.run_endings()
        self.needs_turn = self._has_other_work()
        if self.needs_turn or not self._sends:
            return None
        sends: dict[ConnectionId, list[Message]] = {}
        for connection, messages in self._sends.items():
            queue = sends.setdefault(abs(connection), [])
            if connection > 0:
                queue += messages
            else:  # replies to forwarded sets
                queue += [forward_reply(self._clock.last, part) for part in in_frames(messages)]
        self._sends.clear()
        return sends

    def _has_other_work(self) -> bool:
        if self._endings or any(self._other_work):
            return True
        return bool(self._lanes) and self._release_lanes()

    def _release_lanes(self) -> bool:
        """Release the lanes of the requests that are answered, and return whether a turn must go on from there."""
        sends = self._sends
        if not self._lanes.keys().isdisjoint(sends):
            if self._slot_queues or ITSELF in sends or LOOPBACK in sends:
                return True
            self._key_order.release(sends)
        return self._key_order.has_unblocked()

    def leave(self, connection: ConnectionId, messages: list[Message]) -> None:
        """Let the next turn send some messages of `take_sends`."""
        self.effects.sends[connection] = messages
        self.needs_turn = True

    def end_call(self) -> float:
        """Make flights and changes known to turns and to the log. Return the node's next deadline, if it may be new."""
        if not self._is_in_call:
            return math.inf
        self.end_round()
        self._is_in_call = self._is_current = False
        self._register_flights()
        if self.log is not None:
            self.log.note_writes(self._began_s)
        if self.effects.sends or self._has_other_work():
            self.needs_turn = True
        due_s = self._reads.next_deadline()
        self._reads.until_s = min(self._reads.until_s, due_s)
        return due_s

    def _register_flights(self) -> None:
        """Let turns find the flights that have departed since ``_last_id_before``, and are still under way."""
        slow_ms = self._in_flight.settings.replica_timeout_ms
        for request_id in range(self._last_id_before + 1, self._in_flight.last_id + 1):
            flight = self.flights.by_id.get(request_id)
            if flight is not None:
                pending = PendingFlight(flight, self.flights, self._writer.outbox)
                self._in_flight.adopt(request_id, pending, flight.timeout_ms, slow_ms)

    def take_effects(self) -> Effects:
        """Return what has been left for the turn that begins."""
        effects = self.effects
        self.effects = Effects()
        self.needs_turn = False
        return effects


def _are_plain(requests: Any, hops: int) -> bool:
    """Return whether forwarded requests are sets or deletes. A relayed delete must read first (``read_policy``)."""
    if type(requests) is not list or not requests or not are_messages(requests):
        return False
    return {request[0] for request in requests} <= ({SET} if hops > 1 else {SET, DELETE})


def _begins_with_update(requests: Any) -> bool:
    return type(requests) is list and len(requests) > 0 and are_messages(requests) and is_update(requests[0])


def _is_plain_stamp(message: Any) -> bool:
    """Return whether an unchecked message is a ``STAMP`` that has a time and needs no reply."""
    has_time = message[0] == STAMP and len(message) > STAMP_SENT_AT and type(message[STAMP_SENT_AT]) is int
    return has_time and not any(message[STAMP_WANTS_TIME_AT:])
