"""The source side of state transfer: answers PULLs, one page at a time.

It adds the requested partitions until the page is full. The last one may continue in the next page, from a snapshot.
There is one snapshot per puller, and an idle one is dropped. The node has already checked that the member tables match.

A partition whose root equals the puller's is finished at once, so a restarted node's second source costs a few bytes
per partition. Full replicas are never equal, so their puller sends an inventory (``storage.inventory``).
"""

import attrs
from pyroaring import BitMap

from dynacache.common.wire.peers import Page
from dynacache.common.wire.positions import REQUEST_ID_AT
from dynacache.common.wire.rows import build
from dynacache.config.transfer import TransferConfig
from dynacache.core.events import Message
from dynacache.core.repair.load_meter import LoadMeter
from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.replica_state import pack_state
from dynacache.core.repair.token_bucket import TokenBucket
from dynacache.core.repair.transfer.callbacks import HintsFor
from dynacache.core.repair.transfer.leaves import EqualLeaves
from dynacache.core.repair.transfer.messages import Outcome, Part, Pull, Wanted, part_bytes, read_pull
from dynacache.core.repair.transfer.share import transfer_share
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.refill import Refill
from dynacache.core.storage.snapshot import PAGE_LOOKS_COUNT, HasRoom, Snapshot
from dynacache.types import NodeId

_POSITION_BITS = 32


@attrs.define(eq=False)
class _Open:
    """A snapshot kept between pages."""

    partition: int
    number: int
    pages: Snapshot
    used_s: float
    skipped: EqualLeaves | None = None


@attrs.define(eq=False)
class Server:
    """Serves the pulls of other nodes."""

    port: RepairPort
    settings: TransferConfig
    store: Engine
    refill: Refill
    hints_for: HintsFor
    has_room_to_send: HasRoom
    bucket: TokenBucket
    last_syncs_ms: dict[int, int] = attrs.field(factory=dict)
    meter: LoadMeter = attrs.field(factory=LoadMeter)
    pages: int = 0
    bytes_out: int = 0
    refused: int = 0
    snapshots_lost: int = 0
    pulled_s: dict[NodeId, float] = attrs.field(factory=dict)
    """When each node last asked for a page or for this node's state."""
    _open: dict[NodeId, _Open] = attrs.field(factory=dict)
    _owned: BitMap = attrs.field(init=False)
    _number: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Start the snapshot numbers at random, to avoid those of a previous process."""
        self._number = self.port.random.getrandbits(30)
        self.owners_changed()

    def owners_changed(self) -> None:
        """Update the partitions that may be served."""
        self._owned = self.port.placement.owned_by(self.port.node_id)

    @property
    def open_count(self) -> int:
        """The number of open snapshots."""
        return len(self._open)

    def serve(self, connection: int, node_id: NodeId, message: Message) -> None:
        """Answer a PULL. Raises ValueError if it is malformed."""
        pull = read_pull(message, self.port.placement)
        unowned = [each.partition for each in pull.wanted if each.partition not in self._owned]
        if unowned:
            raise ValueError(f"PULL of partition {unowned[0]}, which this node does not own")
        self.pulled_s[node_id] = self.port.now_s
        with self.meter.working():
            parts = self._parts(node_id, pull)
        size_bytes = sum(map(part_bytes, parts))
        self.bucket.take(size_bytes + sum(part.work_bytes for part in parts))
        self.pages += 1
        self.bytes_out += size_bytes
        state = pack_state(self.store.warming, self.store.stale, self.last_syncs_ms)
        page = build(
            Page,
            request_id=message[REQUEST_ID_AT],
            clock=self.port.hybrid,
            state=state,
            hints_left=self.hints_for(node_id),
            parts=[part.to_wire() for part in parts],
        )
        self.port.reply(connection, page)

    def tick(self) -> None:
        """Drop idle snapshots."""
        oldest_s = self.port.now_s - self.settings.snapshot_idle_s
        for node_id in [node_id for node_id, each in self._open.items() if each.used_s < oldest_s]:
            del self._open[node_id]
            self.snapshots_lost += 1

    def next_due_s(self) -> float:
        return min((each.used_s for each in self._open.values()), default=float("inf")) + self.settings.snapshot_idle_s

    def _parts(self, node_id: NodeId, pull: Pull) -> list[Part]:
        self.bucket.share = transfer_share(self.port, self.meter)
        budget = pull.limit_bytes
        if not self.bucket.available(self.port.now_s):
            return [Part(each.partition, Outcome.BUSY) for each in pull.wanted[:1]]
        parts: list[Part] = []
        looks = 0  # Keys that are left out take time, but no room.
        for wanted in pull.wanted:
            count = self.store.store.count_of(wanted.partition)
            part = self._part(node_id, wanted, budget)
            parts.append(part)
            budget -= part_bytes(part)
            looks += 0 if part.equal else count
            if budget <= 0 or looks >= PAGE_LOOKS_COUNT or part.outcome is not Outcome.LAST:
                break
        return parts

    def _part(self, node_id: NodeId, wanted: Wanted, limit_bytes: int) -> Part:
        partition = wanted.partition
        cursor = wanted.cursor
        kept = self._open.pop(node_id, None)
        if cursor:
            if kept is None or kept.partition != partition or kept.number != cursor >> _POSITION_BITS:
                self.refused += 1
                return Part(partition, Outcome.LOST)
        elif partition in self.store.purges.running or not self.store.replica.catch_up():
            return Part(partition, Outcome.BUSY)  # Its digests still count what is being removed or was replaced.
        elif wanted.root == self.store.replica.root(partition):
            # A root of 0 asks for everything, so it says nothing about what the puller holds.
            return Part(
                partition, Outcome.LAST, watermark=self.store.absence.watermark(partition), equal=wanted.root != 0
            )
        elif wanted.leaves:
            self._number += 1
            skipped = EqualLeaves.compare(self.store, partition, wanted.leaves)
            kept = _Open(partition, self._number, skipped.others(self.store, partition), 0.0, skipped)
        else:
            self._number += 1
            kept = _Open(partition, self._number, self.store.replica.snapshot(partition), 0.0)
        return self._read(node_id, wanted, kept, limit_bytes)

    def _read(self, node_id: NodeId, wanted: Wanted, kept: _Open, limit_bytes: int) -> Part:
        """Read a page of a snapshot, which stays open if more follows."""
        partition = wanted.partition
        pages = kept.pages
        pages.inventory = wanted.inventory
        page_number = wanted.cursor & ((1 << _POSITION_BITS) - 1)
        records, ghosts, following = pages.page(page_number, limit_bytes, self.has_room_to_send)
        uses = self.refill.uses_of(records[::2])
        part = Part(partition, Outcome.LAST, records=records, ghosts=ghosts, uses=uses, known=pages.known)
        if following is None:
            return attrs.evolve(part, watermark=self.store.absence.watermark(partition), skipped=kept.skipped)
        if len(self._open) >= self.settings.snapshot_limit:
            self.refused += 1
            return Part(partition, Outcome.BUSY)
        kept.used_s = self.port.now_s
        self._open[node_id] = kept
        cursor = kept.number << _POSITION_BITS | following
        position = 0 if wanted.inventory is None else pages.position_of(following)
        return attrs.evolve(part, outcome=Outcome.MORE, cursor=cursor, position=position)
