"""Counts the acknowledgements of one quorum.

During a ring change a write needs a quorum in each of several owner sets. Each node counts at most once, and so does
each owner: a fallback node's answer counts instead of the owner it replaces, never in addition.
"""

from collections.abc import Iterable, Sequence

import attrs

from dynacache.types import Level, NodeId

# Looking up an enum member is too slow for the hot path.
_ONE = int(Level.ONE)
_ALL = int(Level.ALL)


def required_answers(level: int, owner_count: int) -> int:
    """Return how many distinct answers a level needs among ``owner_count`` owners (1 to ``owner_count``)."""
    if level == _ONE:
        return 1
    if level == _ALL:
        return owner_count
    return owner_count // 2 + 1


@attrs.define(eq=False)
class Tally:
    """Answers counted per owner set."""

    owner_sets: tuple[frozenset[NodeId], ...]
    """The distinct sets of owners."""
    required: tuple[int, ...]
    """The answers needed in each set, in the same order."""
    covered: set[NodeId] = attrs.field(factory=set)
    """The owners that have answered, directly or through a fallback node."""
    owner_by_node: dict[NodeId, NodeId] = attrs.field(factory=dict)
    """For each node that has answered, the owner that it counts for."""

    @classmethod
    def at_level(cls, level: int, owner_sets: Sequence[Iterable[NodeId]]) -> "Tally":
        """Return an empty tally for a consistency level; equal owner sets count once."""
        distinct = tuple(dict.fromkeys(frozenset(owners) for owners in owner_sets))
        return cls(distinct, tuple(required_answers(level, len(owners)) for owners in distinct))

    def add(self, node_id: NodeId, stands_for: NodeId) -> bool:
        """Count a node's answer on behalf of an owner, and return whether the quorum is reached."""
        if node_id not in self.owner_by_node:
            self.owner_by_node[node_id] = stands_for
            self.covered.add(stands_for)
        return self.won()

    def won(self) -> bool:
        """Return whether every owner set has its answers."""
        covered = self.covered
        for owners, needed in zip(self.owner_sets, self.required, strict=True):
            if len(owners & covered) < needed:
                return False
        return True
