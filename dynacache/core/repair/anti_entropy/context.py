"""The state that the initiator and the responder of anti-entropy share: the store, the peers and the counters.

Call ``absorb`` after the store's ``sweep``, and before computing a digest or clearing dirty marks, so that no change
falls between the two.
"""

from array import array
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import attrs
from pyroaring import BitMap

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.placement.placement import Placement
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.config.repair import RepairConfig
from dynacache.core.repair.anti_entropy.differences import Entry
from dynacache.core.repair.anti_entropy.doubts import RecentWrites
from dynacache.core.repair.anti_entropy.pace import Pace
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.sync_times import SyncTimes
from dynacache.core.repair.anti_entropy.tree_nodes import Forest
from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.replica_state import is_outdated, pack_state, unpack_last_syncs, unpack_state
from dynacache.core.storage.engine import WITNESSED, Engine
from dynacache.core.storage.merkle.listing import REAPED
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest, OutOfMemory
from dynacache.types import NodeId

_ABSTENTION_MASK = (1 << 24) - 1
_ABSTENTION_LIMIT = 1 << 20

Reconcile = Callable[[NodeId, list[bytes], Callable[[list[bytes]], None]], None]
"""Merges large collections with a peer's by sending only differences, and then reports the keys that have failed."""

Fresh = Callable[[int, bytes, bytes], "bytes | None"]
"""(partition, key, record) -> the part of the record that no ghost here supersedes, or None."""


@attrs.define(eq=False)
class AntiEntropyCounters:
    """Counts since the node started."""

    exchanges: int = 0
    exchanges_equal: int = 0
    exchanges_failed: int = 0
    walks: int = 0
    answered: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0
    nodes_compared: int = 0
    leaves_differing: int = 0
    entries_listed: int = 0
    differences: int = 0
    forgotten_differences: int = 0
    """Entries that were not copied because the side that lacks them has a watermark."""
    records_sent: int = 0
    records_received: int = 0
    witnessed: int = 0
    settled_leaves: int = 0
    postponed_leaves: int = 0
    superseded: int = 0
    refused: int = 0
    conflicts_merged: int = 0
    pushed_partitions: int = 0
    became_stale: int = 0
    verified: int = 0
    patrolled_partitions: int = 0
    outdated_evicted: int = 0
    """Values that were evicted here because a peer had evicted their successors."""


@attrs.frozen
class Ages:
    """Which of two stale replicas must give way, by partition."""

    outdated_here: BitMap = attrs.field(factory=BitMap)
    outdated_there: BitMap = attrs.field(factory=BitMap)
    unknown: BitMap = attrs.field(factory=BitMap)


def size_of(value: object) -> int:
    """Estimate the encoded size of a message field."""
    if isinstance(value, bytes | str):
        return len(value) + 3
    if isinstance(value, list | tuple):
        return 3 + sum(map(size_of, value))
    return 5


@attrs.define(eq=False)
class AntiEntropyContext:
    """One node's anti-entropy state. ``owned`` has the partitions for which it receives writes."""

    port: RepairPort
    settings: RepairConfig
    engine: Engine
    fresh: Fresh
    forest: Forest
    sync: SyncTimes
    pace: Pace
    reconcile: Reconcile | None = None
    """If None, a large collection is sent whole."""
    verify: Callable[[bytes], bool] | None = None
    """Starts a read of all owners that fetches or evicts a key; returns False when busy."""
    has_heard: Callable[[NodeId, int], bool] = lambda node_id, since_ms: True
    """Returns whether we have every invalidation that a peer had at some point since a time."""
    is_in_transaction: Callable[[bytes], bool] = lambda key: False
    """Returns whether a key's record belongs to a large transaction that a peer may not have yet. It is not sent."""
    owned: BitMap = attrs.field(factory=BitMap)
    peers: dict[NodeId, PeerView] = attrs.field(factory=dict)
    departing: BitMap = attrs.field(factory=BitMap)
    counters: AntiEntropyCounters = attrs.field(factory=AntiEntropyCounters)
    recent: RecentWrites = attrs.field(factory=RecentWrites)
    _unmarked: BitMap = attrs.field(factory=BitMap, init=False)
    """The changed ids that ``collect`` has taken from the store, and that the peers' dirty marks still lack."""

    def follow(self, placement: Placement) -> None:
        """Adopt a new placement. The peers are the nodes that share a partition with this one."""
        me = self.port.node_id
        self.owned = placement.owned_by(me)
        forest = Forest.of(placement)
        former = dict(self.peers)
        if forest != self.forest:  # new partitions renumber the tree nodes, but not the ids
            self.forest = forest
            self.peers.clear()
        self.sync.extend(placement.numbers_end, self.port.now_ms)
        shared: dict[NodeId, list[int]] = {}
        for partition in self.owned:
            for node_id in placement.write_owners(partition):
                if node_id != me:
                    shared.setdefault(node_id, []).append(partition)
        self.absorb()
        for node_id in [node_id for node_id in self.peers if node_id not in shared]:
            del self.peers[node_id]
        for node_id in sorted(shared):
            view = self.peers.get(node_id)
            if view is None:
                view = self.peers[node_id] = PeerView(node_id, self.forest)
                if node_id in former:
                    view.doubts = former[node_id].doubts
                spread_s = self.settings.exchange_interval_s * self.port.random.random()
                view.due_s = self.port.now_s + spread_s
                view.walk_due_s = view.reopen_due_s = self.port.now_s + self.settings.walk_interval_s
            view.share(BitMap(shared[node_id]), self.port.now_ms)

    @property
    def shared(self) -> BitMap:
        """Partitions that have another owner."""
        return BitMap.union(BitMap(), *(view.shared for view in self.peers.values()))

    def collect(self) -> None:
        """Pass the store's changes on to the recent writes. Unlike ``absorb``, this costs nothing for each peer."""
        if changed := self.engine.replica.take_changed():
            self.recent.add(changed)
            if self.peers:  # a new peer has everything marked
                self._unmarked |= changed

    def absorb(self) -> None:
        """Pass the store's changes on to the recent writes, and to every peer's dirty marks."""
        self.collect()
        if self._unmarked:
            for view in self.peers.values():
                view.note_changed(self._unmarked)
            self._unmarked = BitMap()

    def state_for(self, view: PeerView) -> list[object]:
        """Return the ``state`` field for a peer."""
        return pack_state(self.engine.warming & view.shared, self.engine.stale & view.shared, self.sync.last_syncs_ms)

    def take_state(self, view: PeerView, state: object) -> None:
        """Record a peer's ``state`` field. Raises ValueError."""
        end = self.port.placement.numbers_end
        view.note_state(*unpack_state(state, end))
        view.last_syncs_ms = unpack_last_syncs(state, end)

    def compare_ages(self, view: PeerView, partitions: BitMap) -> Ages:
        """Compare the last syncs of partitions that are stale on both sides."""
        ages = Ages()
        for partition in partitions:
            ours_ms = self.sync.last_syncs_ms.get(partition)
            theirs_ms = view.last_syncs_ms.get(partition)
            if ours_ms is None or theirs_ms is None:
                ages.unknown.add(partition)
            elif is_outdated(ours_ms, theirs_ms, self.sync.limit_ms):
                ages.outdated_here.add(partition)
            elif is_outdated(theirs_ms, ours_ms, self.sync.limit_ms):
                ages.outdated_there.add(partition)
        return ages

    def excluded(self, view: PeerView) -> BitMap:
        """Return the shared partitions that are incomplete on either side, which group digests leave out."""
        engine = self.engine
        if not (engine.warming or engine.stale or view.warming or view.stale):
            return BitMap()
        return (engine.warming | engine.stale | view.warming | view.stale) & view.shared

    def is_informed(self, view: PeerView) -> bool:
        """Return whether we have this peer's invalidations, so that a stale replica may become complete from it.

        A value that the peer dropped for an unknown invalidation looks like an eviction. A complete replica would keep
        it, and then refuse the invalidation as too old.
        """
        return self.has_heard(view.node_id, self.port.now_ms - self.sync.limit_ms)

    def visited(self, partitions: BitMap) -> None:
        """Remove partitions from the store's priority list once no peer may differ in them."""
        dirty = self.engine.dirty
        if dirty:
            dirty &= self.owned
            for partition in dirty & partitions:
                if not any(self._needs_round(view, partition) for view in self.peers.values()):
                    dirty.discard(partition)

    def _needs_round(self, view: PeerView, partition: int) -> bool:
        ids = self.forest.ids_of_partition(partition)
        if partition in view.left_out:
            return view.doubts.any_between(*ids)
        return bool(view.dirty.range_cardinality(*ids))

    # Watermarks

    def patrolled(self, view: PeerView) -> BitMap:
        """Return the shared partitions with a watermark on either side, in which a round repairs only doubts."""
        return (BitMap(self.engine.ghosts.watermarks.highest) & view.shared) | view.watermarked

    def other_owners(self, partition: int) -> list[PeerView]:
        """Return the peers that own a partition."""
        return [view for view in self.peers.values() if partition in view.shared]

    def can_vote(self, partition: int) -> bool:
        """Return whether all other owners of a partition are reachable and complete."""
        return all(
            self.port.is_up(view.node_id) and partition not in view.warming and partition not in view.stale
            for view in self.other_owners(partition)
        )

    def abstains(self, view: PeerView, partition: int, fingerprint: int) -> bool:
        """Note that a peer abstains on one of our values; return whether too few owners are left to confirm it.

        This only saves reads: on a full cache many values are missing from just one replica.
        """
        number = fingerprint & _ABSTENTION_MASK
        if len(view.abstentions) >= _ABSTENTION_LIMIT:  # An arbitrary one makes room.
            view.abstentions.remove(view.abstentions[number % _ABSTENTION_LIMIT])
        others = self.other_owners(partition)
        view.abstentions.add(number)
        return 2 * sum(number in each.abstentions for each in others) > len(others)

    # Digests

    def digests(self, nodes: Sequence[int], comparable: BitMap) -> "array[int]":
        """Return the digests of tree nodes, none deeper than its tree. Adjacent leaves are fetched in one call."""
        forest = self.forest
        # The shallowest nodes have the lowest numbers. Roots are recomputed only on request.
        roots = self.engine.replica.roots if nodes and forest.level(min(nodes)) <= 0 else array("Q")
        found = array("Q")
        index = 0
        count = len(nodes)
        while index < count:
            node = nodes[index]
            level = forest.level(node)
            if level < 0:
                found.append(_group_digest(roots, comparable, *forest.partitions(node)))
                index += 1
                continue
            partition = (node >> level) - forest.partition_count
            end = index + 1
            while end < count and nodes[end] >> level == node >> level:
                end += 1
            if level:
                mask = (1 << level) - 1
                found += self.engine.replica.leaf_digests(partition, level, [each & mask for each in nodes[index:end]])
            else:
                found.extend([roots[partition]] * (end - index))
            index = end
        self.counters.nodes_compared += count
        return found

    # Records

    def take(self, key: object, record: object) -> tuple[int, bytes, bytes | None]:
        """Merge a peer's record, and return (partition, key, the merged record if it differs from theirs, or None).

        Raises a DynacacheError if the record is refused.
        """
        if type(key) is not bytes or not 0 < len(key) <= KEY_LIMIT_BYTES:
            raise InvalidRequest(f"key: got {key!r:.80}, expected 1 to {KEY_LIMIT_BYTES} bytes")
        if type(record) is not bytes or not packed.is_well_formed(record):
            raise InvalidRequest(f"record of {key!r:.80}: malformed")
        partition = partition_of_key(key, self.port.placement.shift)
        if partition not in self.owned:
            raise InvalidRequest(f"partition {partition}: this node is no owner")
        counters = self.counters
        engine = self.engine
        counters.records_received += 1
        held = engine.peek(partition, key)
        incoming = None if engine.absence.doubts(partition, key, record) else self.fresh(partition, key, record)
        if incoming is None:
            counters.superseded += 1
            return partition, key, None
        self._store(partition, key, incoming)
        after = engine.peek(partition, key)
        if after is None or self.is_in_transaction(key):
            return partition, key, None
        if packed.version_prefix(after) == packed.version_prefix(record):
            return partition, key, None
        if held is not None and packed.version_prefix(after) != packed.version_prefix(held):
            counters.conflicts_merged += 1
        return partition, key, packed.wire(after)

    def _store(self, partition: int, key: bytes, record: bytes) -> None:
        """Store a missed write like any write, so that older keys make room. If none can, keep a ghost of it."""
        engine = self.engine
        if self._was_missed(partition, key, record):
            with suppress(OutOfMemory):
                engine.merge(partition, key, record, self.port.now_ms)
                return
            engine.absence.note_declined(partition, key)
        if engine.merge_cold(partition, key, record, self.port.now_ms) == WITNESSED:
            self.counters.witnessed += 1

    def _was_missed(self, partition: int, key: bytes, record: bytes) -> bool:
        """Return whether this replica lacks a record's key, and cannot have evicted that record."""
        engine = self.engine
        is_absent = engine.peek(partition, key) is None
        return is_absent and packed.time_of(record) > engine.absence.watermark_of(partition, key)

    def discard(self, partition: int, keys: Mapping[int, bytes | None], before_ms: int) -> tuple[set[int], set[int]]:
        """Drop the versions before ``before_ms`` of some entries, given as {fingerprint: key, or None for a ghost}.

        Returns the fingerprints of the unchanged records, and of those that lost only some versions.
        """
        engine = self.engine
        before = {number: engine.peek(partition, key) for number, key in keys.items() if key is not None}
        ghosts = [number for number, key in keys.items() if key is None]
        engine.replica.discard_entries(partition, [key for key in keys.values() if key is not None], ghosts, before_ms)
        kept: set[int] = set()
        changed: set[int] = set()
        for number, record in before.items():
            left = engine.peek(partition, keys[number] or b"")
            if left is not None:
                (kept if left == record else changed).add(number)
        return kept, changed

    def evict_outdated(self, partition: int, successors: Mapping[int, int]) -> None:
        """Evict the values that are older than their successors, given as timestamps by fingerprint."""
        engine = self.engine
        evicted = engine.absence.unconfirmed_evicted
        for fingerprint, key in engine.replica.find_fingerprint(partition, set(successors)).items():
            engine.absence.evict_older(partition, key, successors[fingerprint])
        self.counters.outdated_evicted += engine.absence.unconfirmed_evicted - evicted

    def remember(self, partition: int, witness: Sequence[Entry]) -> int:
        """Store a peer's entries as ghosts, and return how many were offered to the store."""
        engine = self.engine
        ghosts = [
            entry.ghost
            for entry in witness
            if entry.kind == REAPED
            or not engine.absence.doubts_ghost(partition, entry.fingerprint, timestamp_at(entry.time_ms))
        ]
        if ghosts:
            engine.replica.witness_many(partition, ghosts)
        self.counters.witnessed += len(ghosts)
        return len(ghosts)


def _group_digest(roots: "array[int]", comparable: BitMap, first: int, end: int) -> int:
    digest = 0
    for partition in comparable.iter_equal_or_larger(first):
        if partition >= end:
            break
        digest ^= roots[partition]
    return digest
