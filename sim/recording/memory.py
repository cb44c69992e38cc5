"""What full stores do without changing a record. ``checkers.evictions`` reads these events."""

import attrs


@attrs.frozen
class Forgetting:
    """A store raised the watermark of a partition. Both times are hybrid timestamps."""

    sequence: int
    at_s: float
    node_id: str
    hybrid_ms: int
    partition: int
    watermark: int
    newest_ghost: int = 0
    """The newest of the ghosts that the store still had in that partition."""


@attrs.frozen
class Declined:
    """A store had no room for a version in a state transfer, or could evict nothing for it."""

    sequence: int
    at_s: float
    node_id: str
    key: bytes
    time: int


@attrs.frozen
class DroppedGhost:
    """A store raised a watermark over a ghost from another replica, instead of keeping it."""

    sequence: int
    node_id: str
    partition: int
    time: int
    oldest_kept: int
    """The timestamp of the oldest ghost of a value in that table, or 0."""
