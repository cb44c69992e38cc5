"""A node's event counters. They are plain integers because a metrics library call is too slow for the hot path."""

import attrs


@attrs.define(eq=False)
class Counters:
    """Events since the start of the node."""

    reads: int = 0
    """Client reads. Each one that succeeds ends as a hit or a miss."""
    writes: int = 0
    hits: int = 0
    misses: int = 0
    uncounted_misses: int = 0
    """Misses that are not in ``misses``, as when another node or an earlier read has counted them."""
    errors: int = 0
    unavailable: int = 0
    """Errors that tell the client to retry later or elsewhere."""
    timeouts: int = 0
    """Requests whose deadline passed before enough replicas had answered."""
    forwarded: int = 0
    """Requests passed on to an owner."""
    replica_reads: int = 0
    """Records that other coordinators read from this replica; `replica_writes` counts those they wrote."""
    replica_writes: int = 0
    hedged_reads: int = 0
    """Extra replicas asked because one was slow."""
    digest_mismatches: int = 0
    """Reads whose replicas did not hold the same version."""
    read_repairs: int = 0
    """Replicas that a read has brought up to date."""
    unrepaired_reads: int = 0
    """Reads whose repair did not reach a write quorum."""
    sloppy_writes: int = 0
    """Writes that were also sent to fallback nodes."""
    hints_stored: int = 0
    hints_delivered: int = 0
    hints_refused: int = 0
    """Hints without room. Anti-entropy visits their partitions first."""
    hints_offered: int = 0
    hints_superseded: int = 0
    hints_expired: int = 0
    hints_lost: int = 0
    stale_tables: int = 0
    """Peer requests refused because the member tables differ."""
    skewed_messages: int = 0
    """Messages refused because their timestamp is too far ahead."""
    old_messages: int = 0
    """Messages dropped because they are older than `max_message_age_ms`."""
    malformed_messages: int = 0
    conflicts_seen: int = 0
    """Reads that found concurrent values."""
    siblings_created: int = 0
    """Concurrent values that writes and merges have added to this node's replicas."""
    siblings_resolved: int = 0
    """Concurrent values that they have replaced."""
    clocks_pruned: int = 0
    """Vector clocks from which this node removed old actors."""
    late_versions_discarded: int = 0
    """Incoming records for which this replica remembers a newer version."""
    clock_refusals: int = 0
    """Requests refused while this node distrusted its clock."""
    late_requests: int = 0
    """Requests that had timed out at the client before they were read."""
    cross_partition_refusals: int = 0
    """Redis scripts and transactions refused because their keys are in different partitions."""
    collection_size_refusals: int = 0
    """Writes refused because their collection would exceed its size limit."""
    script_size_refusals: int = 0
    """Redis scripts and transactions refused for their work, time or memory."""
    request_size_refusals: int = 0
    """Requests refused for the size of a value, a key, a message or an HTTP body."""
    direct_additions: int = 0
    direct_deletes: int = 0
    direct_sets: int = 0
    """Sets that the direct write has served."""
    retried_operations: int = 0
    """Retried writes that were replicated again without creating a version."""
    scans: int = 0
    reads_held: int = 0
    """Reads that waited for this node to learn a peer's invalidations."""
    slid: int = 0
    """Sliding TTLs renewed; `slides_skipped` counts those skipped because too many renewals were running."""
    slides_skipped: int = 0
    session_reads: int = 0
    """Reads in a session; `session_reads_alone` counts those that the local replica answered alone."""
    session_reads_alone: int = 0

    def snapshot(self) -> dict[str, int]:
        """Return every counter by name."""
        return {field.name: getattr(self, field.name) for field in attrs.fields(Counters)}
