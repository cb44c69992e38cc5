"""Two replicas in one process: real engines and anti-entropy cores, virtual time, and a link that counts bytes."""

import time
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random

import attrs

from dynacache.bench.core_node import START_MS, Store
from dynacache.cluster.placement.placement import Placement
from dynacache.cluster.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.config import RepairConfig, StorageSettings
from dynacache.events import ConnectionId, Message
from dynacache.repair.anti_entropy.core import AntiEntropy
from dynacache.repair.ports import Waiter
from dynacache.storage.engine import Engine
from dynacache.types import NodeId
from dynacache.versioning.hybrid_clock import timestamp_at
from dynacache.versioning.records import packed
from dynacache.wire.codec import frame_of_messages
from dynacache.wire.framing import FrameReader
from dynacache.wire.messages import RECORDS, WRITE_ACK
from dynacache.wire.peers import Records, RecordsAck, numbered
from dynacache.wire.rows import unpack

PARTITIONS = 1024
SKEW_MS = 20
_DELAY_S = 0.0005
_TICK_S = 0.5
_LEAST_TICK_S = 0.05
_HASH_SEED = 77


@attrs.define(eq=False)
class Replica:
    """One replica, which is also the port of its anti-entropy core."""

    pair: "ReplicaPair"
    node_id: NodeId
    engine: Engine
    store: Store
    random: Random
    placement: Placement
    skew_ms: int
    load: float = 0.0
    operations_per_s: float = 0.0
    next_tick_s: float = 0.0
    anti_entropy: AntiEntropy = attrs.field(init=False)
    waiting: dict[int, Waiter] = attrs.field(factory=dict)

    @property
    def now_s(self) -> float:
        """Monotonic seconds."""
        return self.pair.now_s

    @property
    def now_ms(self) -> int:
        """This replica's clock."""
        return START_MS + self.skew_ms + int(self.pair.now_s * 1000)

    @property
    def hybrid(self) -> int:
        """The hybrid timestamp."""
        return timestamp_at(self.now_ms)

    @property
    def digest(self) -> int:
        """The member table's digest."""
        return self.placement.digest

    @property
    def version(self) -> int:
        """The protocol version of both replicas."""
        return 3

    def is_up(self, node_id: NodeId) -> bool:
        """Return True."""
        return True

    def ask(self, node_id: NodeId, request: Message, waiter: Waiter, timeout_ms: int) -> None:
        """Send a request to the other replica."""
        rid = self.pair.number()
        self.waiting[rid] = waiter
        self.pair.carry(numbered(request, rid, self.hybrid), self, is_answer=False)

    def reply(self, connection: ConnectionId, message: Message) -> None:
        """Send a reply; there is one connection."""
        self.pair.carry(message, self, is_answer=True)

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        """Discard a log event."""

    def write(self, key: bytes, value: bytes, ttl_ms: int = 0) -> bytes:
        """Write on this replica, and return the record to replicate."""
        old = self.store.get(key, self.now_ms)
        return self.store.put(key, value, self.hybrid, self.now_ms + ttl_ms if ttl_ms else 0, old)

    def call_soon(self, work: Callable[[], None]) -> None:
        """Leave the work to the next tick."""

    def take(self, key: bytes, record: bytes) -> None:
        """Merge a record from the other replica."""
        partition = self.store.partition_of(key)
        if (fresh := self.fresh(partition, key, record)) is not None:
            self.engine.merge(partition, key, fresh, self.now_ms)

    def fresh(self, partition: int, key: bytes, record: bytes) -> bytes | None:
        """Return the part of a record that no evicted or deleted version supersedes."""
        if self.engine.peek(partition, key) is not None:
            return record
        remembered = self.engine.absence.superseded_before(partition, key)
        return packed.since(record, remembered) if remembered else record


@attrs.define(eq=False)
class ReplicaPair:
    """Both replicas, and the wire between them."""

    limit_bytes: int
    repair: RepairConfig = attrs.field(factory=RepairConfig)
    now_s: float = 100.0
    messages: int = 0
    """This and the next three count from the last `reset`."""
    message_bytes: int = 0
    record_bytes: int = 0
    """The part of the bytes that is keys and records."""
    cpu_s: float = 0.0
    replicas: list[Replica] = attrs.field(factory=list)
    _heap: list[tuple[float, int, Replica, bool, bytes]] = attrs.field(factory=list)
    _number: int = 0

    def __attrs_post_init__(self) -> None:
        """Make the replicas, complete and empty."""
        names = ("a", "b")
        entries = [MemberEntry(name, 1, 1, MemberState.NORMAL, "", 1, name, 1) for name in names]
        placement = Placement.from_table(MemberTable.of(b"c" * 16, PARTITIONS, 3, entries))
        storage = StorageSettings(limit_bytes=self.limit_bytes)
        for position, name in enumerate(names):
            store = Store(storage, PARTITIONS, Random(name), position + 1)
            engine = store.engine
            engine.store.set_hash_seed(_HASH_SEED)
            replica = Replica(self, name, engine, store, Random(f"r{name}"), placement, position * SKEW_MS)
            replica.anti_entropy = AntiEntropy(replica, self.repair, engine, replica.fresh, storage.gc_grace_max_ms)
            engine.tombstones.confirmed = replica.anti_entropy.is_clean
            self.replicas.append(replica)

    def write_both(self, key: bytes, value: bytes, ttl_ms: int = 0) -> None:
        """Write at the first replica; the record reaches the second at once."""
        first, second = self.replicas
        second.take(key, first.write(key, value, ttl_ms))

    def reset(self) -> None:
        """Reset the counts of messages, bytes and CPU time."""
        self.messages = self.message_bytes = self.record_bytes = 0
        self.cpu_s = 0.0

    def run(self, seconds: float) -> None:
        """Let virtual time pass."""
        began_s = time.process_time()
        end_s = self.now_s + seconds
        while True:
            for replica in self.replicas:
                if replica.next_tick_s <= self.now_s:
                    self._tick(replica)
            next_s = min(replica.next_tick_s for replica in self.replicas)
            if self._heap:
                next_s = min(next_s, self._heap[0][0])
            if next_s > end_s:
                break
            self.now_s = max(self.now_s, next_s)
            while self._heap and self._heap[0][0] <= self.now_s:
                self._deliver(*heappop(self._heap)[2:])
        self.now_s = end_s
        self.cpu_s += time.process_time() - began_s

    def settle(self) -> None:
        """Run background work until the Merkle trees have their final depth."""
        for replica in self.replicas:
            turns = 2 * PARTITIONS + replica.engine.statistics().entries // 1000
            for _ in range(turns):
                replica.engine.cleanup.collect(replica.now_ms, 2_000)

    def equal(self) -> bool:
        """Whether both have the same Merkle roots."""
        for replica in self.replicas:
            while not replica.engine.cleanup.sweep(replica.now_ms):
                pass
        first, second = self.replicas
        return first.engine.replica.roots == second.engine.replica.roots

    def total(self, counter: str) -> int:
        """Return the sum of a counter of both anti-entropy cores."""
        return sum(getattr(replica.anti_entropy.context.counters, counter) for replica in self.replicas)

    def number(self) -> int:
        """Return a new sequence number."""
        self._number += 1
        return self._number

    def carry(self, message: Message, sender: Replica, *, is_answer: bool) -> None:
        """Put a message on the wire to the other replica."""
        frame = frame_of_messages([message])
        self.messages += 1
        self.message_bytes += len(frame)
        if message[0] in (RECORDS, WRITE_ACK):
            fields = unpack(RecordsAck, message) if is_answer else unpack(Records, message)
            self.record_bytes += sum(map(len, fields.payload))
        first, second = self.replicas
        receiver = second if sender is first else first
        heappush(self._heap, (self.now_s + _DELAY_S, self.number(), receiver, is_answer, frame))

    def _deliver(self, receiver: Replica, is_answer: bool, frame: bytes) -> None:
        for message in FrameReader().feed(frame):
            if is_answer:
                receiver.waiting.pop(message[1]).answered(message)
            else:
                sender = next(each.node_id for each in self.replicas if each is not receiver)
                receiver.anti_entropy.handlers[message[0]](1, sender, message)
        self._tick(receiver)

    def _tick(self, replica: Replica) -> None:
        replica.anti_entropy.tick()
        replica.engine.cleanup.collect(replica.now_ms)
        due_s = min(replica.anti_entropy.next_due_s(), self.now_s + _TICK_S)
        replica.next_tick_s = max(self.now_s + _LEAST_TICK_S, due_s)
