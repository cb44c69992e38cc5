"""The ``observability`` section."""

import attrs

from dynacache.errors import InvalidOption

_DELIMITER_LIMIT = 8
_NAMESPACES_LIMIT = 1_000
_SLOW_LIMIT_MS = 3_600_000


@attrs.frozen
class ObservabilityConfig:
    """Key events, miss statistics and metrics."""

    key_events: bool = False
    """Allow subscriptions to key events in namespaces that have no settings of their own. Costs nothing without
    subscribers.
    """

    prefix_delimiter: str = ":"
    """Delimiter of the key prefix by which misses and sizes are grouped: ``user:7`` counts as ``user``."""

    metrics: bool = True
    """Count and time requests, and evaluate alerts. If false, ``/metrics``, the dashboard's charts and ``dynacache
    alerts`` have no data from this node.
    """

    namespace_labels: int = 20
    """Namespaces that get their own label in ``/metrics``, in order of first use. The rest share ``(other)``."""

    hot_key_reads_per_s: int | None = None
    """Reads per second at one node from which clients spread a key's reads over its replicas, however idle the
    node is. If unset, they do so from 250, and only while the node is busy. 0 turns spreading off.
    """

    slow_request_ms: float = 10.0
    """Duration from which a request enters the node's slow log. It includes the wait for other nodes."""

    def __attrs_post_init__(self) -> None:
        """Check ranges."""
        if self.hot_key_reads_per_s is not None and self.hot_key_reads_per_s < 0:
            raise InvalidOption(
                f"observability.hot_key_reads_per_s: got {self.hot_key_reads_per_s}, expected 0 or more"
            )
        if not 0 <= self.slow_request_ms <= _SLOW_LIMIT_MS:
            expected = f"0 to {_SLOW_LIMIT_MS}"
            raise InvalidOption(f"observability.slow_request_ms: got {self.slow_request_ms}, expected {expected}")
        if not 0 <= self.namespace_labels <= _NAMESPACES_LIMIT:
            expected = f"0 to {_NAMESPACES_LIMIT}"
            raise InvalidOption(f"observability.namespace_labels: got {self.namespace_labels}, expected {expected}")
        if not 0 < len(self.prefix_delimiter) <= _DELIMITER_LIMIT:
            expected = f"1 to {_DELIMITER_LIMIT} characters"
            raise InvalidOption(f"observability.prefix_delimiter: got {self.prefix_delimiter!r}, expected {expected}")
