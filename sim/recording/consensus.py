"""What clients saw of a strong namespace and of locks. Times are seconds on one clock."""

import math
from typing import Any

import attrs


@attrs.frozen
class Action:
    """One call that succeeded or has an unknown outcome. Calls that failed definitely are left out."""

    name: str
    action: str
    """The client's method."""
    call_s: float
    returned_s: float = math.inf
    """Infinite if the outcome is unknown."""
    value: Any = None
    result: Any = None
    demanded: Any = None
    """For a compare-and-set, the value that had its version."""
    ttl_s: float | None = None


@attrs.define
class Tenure:
    """One acquisition of a lock. Its holder relied on it from ``granted_s`` until ``ends_s``."""

    name: str
    token: int
    call_s: float
    granted_s: float
    ends_s: float


@attrs.define
class ConsensusHistory:
    """Everything that the checker needs."""

    actions: list[Action] = attrs.field(factory=list)
    tenures: list[Tenure] = attrs.field(factory=list)
    unavailable: str = ""
    """Why the acceptors did not work after the faults had ended."""
