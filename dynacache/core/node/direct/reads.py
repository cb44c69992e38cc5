"""The direct read: answers a client between two turns, with the reply that a turn would give.

Every protocol calls it right after parsing and access control. It checks that the node is current and that the read
overtakes nothing on its connection. ``coordinator.read.local`` decides about the key: the local replica must answer
alone, without a refresh, a session or a change to the record. A hash, set or list may have 128 members, and a sorted
set 64.

The caller must not use it while inputs, messages from peers or earlier requests of that connection wait for a turn.
"""

import math
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common import fast_paths
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.wire.messages import CALL, GET, GET_HITS, HIT_LIMIT_BYTES, HITS_LIMIT_KEYS
from dynacache.core.coordinator.read.local import LocalReader
from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.request.locality import is_elsewhere
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.health.clock_watch import ClockWatch
from dynacache.core.node.peers.members import Members
from dynacache.core.node.services.sampling import Sampling
from dynacache.core.repair.anti_entropy.sync_times import SyncTimes
from dynacache.core.runtime.turn import Turn
from dynacache.types import Instant

READ_KINDS: Final = frozenset({GET, GET_HITS, CALL})
ROOM_BYTES: Final = 48 * 1024
"""The most that one batch reads. Admission control lets a connection use this much without a reservation."""
MANY_ROOM_BYTES: Final = HITS_LIMIT_KEYS * HIT_LIMIT_BYTES
"""The room for a direct read of many keys while no connection holds large replies, so that any would be admitted."""
GOSSIP_AGE_S: Final = 0.005
"""No input is served unless the gossip socket has been read at most this long before the input was.

The process can stall anywhere, also between a poll and a read. Its peers then acknowledge writes without it, and say so
in a datagram (``node.health.lag``). A datagram stops direct reads, and the core takes it before any message.
"""

_REPLY_BYTES: Final = 160
"""What a reply takes besides its record."""
_CLOCK_MOVED_MS: Final = 50
"""If the wall clock has moved this far against the monotonic clock, a turn must check it."""


@attrs.define(eq=False)
class DirectReads:
    """The entry point of a node beside ``Node.handle``."""

    turn: Turn
    local: LocalReader
    key_order: KeyOrder
    sampling: Sampling
    members: Members
    clock_watch: ClockWatch
    sync_times: SyncTimes
    next_deadline: Callable[[], float]
    waits_for_disk: Callable[[float], bool] | None
    """Returns whether the replies of a turn would be held. With a data directory, `PersistentNode` must set it."""
    wake: Callable[[], None] = lambda: None
    """Asks the caller for a turn, because a read has left work for it."""
    is_pacing: Callable[[ConnectionId], bool] = lambda _: False
    """Returns whether large reads of a peer are waiting (``server.peer_reads``)."""
    until_s: float = attrs.field(default=-math.inf, init=False)
    """Until when the node is known to be current, within one millisecond of the wall clock. Each turn resets it."""
    links_epoch: int = attrs.field(default=-1, init=False)
    """The state of the links for which the last turn decided whether this node lags."""

    def read(
        self, now: Instant, connection: ConnectionId, message: Message, room_bytes: int = ROOM_BYTES
    ) -> Message | None:
        """Return the reply to a request, or None if it needs a turn."""
        turn = self.turn
        if now.wall_ms != turn.wall_ms or now.monotonic_s >= self.until_s:
            local = self.local
            policy = local.router.policy_of(connection)
            if is_elsewhere(local.cluster, local.namespaces, message, policy) or not self.advance(now):
                return None
        if connection in self.key_order.lanes or connection in self.key_order.sets:
            return None
        if message[0] == GET:
            if (reply := self.local.get(connection, message, room_bytes)) is None:
                return None
            turn.counters.reads += 1
        elif message[0] == CALL:
            if (reply := self.local.call(connection, message, room_bytes)) is None:
                return None
        elif message[0] != GET_HITS or (reply := self.local.get_many(connection, message, room_bytes)) is None:
            return None
        self.sampling.sample([message])
        if turn.misses.fresh:
            self.sampling.end_turn()
        if turn.sliding or self.members.topology_changed:  # the topology lists hot keys
            self.wake()
        return reply

    def read_leading(self, now: Instant, connection: ConnectionId, messages: list[Message]) -> list[Message]:
        """Return the replies to a batch, up to the first request that needs a turn."""
        turn = self.turn
        turn.reply_bytes = 0
        replies = []
        for message in messages:
            room_bytes = ROOM_BYTES - turn.reply_bytes
            if room_bytes <= 0 or (reply := self.read(now, connection, message, room_bytes)) is None:
                break
            replies.append(reply)
            turn.reply_bytes += _REPLY_BYTES
        return replies

    def advance(self, now: Instant, grace_s: float = 0.0) -> bool:
        """Set the node's time as a turn would. Return False if a turn has more to do before it serves a request.

        A timer may have been due for ``grace_s``.
        """
        turn = self.turn
        now_s = now.monotonic_s
        if now_s >= self.until_s:  # only a turn changes the node's state, so one check lasts until the next
            self.until_s = self.next_deadline() if self.is_serving() else -math.inf
            if now_s >= self.until_s + grace_s:
                return False
            self.local.cluster.routes.refresh()
        moved_ms = now.wall_ms - now_s * 1000 - self.clock_watch.offset_ms
        is_held = self.waits_for_disk is not None and self.waits_for_disk(now_s)
        if abs(moved_ms) < _CLOCK_MOVED_MS and not is_held:
            turn.now_s = now_s
            turn.wall_ms = now.wall_ms
            turn.now_ms = turn.clock.tick(now.wall_ms + int(self.clock_watch.lead_ms)) >> COUNTER_BITS
            if turn.now_ms < self.sync_times.next_due_ms:  # otherwise a replica has become stale
                return True
        self.until_s = -math.inf
        return False

    def is_serving(self) -> bool:
        """Return whether the node's state allows requests to bypass the dispatcher."""
        local = self.local
        cluster = local.cluster
        if cluster.is_lagging or not cluster.state.serves:
            return False
        if self.links_epoch != cluster.links.epoch:  # the next turn may find that this node lags
            return False
        return fast_paths.enabled and not (self.key_order.key_locks.is_active or local.store.purges.running)
