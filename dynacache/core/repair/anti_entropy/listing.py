"""The responder compares the initiator's tags with its own entries.

A reply has all of a leaf's differences or none. A leaf that does not fit is reported, and requested again. The
responder changes nothing yet: only the initiator knows both sides, what is settled, and whether this is a handover.
"""

from collections.abc import Sequence

import attrs
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.anti_entropy.differences import ENTRY_BYTES, Entry, pack_entries
from dynacache.core.repair.anti_entropy.entry_tags import tags_of, unmatched
from dynacache.core.repair.anti_entropy.leaf_repair import LARGE_RECORD_BYTES
from dynacache.core.repair.anti_entropy.tree_nodes import pack_numbers
from dynacache.core.storage.merkle.listing import Listed


@attrs.define(eq=False)
class Budget:
    """The bytes left in a reply."""

    left_bytes: int
    is_first: bool = True
    is_closed: bool = False

    def admits(self, size_bytes: int) -> bool:
        """Reserve room for an item if it fits. The first always fits, and a large one only alone."""
        if self.is_closed:
            return False
        large = size_bytes > LARGE_RECORD_BYTES
        if not self.is_first and (large or size_bytes > self.left_bytes):
            return False
        self.is_first = False
        self.is_closed = large
        self.left_bytes -= size_bytes
        return True


@attrs.define(eq=False)
class Listing:
    """The reply about some leaves of one partition."""

    context: AntiEntropyContext
    partition: int
    level: int
    missing: list[int] = attrs.field(factory=list)
    """The positions of the initiator's tags that we lack."""

    entries: list[Entry] = attrs.field(factory=list)
    keys: list[bytes | None] = attrs.field(factory=list)
    """The key of each entry, or None for a ghost."""

    more: list[int] = attrs.field(factory=list)

    def fields(self) -> list[object]:
        """Return the wire form."""
        return [self.partition, pack_numbers("I", self.missing), pack_entries(self.entries), self.keys]

    def compare(
        self, leaves: Sequence[int], counts: Sequence[int], tags: Sequence[int], multiplier: int, budget: Budget
    ) -> None:
        """Compare the initiator's tags with our entries, leaf by leaf."""
        context = self.context
        partition = self.partition
        level = self.level
        ours = context.engine.replica.leaf_entries(partition, level, BitMap(leaves), context.port.now_ms)
        context.counters.entries_listed += len(ours)
        by_leaf: dict[int, list[Listed]] = {}
        for each in ours:
            by_leaf.setdefault(each[0], []).append(each)
        first = 0
        for leaf, count in zip(leaves, counts, strict=True):
            mine = by_leaf.get(leaf, [])
            extra, missing = unmatched(tags_of(mine, multiplier), tags[first : first + count])
            size_bytes = sum(ENTRY_BYTES + len(mine[index][6] or b"") for index in extra) + 4 * len(missing)
            if size_bytes and not budget.admits(size_bytes):
                self.more.append(context.forest.node(partition, level, leaf))
            else:
                self.missing += [first + index for index in missing]
                self.entries += [Entry.of(mine[index]) for index in extra]
                self.keys += [mine[index][6] for index in extra]
            first += count
        if first != len(tags):
            raise ValueError(f"entries: got {len(tags)} tags, expected {first}")
