"""The ``observability`` section."""

import attrs

from dynacache.errors import InvalidOption

__all__ = ["ObservabilityConfig"]

_DELIMITER_LIMIT = 8


@attrs.frozen
class ObservabilityConfig:
    """Key events and miss statistics."""

    key_events: bool = False
    """Allow subscriptions to key events in namespaces that have no settings of their own. Costs nothing without
    subscribers.
    """

    prefix_delimiter: str = ":"
    """Delimiter of the key prefix by which misses are counted: ``user:7`` counts as ``user``."""

    def __attrs_post_init__(self) -> None:
        """Check the delimiter."""
        if not 0 < len(self.prefix_delimiter) <= _DELIMITER_LIMIT:
            expected = f"1 to {_DELIMITER_LIMIT} characters"
            raise InvalidOption(f"observability.prefix_delimiter: got {self.prefix_delimiter!r}, expected {expected}")
