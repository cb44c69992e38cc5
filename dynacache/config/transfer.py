"""The ``transfer`` section."""

from typing import Any

import attrs

from dynacache.errors import InvalidOption

PAGE_LIMIT_BYTES = 256 * 1024
"""Maximum size of a page, unless it holds a single larger value."""


@attrs.frozen
class TransferConfig:
    """State transfer: copying whole partitions to a new or restarted node."""

    bytes_per_s: int = 128 * 1024 * 1024
    """Maximum total transfer rate of a node, in each direction. Each record counts as 1 KiB extra, for its CPU cost.
    A node that serves clients uses less, according to the CPU time that it has to spare, but at least 5%.
    ``dynacache handoff limit`` changes it at runtime.
    """

    source_bytes_per_s: int = 96 * 1024 * 1024
    """Maximum transfer rate from one source node."""

    page_bytes: int = attrs.field(default=128 * 1024)
    """Size of one page. Larger pages need fewer round trips, but clients wait while one is read or merged. Pages
    grow up to fourfold, to at most 256 KiB, while their source answers slowly.
    """

    @page_bytes.validator
    def _check_page_bytes(self, _: Any, value: int) -> None:
        if not 4_096 <= value <= PAGE_LIMIT_BYTES:
            raise InvalidOption(f"transfer.page_bytes: got {value}, expected 4096 to {PAGE_LIMIT_BYTES}")

    sources_limit: int = 4
    """Maximum number of nodes to transfer from at once."""

    snapshot_limit: int = 16
    """Maximum key snapshots that a source keeps open for receivers. Further receivers must retry."""

    snapshot_idle_s: float = 30.0
    """Drop a key snapshot after it has been idle this long. The receiver then restarts that partition."""

    pull_timeout_ms: int = 10_000
    """How long to wait for a page before requesting it again."""

    patience_s: float = 5.0
    """If a partition has too few complete replicas, how long to wait without progress on the others before settling for
    the data that they have.
    """

    hints_wait_s: float = 60.0
    """In that case, the maximum wait for hints that other nodes hold for this node."""

    def __attrs_post_init__(self) -> None:
        """Check that bounds are positive."""
        for field in attrs.fields(TransferConfig):
            value = getattr(self, field.name)
            if value <= 0:
                raise InvalidOption(f"transfer.{field.name}: got {value}, expected a number above 0")
