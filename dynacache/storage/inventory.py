"""What a replica has of a partition, so that the source of a state transfer sends only the rest.

Full replicas evict and forget different entries, so nearly all their Merkle leaves differ, although most of their
entries are equal. An inventory therefore has the hash of each entry, for one range of tree positions at a time.
"""

import attrs

from dynacache.storage.eviction.ghost_shard import GHOST_CONTRIBUTION_AT, Ghost
from dynacache.storage.merkle.contributions import DELETED
from dynacache.storage.store import Store
from dynacache.storage.tables import PREFIX_END


@attrs.frozen
class Inventory:
    """The contributions of some records and ghosts before the tree position ``end``."""

    end: int
    records: frozenset[int]
    ghosts: frozenset[int]

    @classmethod
    def of(cls, store: Store, partition: int, first: int, count: int) -> "Inventory":
        """List about ``count`` entries from a tree position on."""
        span = PREFIX_END * count // max(1, store.count_of(partition))
        end = min(PREFIX_END, first + max(1, span))
        contribution = store.index.contribution
        records = [contribution(key, record) for key, record in store.versions(partition, first, end)]
        ghosts = [ghost[GHOST_CONTRIBUTION_AT] & ~DELETED for ghost in store.ghosts.between(partition, first, end)]
        return cls(end, frozenset(records), frozenset(ghosts))

    def covers_ghost(self, ghost: Ghost) -> bool:
        """Return whether the replica holds or remembers the version of another replica's ghost."""
        contribution = ghost[GHOST_CONTRIBUTION_AT] & ~DELETED
        return contribution in self.ghosts or contribution in self.records
