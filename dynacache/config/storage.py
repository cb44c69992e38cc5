"""The ``storage`` section."""

from typing import Any

import attrs

from dynacache.errors import InvalidOption

__all__ = ["EVICTION_POLICIES", "StorageSettings"]

EVICTION_POLICIES = ("s3fifo", "lru", "lfu", "ttl", "random", "noeviction")
"""The names of the eviction policies."""


def _share(_: Any, attribute: "attrs.Attribute[float]", value: float) -> None:
    if not 0 < value <= 0.5:
        raise InvalidOption(f"storage.{attribute.name}: got {value}, expected a fraction above 0 and at most 0.5")


def _positive(_: Any, attribute: "attrs.Attribute[int]", value: int) -> None:
    if value < 1:
        raise InvalidOption(f"storage.{attribute.name}: got {value}, expected a number above 0")


@attrs.frozen
class StorageSettings:
    """The store of one node: size, eviction and tombstones."""

    limit_bytes: int = attrs.field(default=256 * 1024 * 1024, validator=_positive)
    """Size limit of the store, including tombstones and indexes. Used only if ``memory.limit_bytes`` is 0. Hints, the
    interpreter (about 65 MiB) and space not yet reclaimed (up to 6 %) need memory in addition.
    """

    eviction: str = attrs.field(default="s3fifo")
    """Default eviction policy: ``s3fifo``, ``lru`` (sampled), ``lfu`` (for workloads whose popular keys are stable),
    ``ttl`` (soonest expiry, sampled), ``random`` or ``noeviction``. A full ``noeviction`` store refuses writes but
    still serves reads and deletes.
    """

    tombstone_share: float = attrs.field(default=0.125, validator=_share)
    """Fraction of the limit for tombstones. Beyond it the oldest are evicted behind a watermark. A larger share means
    fewer misses after a replica was unreachable. Under ``noeviction``, writes leave this share free for deletes, and a
    tombstone is evicted only after every owner has received it.
    """

    ghost_share: float = attrs.field(default=0.03, validator=_share)
    """Share of the limit for ghosts, the 30-byte entries that remember evicted versions. Beyond it the oldest are
    discarded behind a watermark. A larger share means less anti-entropy work on a full cache."""

    gc_grace_min_ms: int = attrs.field(default=60 * 60 * 1000, validator=_positive)
    """Minimum age at which a tombstone is collected once every replica has it. Must exceed the hint lifetime plus the
    longest timeout and the clock skew.
    """

    gc_grace_max_ms: int = attrs.field(default=24 * 60 * 60 * 1000, validator=_positive)
    """Age at which a tombstone is collected even if a replica lacks it; must be the same on all nodes. A replica that
    has not synced for 80 % of this time is stale: its misses count as *unknown*, and it discards its older entries when
    it reaches an up-to-date replica.
    """

    largest_value_bytes: int = attrs.field(default=16 * 1024 * 1024, validator=_positive)
    """Maximum size of an encoded value."""

    collect_count: int = attrs.field(default=1_000, validator=_positive)
    """Entries examined per slice of background cleanup. Each takes 1 to 2 microseconds, and requests wait for the
    slice.
    """

    def __attrs_post_init__(self) -> None:
        """Check the rules between fields."""
        if self.eviction not in EVICTION_POLICIES:
            expected = ", ".join(EVICTION_POLICIES)
            raise InvalidOption(f"storage.eviction: got {self.eviction!r}, expected one of {expected}")
        if self.gc_grace_max_ms < self.gc_grace_min_ms:
            raise InvalidOption(
                f"storage.gc_grace_max_ms: got {self.gc_grace_max_ms}, expected at least gc_grace_min_ms"
                f" ({self.gc_grace_min_ms})"
            )
