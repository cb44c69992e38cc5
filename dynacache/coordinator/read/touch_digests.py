"""Touch digests: owners tell each other what they read, so that nobody evicts as cold what another serves.

What: the store remembers some of the reads: each that may be what saves an entry from eviction (``news`` in
``storage.eviction.policy``), and one in eight of the others, by chance. From time to time a node takes these and sends
each co-owner of their partitions the key hashes that concern it: for each group of keys with a policy of its own
(``storage.eviction.groups``) its prefix and the hashes. Who gets one counts a use for each.

Invariants: a newcomer's first use is told in an eighth of the time after which it would be evicted, but for the bounds
``LEAST_INTERVAL_S`` and ``INTERVAL_S``. No tick looks at more than ``DIGEST_LIMIT_COUNT`` reads, so no digest has more
hashes; the rest waits for the next ticks. The store keeps a bounded number of reads, the latest. A digest changes no
record, is never answered, is not sent while nothing was read, and is not passed on: a use that another told of is no
read here. What a replica has evicted by then stays evicted.

Why the pace of evictions: a newcomer has a tenth of the cache to prove itself. With digests every ten seconds all
replicas but the one that was read had evicted it by then, wherever that tenth was written anew sooner. Why not every
read: one would cost a tenth more. By chance alone, of what is read a few times in its first second, a third was not
told in time; and what is read all the time is not news, yet others may evict faster. Why hashes: a use is noted in a
cell that is found by the hash alone. Why in slices: all that a busy node has read in ten seconds took ten milliseconds
in one turn, there and at each co-owner.
"""

import struct
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from math import exp, inf
from typing import Protocol

import attrs

from dynacache.cluster.placement.placement import Placement
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.turn import Turn
from dynacache.events import ConnectionId, Message
from dynacache.types import NodeId
from dynacache.wire.messages import TOUCHED

__all__ = [
    "DIGESTS_A_TURNOVER",
    "DIGEST_LIMIT_COUNT",
    "HASH_BYTES",
    "INTERVAL_S",
    "LEAST_INTERVAL_S",
    "TouchDigests",
    "TouchStore",
]

INTERVAL_S = 10.0
"""Seconds from one digest to the next while little is evicted."""

LEAST_INTERVAL_S = 0.1
"""Seconds from one to the next however much is evicted."""

DIGESTS_A_TURNOVER = 8
"""How many there are, between these bounds, from the arrival of a newcomer that nobody uses to its eviction."""

_PACE_S = 2.0
"""Seconds over which the pace of evictions is averaged, as writes come in bursts."""

DIGEST_LIMIT_COUNT = 2_048
"""Hashes in one message, of all groups together."""

HASH_BYTES = 4
_HASH_MASK = (1 << 32) - 1


class TouchStore(Protocol):
    """What the digests need of the storage engine."""

    def take_touched(self) -> "list[tuple[bytes, deque[int]]]":
        """Return by prefix ``partition << 32 | hash`` of the keys read since the last call, the caller's to empty."""
        ...

    def take_turnovers(self) -> float:
        """Return how often, since the last call, newcomers that nobody uses would have been evicted; a part of once
        counts."""
        ...

    def touch(self, prefix: bytes, hashes: Iterable[int]) -> None:
        """Count a use of keys of a group, by their hashes."""
        ...


@attrs.define(eq=False)
class TouchDigests:
    """The digests of one node; one of the cores that ``node.upkeep`` drives."""

    turn: Turn
    cluster: ClusterView
    engine: TouchStore
    handlers: Mapping[int, Callable[[ConnectionId, NodeId, Message], None]] = attrs.field(init=False)
    sent: int = attrs.field(init=False, default=0)
    sent_keys: int = attrs.field(init=False, default=0)
    received: int = attrs.field(init=False, default=0)
    received_keys: int = attrs.field(init=False, default=0)
    _taken_s: float = attrs.field(init=False)
    """When reads were taken from the store."""

    _looked_s: float = attrs.field(init=False)
    """When turnovers were."""

    _pace: float = attrs.field(init=False, default=0.0)
    """Turnovers a second."""

    _waiting: "deque[tuple[bytes, deque[int]]]" = attrs.field(init=False, factory=deque)
    """What was taken from the store and not told yet, by the prefix of its group."""

    def __attrs_post_init__(self) -> None:
        self.handlers = {TOUCHED: self._touched}
        self._taken_s = self._looked_s = self.turn.now_s

    def tick(self) -> None:
        """Send a slice of what was read, if it is time."""
        if not self._waiting:
            self._take_if_due()
        for node_id, fields in self._by_owner(self._take_slice()).items():
            link = self.cluster.links.link(node_id)
            if link.usable():
                self.turn.effects.send(link.connection, (TOUCHED, 0, self.turn.clock.last, self.cluster.digest, fields))
                self.sent += 1
                self.sent_keys += _count_of(fields)

    def next_due_s(self) -> float:
        """At once for the rest of what was taken. Else while newcomers have little time; otherwise it may be late."""
        if self._waiting:
            return self.turn.now_s
        interval_s = self._interval_s()
        return self._taken_s + interval_s if interval_s < INTERVAL_S else inf

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Nothing is kept about owners."""

    def statistics(self) -> dict[str, object]:
        """Return counters."""
        return {
            "digests_sent": self.sent,
            "keys_sent": self.sent_keys,
            "digests_received": self.received,
            "keys_received": self.received_keys,
        }

    def _take_if_due(self) -> None:
        """Take what was read from the store, if its time has come."""
        now_s = self.turn.now_s
        self._pace = self._pace * exp((self._looked_s - now_s) / _PACE_S) + self.engine.take_turnovers() / _PACE_S
        self._looked_s = now_s
        if now_s >= self._taken_s + self._interval_s():
            self._taken_s = now_s
            self._waiting.extend(self.engine.take_touched())

    def _interval_s(self) -> float:
        """Return how long a digest may wait for the next one."""
        return max(LEAST_INTERVAL_S, 1 / max(DIGESTS_A_TURNOVER * self._pace, 1 / INTERVAL_S))

    def _take_slice(self) -> list[tuple[bytes, list[int]]]:
        """Take the next ``DIGEST_LIMIT_COUNT`` samples, or what is left."""
        waiting, room = self._waiting, DIGEST_LIMIT_COUNT
        taken = []
        while waiting and room:
            prefix, places = waiting[0]
            count = min(room, len(places))
            taken.append((prefix, [places.popleft() for _ in range(count)]))
            room -= count
            if not places:
                waiting.popleft()
        return taken

    def _by_owner(self, taken: list[tuple[bytes, list[int]]]) -> dict[NodeId, list[bytes]]:
        """Return what each co-owner is told: prefixes of groups, each with the hashes of its keys behind it."""
        write_owners = self.cluster.routes.placement.write_owners
        told: defaultdict[NodeId, list[bytes]] = defaultdict(list)
        for prefix, places in taken:
            hashes: defaultdict[NodeId, list[int]] = defaultdict(list)
            for place in dict.fromkeys(places):
                for owner in write_owners(place >> 32):
                    hashes[owner].append(place & _HASH_MASK)
            hashes.pop(self.cluster.node_id, None)
            for owner, some in hashes.items():
                told[owner] += prefix, struct.pack(f">{len(some)}I", *some)
        return told

    def _touched(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Count a use for every hash of a digest. Raises ValueError for a malformed one."""
        fields = message[4]
        if type(fields) is not list or len(fields) % 2 or not all(type(field) is bytes for field in fields):
            raise ValueError("a touch digest of something else than prefixes and hashes")
        count = _count_of(fields)
        if count > DIGEST_LIMIT_COUNT or any(len(packed) % HASH_BYTES for packed in fields[1::2]):
            raise ValueError(f"a touch digest of {count} hashes, expected {DIGEST_LIMIT_COUNT} at most, and whole ones")
        for prefix, packed in zip(fields[::2], fields[1::2], strict=True):
            self.engine.touch(prefix, struct.unpack(f">{len(packed) // HASH_BYTES}I", packed))
        self.received += 1
        self.received_keys += count


def _count_of(fields: list[bytes]) -> int:
    """Return the number of hashes in a digest."""
    return sum(map(len, fields[1::2])) // HASH_BYTES
