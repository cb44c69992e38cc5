"""The functions that the node passes to state transfer."""

from collections.abc import Callable

from dynacache.types import NodeId

Fresh = Callable[[int, bytes, bytes], bytes | None]
"""(partition, key, record) -> what of the record was not superseded by something this node has witnessed and no longer
holds; None when nothing is left of it."""

HintsFor = Callable[[NodeId], int]
"""How many hints this node keeps for another one."""

Ended = Callable[[int, int], None]
"""(partition, since_ms): a partition is complete; by the hybrid clock its first copy was begun at ``since_ms``."""
