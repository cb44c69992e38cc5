"""The ``repair`` section."""

import attrs

from dynacache.errors import InvalidOption


@attrs.frozen
class RepairConfig:
    """Anti-entropy: the background comparison of replicas by Merkle trees."""

    exchange_interval_s: float = 10.0
    """Interval (±10 %) between comparisons with each peer. Without differences, a comparison is one small round trip.
    """

    walk_interval_s: float = 600.0
    """Interval between full comparisons, which cover all leaves rather than only those known to have changed. A node
    with free memory then also retries what it could not repair. Partitions with a watermark are patrolled instead.
    """

    confirm_s: float = 1.0
    """A leaf is repaired only if it differs in two comparisons this far apart."""

    young_ms: int = 2_000
    """Entries written less than this long ago, except collections, are not repaired."""

    session_limit: int = 2
    """Maximum concurrent comparisons started by one node."""

    repair_bytes_per_s: int = 4 * 1024 * 1024
    """Maximum repair traffic per node, sent and received; at least 65,536."""

    pause_load: float = 0.5
    """Share of the time (0 to 1) for which other work must keep the node busy before repair is limited to a tenth of
    the time. Repair for a lagging or stale node is not limited.
    """

    busy_pause_s: float = 1.0
    """Longest pause between repair steps while the load is above ``pause_load``. Repair never stops completely."""

    answer_timeout_ms: int = 10_000
    """How long to wait for a peer before abandoning a comparison."""

    def __attrs_post_init__(self) -> None:
        """Check that numbers are positive and the confirmation fits between two exchanges."""
        for field in attrs.fields(RepairConfig):
            value = getattr(self, field.name)
            if value <= 0:
                raise InvalidOption(f"repair.{field.name}: got {value}, expected a number above 0")
        if self.repair_bytes_per_s < 65_536:
            raise InvalidOption(f"repair.repair_bytes_per_s: got {self.repair_bytes_per_s}, expected at least 65536")
        if self.confirm_s > self.exchange_interval_s:
            raise InvalidOption(
                f"repair.confirm_s: got {self.confirm_s}, expected at most exchange_interval_s"
                f" ({self.exchange_interval_s})"
            )
