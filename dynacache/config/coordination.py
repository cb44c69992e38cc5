"""The ``coordination`` section."""

import attrs

from dynacache.errors import InvalidOption


@attrs.frozen
class CoordinationConfig:
    """Timeouts and limits of request coordination."""

    read_timeout_ms: int = 1_000
    """Default timeout of reads."""

    write_timeout_ms: int = 2_000
    """Default timeout of writes."""

    longest_timeout_ms: int = 60_000
    """Maximum timeout that a client may request."""

    replica_timeout_ms: int = 500
    """How long to wait for a replica before counting a failure and trying a fallback node."""

    pending_limit: int = 100_000
    """Maximum requests in flight at one coordinator. Further requests fail with `Overloaded`."""

    turn_reply_limit_bytes: int = 64 * 1024 * 1024
    """Maximum bytes of values read in one turn of the event loop. Further reads in that turn fail with `Overloaded`."""

    hedge_floor_ms: int = 5
    """Minimum delay before a read is also sent to another replica. The actual delay is four times the first replica's
    mean response time, if that is longer.
    """

    hedge_budget: float = 0.1
    """Maximum fraction of reads that are hedged, so that hedging cannot double the load on a slow cluster."""

    max_clock_skew_ms: int = 500
    """Maximum clock skew. A message whose timestamp is further ahead of the local clock is not merged."""

    max_message_age_ms: int = 5_000
    """Maximum age of a write on arrival. An older replication message is dropped, since its coordinator has stored a
    hint by then. An older client write is refused, since the client has given up or retried elsewhere.
    """

    operation_id_limit: int = 100_000
    """Maximum operation ids remembered to deduplicate retries."""

    operation_id_lifetime_s: float = 60.0
    """Minimum time that an operation id is remembered, unless the limit is reached first."""

    forward_hops: int = 2
    """Maximum number of times that a request is forwarded between nodes."""

    fill_lifetime_ms: int = 600_000
    """How long the fill token of a miss stays valid. Capped at ``storage.gc_grace_min_ms``."""

    tag_epochs_limit: int = 50_000
    """Tag invalidations that each node remembers. Older ones are retired; a node that has missed retired ones evicts
    its older tagged values.
    """

    prefix_epochs_limit: int = 10_000
    """Prefix invalidations (patterns such as ``user:*``) remembered per namespace. Older ones are retired; a node that
    has missed retired ones evicts its older values in that namespace.
    """

    pattern_epochs_limit: int = 128
    """Maximum other pattern invalidations in force per namespace. Further ones are refused for the few seconds that it
    takes to retire the oldest.
    """

    default_read_level: int = 1
    """Default consistency level of reads: ``one`` (1), ``quorum`` (2), ``strict_quorum`` (3) or ``all`` (4)."""

    default_write_level: int = 2
    """Default consistency level of writes."""

    def __attrs_post_init__(self) -> None:
        """Check that bounds are positive."""
        for field in attrs.fields(CoordinationConfig):
            value = getattr(self, field.name)
            if value <= 0:
                raise InvalidOption(f"coordination.{field.name}: got {value}, expected a number above 0")
