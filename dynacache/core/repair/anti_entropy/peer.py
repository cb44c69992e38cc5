"""What this node knows about one peer: where their replicas may differ, and when to compare them next.

An id (partition and prefix) leaves ``dirty`` only when the digests over it were equal, apart from settled differences,
and it has not changed since they were computed. A lost message or a dead peer therefore loses no mark. A partition that
is newly shared, or was incomplete at the peer, is dirty as a whole, which is one run in a roaring bitmap.
"""

import attrs
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.doubts import Doubts
from dynacache.core.repair.anti_entropy.settled import Settled
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, Forest
from dynacache.types import NodeId

UNSETTLED_LIMIT = 1 << 16
"""The maximum number of leaves waiting for a second repair. At the limit, every other one starts again."""


@attrs.define(eq=False)
class PeerView:
    """One peer. ``shared`` has the partitions for which both nodes receive writes."""

    node_id: NodeId
    forest: Forest
    shared: BitMap = attrs.field(factory=BitMap)
    settled: Settled = attrs.field(init=False)
    dirty: BitMap = attrs.field(factory=BitMap)
    fresh: BitMap = attrs.field(factory=BitMap)
    """Ids changed since the current request was sent. Its reply does not clear them."""

    last_syncs_ms: dict[int, int] = attrs.field(factory=dict, init=False)
    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)
    """The state of the peer's shared replicas, as last reported."""

    unsettled: dict[int, int] = attrs.field(factory=dict)
    """The difference that a repair left in each leaf. It is settled if the next repair leaves the same."""

    abstentions: BitMap = attrs.field(factory=BitMap)
    """Hashes of our values that the peer lacked and that were below its watermark."""

    doubts: Doubts = attrs.field(factory=Doubts)
    watermarked: BitMap = attrs.field(factory=BitMap)
    """Partitions in which the peer has reported a watermark."""

    backlog: BitMap = attrs.field(factory=BitMap)
    """Partitions with unequal roots that the last round left to the patrol, and that it has not visited since."""

    owed: BitMap = attrs.field(factory=BitMap)
    """Partitions that cannot wait for their turn in the patrol."""

    compared_ms: dict[int, int] = attrs.field(factory=dict)
    """By shared partition, the start of its last complete comparison, or else when it became shared."""

    left_out: BitMap = attrs.field(factory=BitMap)
    """The ``backlog`` as the last round set it."""

    replicated_ms: dict[int, int] = attrs.field(factory=dict)
    """By partition, a time before which the peer has received all our deletes."""

    requested: BitMap = attrs.field(factory=BitMap)
    """Partitions that ``repair_now`` asked for."""

    due_s: float = 0.0
    walk_due_s: float = 0.0
    reopen_due_s: float = 0.0
    """When settled differences are retried, if there is room."""

    walk: bool = False
    """Whether the next session walks the whole tree."""

    unexplained: int = 0
    """Consecutive sessions in which the top digests differed but no leaf did."""

    refusals: int = 0
    """Consecutive sessions in which more records were refused than accepted."""

    repaired_ms: int = 0
    """The start of the last round that visited every difference, or where it left partitions out, every doubt."""

    finished_ms: int = 0
    """The end of the last successful session, or 0."""

    _mask: BitMap = attrs.field(factory=BitMap)

    def __attrs_post_init__(self) -> None:
        self.settled = Settled(self.forest)

    def share(self, shared: BitMap, now_ms: int = 0) -> None:
        """Set the shared partitions."""
        gained = shared - self.shared
        lost = self.shared - shared
        self.shared = shared
        self._mask = self.forest.mask(shared)
        self.dirty &= self._mask
        self.fresh &= self._mask
        self.requested &= shared
        self.watermarked &= shared
        self.backlog &= shared
        self.left_out &= shared
        self.owed &= shared
        self.doubts.keep_only(self._mask)
        self.compared_ms = {partition: self.compared_ms.get(partition, now_ms) for partition in shared}
        self.mark_dirty(gained)
        self.settled.forget_all(lost)
        self.warming &= shared
        self.stale &= shared

    def mark_dirty(self, partitions: BitMap) -> None:
        """Treat partitions as never compared."""
        for partition in partitions:
            self.replicated_ms.pop(partition, None)
            self.dirty.add_range(partition << PREFIX_BITS, partition + 1 << PREFIX_BITS)
        self.fresh |= self.forest.mask(partitions)
        self.settled.forget_all(partitions)

    def note_changed(self, changed: BitMap) -> None:
        """Mark the shared ones of these ids as dirty."""
        concerned = changed & self._mask
        if concerned:
            self.dirty |= concerned
            self.fresh |= concerned

    def doubt(self, written: BitMap, since_ms: int) -> None:
        """Put the shared ones of these ids in doubt."""
        self.doubts.add_all(written & self._mask, since_ms)

    def note_compared(self, partitions: BitMap, at_ms: int) -> None:
        """Record a complete comparison of some shared partitions."""
        self.compared_ms.update(dict.fromkeys(partitions, at_ms))
        self.owed -= partitions

    def note_state(self, warming: BitMap, stale: BitMap) -> None:
        """Record the peer's replica states. A partition that became complete or incomplete is compared again."""
        warming = warming & self.shared
        stale = stale & self.shared
        if warming == self.warming and stale == self.stale:
            return
        before = self.warming | self.stale
        after = warming | stale
        self.warming = warming
        self.stale = stale
        self.mark_dirty(before ^ after)

    def clear(self, nodes: list[int], comparable: BitMap, *, asked: bool) -> None:
        """Clear the dirty marks under equal tree nodes, in ``comparable`` partitions only.

        ``asked`` means that our digest dates from the request, so later changes stay dirty.
        """
        if not self.dirty:
            return
        forest = self.forest
        dirty = self.dirty
        kept = self.fresh & dirty if asked else None
        for node in nodes:
            if forest.level(node) >= 0:
                dirty.remove_range(*forest.ids(node))
            elif node == 1 and comparable == self.shared:
                dirty.clear()
            else:
                for partition in _within(comparable, *forest.partitions(node)):
                    dirty.remove_range(partition << PREFIX_BITS, partition + 1 << PREFIX_BITS)
        if kept:
            self.dirty |= kept

    def expected(self, node: int, digest: int) -> int:
        """Return the digest that the peer has if only settled leaves differ from our ``digest``."""
        if not self.settled.fits(node):
            self._reopen(self.forest.partition(node))
        return digest ^ self.settled.under(node)

    def settle(self, leaf: int, difference: int) -> bool:
        """Settle a leaf if the previous repair left the same difference, and return whether it is settled.

        One repair is not enough: entries that expire within two seconds are in digests but not in listings. Leaves
        settled at another tree level are reopened.
        """
        if difference and self.unsettled.pop(leaf, 0) != difference:
            if len(self.unsettled) >= UNSETTLED_LIMIT:
                self.unsettled = dict(list(self.unsettled.items())[1::2])
            self.unsettled[leaf] = difference
            return False
        if not self.settled.fits(leaf, exactly=True):
            self._reopen(self.forest.partition(leaf))
        return self.settled.settle(leaf, difference)

    def reopen(self) -> None:
        """Retry all settled leaves, now that there is room."""
        for partition in self.shared:
            self._reopen(partition)

    def _reopen(self, partition: int) -> None:
        for leaf in self.settled.forget(partition):
            self.dirty.add_range(*self.forest.ids(leaf))
            self.fresh.add_range(*self.forest.ids(leaf))

    def is_clean(self, partition: int, prefix: int, level: int) -> bool:
        """Return whether a prefix's leaf was found equal since it last changed here."""
        if partition in self.warming or partition in self.stale:
            return False
        leaf = self.forest.node(partition, level, prefix >> PREFIX_BITS - level)
        return not self.dirty.range_cardinality(*self.forest.ids(leaf))


def _within(partitions: BitMap, first: int, end: int) -> BitMap:
    return partitions & BitMap(range(first, end))
