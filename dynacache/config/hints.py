"""The ``hints`` section."""

import attrs

from dynacache.errors import InvalidOption


@attrs.frozen
class HintConfig:
    """Hinted handoff: writes kept for unreachable replicas. At a limit, a fallback node refuses new writes."""

    target_limit_bytes: int = 64 * 1024 * 1024
    """Maximum size of the hints for one node."""

    target_limit_count: int = 200_000
    """Maximum number of hints for one node."""

    limit_bytes: int = 256 * 1024 * 1024
    """Maximum size of all hints."""

    lifetime_ms: int = 30 * 60 * 1000
    """Age at which a hint is dropped, if an owner has the write. In the last quarter, it is offered to all owners."""

    settle_s: float = 5.0
    """How long a node must be reachable before its hints are replayed, so that a flapping node is left alone."""

    replay_batch_count: int = 100
    """Hints per replay message."""

    replay_bytes_per_s: int = 1024 * 1024
    """Maximum replay rate to one node, to protect it while it recovers."""

    def __attrs_post_init__(self) -> None:
        """Check that bounds are positive."""
        for field in attrs.fields(HintConfig):
            value = getattr(self, field.name)
            if value <= 0:
                raise InvalidOption(f"hints.{field.name}: got {value}, expected a number above 0")
