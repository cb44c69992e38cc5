"""Owners share samples of their reads, so that none of them evicts a key that is hot on another.

The store samples one read in eight, plus every read that may save an entry from eviction. The node periodically
sends each co-owner the key hashes, grouped by eviction policy, and the receiver counts a use for each. A digest
changes no record and is neither answered nor passed on.

Digests follow the bytes that are inserted and evicted, because a burst of large writes can outrun any timer. A new
entry's first use is reported within a quarter of the writes that it would survive unused. Digests are sent in slices to
keep turns short. If the next digest falls due meanwhile, the rest goes in a message of full size.
"""

import struct
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from math import inf
from typing import Final

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.wire.messages import TOUCHED
from dynacache.common.wire.peers import Touched
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.types import NodeId

INTERVAL_S: Final = 10.0
"""The longest interval between digests."""

DIGEST_LIMIT_COUNT: Final = 2_048
"""The most hashes in one message, of all groups together."""

SLICE_COUNT: Final = 256
"""Samples in one slice, which takes the sender and each receiver about half a millisecond."""

_SLICE_S: Final = 0.001
"""The interval between slices, so that a receiver does not get several in one turn."""

HASH_BYTES: Final = 4
_HASH_MASK: Final = (1 << 32) - 1


@attrs.define(eq=False)
class TouchDigests:
    """Sends and receives the digests of one node. ``node.services.background`` drives it."""

    turn: Turn
    cluster: ClusterView
    engine: Engine
    handlers: Mapping[int, Callable[[ConnectionId, NodeId, Message], None]] = attrs.field(init=False)
    sent: int = attrs.field(init=False, default=0)
    sent_keys: int = attrs.field(init=False, default=0)
    received: int = attrs.field(init=False, default=0)
    received_keys: int = attrs.field(init=False, default=0)
    _taken_s: float = attrs.field(init=False)
    """When reads were last taken from the store."""

    _waiting: "deque[tuple[bytes, deque[int]]]" = attrs.field(init=False, factory=deque)
    """Samples that have not been sent yet, by group prefix. Each is a partition above a 32-bit key hash."""

    def __attrs_post_init__(self) -> None:
        self.handlers = {TOUCHED: self._touched}
        self._taken_s = self.turn.now_s
        self.engine.groups.on_reads_due = self._reads_due

    def tick(self) -> None:
        """Send a slice of what was read, if it is time."""
        if not self._waiting and self.turn.now_s >= self._taken_s + INTERVAL_S:
            self._take_reads()
        self._send_slice()

    def _reads_due(self) -> None:
        budget = self.engine.budget
        may_evict_soon = self.cluster.is_evicting or 2 * budget.used_bytes > budget.limit_bytes
        if may_evict_soon and self.turn.state.clock_safe:
            self.turn.at_end(self._send_due)

    def _send_due(self) -> None:
        if self._waiting:
            self._send(DIGEST_LIMIT_COUNT)
        if not self._waiting:
            self._take_reads()
            self._send_slice()

    def _take_reads(self) -> None:
        self._taken_s = self.turn.now_s
        self._waiting.extend((prefix, _thinned(samples)) for prefix, samples in self.engine.groups.take_reads())

    def _send_slice(self) -> None:
        if not self._waiting or not self.turn.state.clock_safe:
            return
        self._send(SLICE_COUNT)
        if self._waiting:
            self.turn.call_at(self.turn.now_s + _SLICE_S, self._send_slice)

    def _send(self, count: int) -> None:
        for node_id, fields in self._by_owner(self._take_slice(count)).items():
            link = self.cluster.links.link(node_id)
            if link.connection and not link.blocked and not link.down:  # A peer that is avoided as slow evicts too.
                optional = {"is_evicting": True} if self.cluster.is_evicting else {}
                clock = self.turn.clock.last
                message = build(
                    Touched, request_id=0, clock=clock, digest=self.cluster.digest, groups=fields, **optional
                )
                self.turn.effects.send(link.connection, message)
                self.sent += 1
                self.sent_keys += _count_of(fields)

    def next_due_s(self) -> float:
        """For ``INTERVAL_S``, any later tick will do."""
        return inf

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Do nothing: digests keep no state about owners."""

    def statistics(self) -> dict[str, object]:
        """Return counters."""
        return {
            "digests_sent": self.sent,
            "keys_sent": self.sent_keys,
            "digests_received": self.received,
            "keys_received": self.received_keys,
        }

    def _take_slice(self, room: int) -> list[tuple[bytes, list[int]]]:
        """Take the next ``room`` samples, or what is left."""
        waiting = self._waiting
        taken = []
        while waiting and room:
            prefix, samples = waiting[0]
            count = min(room, len(samples))
            taken.append((prefix, [samples.popleft() for _ in range(count)]))
            room -= count
            if not samples:
                waiting.popleft()
        return taken

    def _by_owner(self, taken: list[tuple[bytes, list[int]]]) -> dict[NodeId, list[bytes]]:
        """Return each co-owner's digest: group prefixes, each followed by its packed hashes."""
        write_owners = self.cluster.routes.placement.write_owners
        digests: defaultdict[NodeId, list[bytes]] = defaultdict(list)
        for prefix, samples in taken:
            hashes: defaultdict[NodeId, list[int]] = defaultdict(list)
            for sample in samples:
                for owner in write_owners(sample >> 32):
                    hashes[owner].append(sample & _HASH_MASK)
            hashes.pop(self.cluster.node_id, None)
            for owner, owner_hashes in hashes.items():
                digests[owner] += prefix, struct.pack(f">{len(owner_hashes)}I", *owner_hashes)
        return digests

    def _touched(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Count a use for every hash of a digest. Raises ValueError for a malformed one."""
        touched = unpack(Touched, message)
        fields = touched.groups
        has_pairs = type(fields) is list and len(fields) % 2 == 0
        if not has_pairs or not all(type(field) is bytes for field in fields):
            raise ValueError("a touch digest must be a list of prefixes and hashes")
        count = _count_of(fields)
        if count > DIGEST_LIMIT_COUNT or any(len(packed) % HASH_BYTES for packed in fields[1::2]):
            raise ValueError(f"touch digest: got {count} hashes, expected at most {DIGEST_LIMIT_COUNT} whole ones")
        for prefix, packed in zip(fields[::2], fields[1::2], strict=True):
            self.engine.groups.touch(prefix, struct.unpack(f">{len(packed) // HASH_BYTES}I", packed))
        self.cluster.is_evicting |= touched.is_evicting is True
        self.received += 1
        self.received_keys += count


def _thinned(samples: Iterable[int]) -> deque[int]:
    """Keep a key once in each ``DIGEST_LIMIT_COUNT`` samples, so that a hot key does not fill the digests."""
    thinned: deque[int] = deque()
    left = iter(samples)
    while distinct := dict.fromkeys(islice(left, DIGEST_LIMIT_COUNT)):
        thinned.extend(distinct)
    return thinned


def _count_of(fields: list[bytes]) -> int:
    """Return the number of hashes in a digest."""
    return sum(map(len, fields[1::2])) // HASH_BYTES
