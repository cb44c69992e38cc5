"""What a replica has of a partition, so that the source of a state transfer sends only the rest.

Full replicas evict and forget different entries, so nearly all their Merkle leaves differ, although most of their
entries are equal. An inventory therefore has the hash of each entry, for one range of tree positions at a time.
"""

import attrs


@attrs.frozen
class Inventory:
    """The contributions of some records and ghosts before the tree position ``end``."""

    end: int
    records: frozenset[int]
    ghosts: frozenset[int]
