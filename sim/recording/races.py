"""What the workload of late writes records."""

import attrs


@attrs.frozen
class Race:
    """A write that met a pause, whose key was then overwritten with an acknowledgement, and later read at ``all``."""

    key: bytes
    write: str
    node: str
    """Where the write was sent first."""
    found: bytes | str | None
    """The payload that the read returned, None for a miss, or the error for a key of another type."""
