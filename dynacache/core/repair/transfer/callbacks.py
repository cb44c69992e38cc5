"""The functions that the node passes to state transfer."""

from collections.abc import Callable

from dynacache.types import NodeId

Fresh = Callable[[int, bytes, bytes], bytes | None]
"""(partition, key, record) -> the part of the record that no ghost here supersedes, or None."""

HintsFor = Callable[[NodeId], int]
"""How many hints this node keeps for another one."""

Ended = Callable[[int, int], None]
"""(partition, since_ms): a partition is complete as of the hybrid millisecond at which its first transfer started."""
