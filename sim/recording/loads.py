"""What is recorded of ``get_or_load``. Times are virtual seconds."""

import attrs


@attrs.frozen
class LoaderRun:
    """One run of a loader. Its result is its ``number``."""

    number: int
    key: bytes
    asked_s: float
    """When the last read before it was sent."""
    begin_s: float
    end_s: float
    lease: bool | None
    """Whether that read was granted the lease; None if the lease was shared."""
    node: str
    """The node that answered that read."""


@attrs.frozen
class LoadCall:
    """A call that returned the result of a run, or (None) a delete at level ``all`` that succeeded."""

    key: bytes
    begin_s: float
    end_s: float
    result: int | None
