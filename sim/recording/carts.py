"""What the workload of carts records."""

import attrs

from .history import Outcome


@attrs.frozen
class Visit:
    """A read of a cart with its siblings, and the write that had its context. An audit only reads."""

    key: bytes
    action: str
    number: int
    """The value of a set."""
    read: tuple[int, ...]
    outcome: Outcome
    was_retried: bool = False
