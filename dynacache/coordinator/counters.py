"""Plain integer counters of one node.

What: one slotted object of integers; a collector, a report or the simulator reads them.

Invariant: counters only grow; gauges are computed when asked for, not kept here.

Why: an integer addition costs 0.04 microseconds, a metrics library call ten to thirty times that.
"""

import attrs

__all__ = ["Counters"]


@attrs.define(eq=False)
class Counters:
    """Events since the start of the node."""

    reads: int = 0
    """Of clients, as are writes; hits and misses are how reads ended, errors what any request was answered with."""
    writes: int = 0
    hits: int = 0
    misses: int = 0
    errors: int = 0
    unavailable: int = 0
    """Errors that say that it cannot be done now."""
    timeouts: int = 0
    """Requests whose deadline passed before enough replicas had answered."""
    forwarded: int = 0
    """Requests passed on to an owner."""
    replica_reads: int = 0
    """Records that other coordinators asked this copy for, and, in `replica_writes`, sent it."""
    replica_writes: int = 0
    hedged_reads: int = 0
    """Times that one more replica was asked, since one was slow."""
    digest_mismatches: int = 0
    """Reads whose replicas did not hold the same version."""
    read_repairs: int = 0
    """Replicas that a read has brought up to date."""
    unrepaired_reads: int = 0
    """Reads that could not bring what they found to as many replicas as their level asks for."""
    sloppy_writes: int = 0
    """Writes sent to stand-ins too."""
    hints_stored: int = 0
    hints_delivered: int = 0
    hints_refused: int = 0
    """There was no room for them; repair visits their partitions first."""
    hints_offered: int = 0
    hints_superseded: int = 0
    hints_expired: int = 0
    hints_lost: int = 0
    stale_tables: int = 0
    """Requests of peers refused because their member table is not ours."""
    skewed_messages: int = 0
    """Refused for a clock too far ahead."""
    old_messages: int = 0
    """Left undone: they were on their way for longer than `max_message_age_ms`."""
    malformed_messages: int = 0
    conflicts_seen: int = 0
    """Reads that found concurrent values."""
    siblings_created: int = 0
    """Merges that left more concurrent values than there had been."""
    siblings_resolved: int = 0
    """Concurrent values that a write has replaced."""
    clocks_pruned: int = 0
    """Vector clocks from which this node removed old actors."""
    late_versions_discarded: int = 0
    """Records from elsewhere of which this copy remembers something newer."""
    clock_refusals: int = 0
    """Requests refused while this node distrusted its clock."""
    late_requests: int = 0
    """Requests that their client had given up before they were read."""
    retried_operations: int = 0
    """Writes that a client sent again and that were only replicated again."""
    scans: int = 0
    reads_held: int = 0
    """Reads that waited until this node knew of the invalidations that a peer knew of."""
    slid: int = 0
    """Lives that a read has renewed; `slides_skipped`: not renewed, as too many were under way."""
    slides_skipped: int = 0
    session_reads: int = 0
    """Reads that a session marked; `session_reads_alone`: those that this copy could answer by itself."""
    session_reads_alone: int = 0

    def snapshot(self) -> dict[str, int]:
        """Return every counter by name."""
        return {field.name: getattr(self, field.name) for field in attrs.fields(Counters)}
