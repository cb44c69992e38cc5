"""A snapshot of one engine's counters and memory use, for metrics, the command line and the simulator."""

import attrs

from dynacache.core.storage.memory.accounting import Usage


@attrs.frozen
class StorageStatistics:
    """Figures of one engine at one moment."""

    entries: int
    """Live records, including expired ones that have not been removed yet."""

    tombstones: int
    ghosts: int
    expiring: int
    """Entries in the wheel."""

    usage: Usage
    limit_bytes: int
    tombstone_limit_bytes: int
    hits: int
    """``get`` that found a live record."""

    misses: int
    """``get`` that found a tombstone or nothing."""

    evicted: int
    expired: int
    invalidated: int
    """Records that were invalidated, wholly or in part."""

    reaped: int
    reaped_early: int
    """Of those reaped, the tombstones that every owner was known to hold before the grace limit."""

    witnessed: int
    """Versions from other replicas that were kept only as ghosts."""

    refused: int
    """Writes refused for lack of memory or for their size."""

    mappings_refused: int
    """Requests for memory that the system refused, including probes of the headroom."""

    has_ceiling: bool
    """Whether such refusals hold ``limit_bytes`` down."""

    discarded: int
    """Concurrent values discarded for a newer one in last-write-wins namespaces."""

    forgetful_partitions: int
    """Partitions that have a watermark."""

    tombstones_evicted: int
    """Tombstones discarded because they exceeded their share of memory."""

    unconfirmed_evicted: int
    """Values evicted because other replicas may have forgotten a newer version or an invalidation."""
