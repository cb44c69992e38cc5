"""What the replicas have answered to one read, and whether that makes a quorum.

A replica answers with a record, "absent", "evicted" or "unknown". All but "unknown" count toward the consistency level.
A warming or stale replica answers "unknown", and may add its record. An update counts warming owners all the same
if nothing better can be had, because they stay warming for as long as another owner is dead.

A replica that holds nothing abstains on a record below its watermark, because it may have evicted a newer version.
"""

from typing import NamedTuple

import attrs

from dynacache.core.runtime.routes import Target
from dynacache.core.runtime.tally import required_answers
from dynacache.types import Level, NodeId


class StaleAnswer(NamedTuple):
    """The record of a replica that may have missed deletes."""

    record: bytes
    cutoff: int
    """Versions older than this timestamp may have been deleted, and their tombstones reaped."""


@attrs.define(eq=False)
class Answers:
    """The answers to one read, by node. They include the coordinator's own."""

    owners: tuple[NodeId, ...]
    """The owners that serve reads of the key."""
    asked: dict[NodeId, Target] = attrs.field(factory=dict)
    """Every peer to which the read was sent."""
    records: dict[NodeId, bytes] = attrs.field(factory=dict)
    """The records of complete replicas."""
    absent: list[NodeId] = attrs.field(factory=list)
    evicted: dict[NodeId, int] = attrs.field(factory=dict)
    """The timestamp of the version that each replica evicted, or 0 if it is not known."""
    watermarks: dict[NodeId, int] = attrs.field(factory=dict)
    """The watermarks of the replicas that hold nothing and may have evicted the key."""
    unknown: list[NodeId] = attrs.field(factory=list)
    incomplete: dict[NodeId, bytes] = attrs.field(factory=dict)
    """The records of warming and stale replicas."""
    stale: dict[NodeId, StaleAnswer] = attrs.field(factory=dict)
    """The answers of stale replicas. They are merged last."""
    unmerged: list[NodeId] = attrs.field(factory=list)
    """The replicas whose records could not be merged with the others."""
    counts_warming: bool = False

    def count(self) -> int:
        """Return how many answers count toward the consistency level."""
        return len(self.records) + len(self.absent) + len(self.evicted)

    def needed(self, level: int) -> int:
        """Return how many answers a consistency level needs. A miss at level ``one`` needs two."""
        owner_count = len(self.owners)
        if level == Level.ONE:
            return 1 if self.records else min(2, owner_count)
        return required_answers(level, owner_count)

    def counted_nodes(self) -> list[NodeId]:
        """Return the nodes whose answers count, including fallback nodes."""
        return [*self.records, *self.absent, *self.evicted]

    def has_all_owners(self) -> bool:
        """Return whether every owner has given an answer that counts."""
        return len(self._counted_owners()) == len(self.owners)

    def has_majority(self, time: int) -> bool:
        """Return whether a majority of the owners has answered without abstaining on a record with this timestamp."""
        votes = sum(self.watermarks.get(node_id, 0) <= time for node_id in self._counted_owners())
        return votes >= required_answers(Level.QUORUM, len(self.owners))

    def warming_owners(self) -> list[NodeId]:
        """Return the owners that have answered with all that they hold, but may lack older writes."""
        unusable = {*self.stale, *self.unmerged}
        return [node_id for node_id in self.unknown if node_id in self.owners and node_id not in unusable]

    def count_warming(self) -> None:
        """Treat the answers of the `warming_owners` as those of complete replicas."""
        self.counts_warming = True
        for node_id in self.warming_owners():
            self.unknown.remove(node_id)
            if node_id in self.incomplete:
                self.records[node_id] = self.incomplete.pop(node_id)
            else:
                self.absent.append(node_id)

    def newest_evicted(self) -> int:
        """Return the newest timestamp that a replica remembers evicting, or 0."""
        return max(self.evicted.values(), default=0)

    def assume_evicted(self, time: int) -> None:
        """Change "absent" to "evicted" where a watermark covers ``time``, so that read repair undoes no eviction."""
        for node_id in self.absent.copy():
            if self.watermarks.get(node_id, 0) >= time:
                self.absent.remove(node_id)
                self.evicted[node_id] = 0

    def _counted_owners(self) -> list[NodeId]:
        return [node_id for node_id in self.counted_nodes() if node_id in self.owners]
