"""The input and output of the load generator.

A job determines every byte that is sent, so two systems see the same keys and values in the same order.
"""

from collections.abc import Sequence

import attrs


@attrs.frozen
class Job:
    """One run of the load generator."""

    dialect: str
    """``dynacache``, ``redis`` or ``http``."""
    targets: tuple[tuple[str, int], ...]
    """Host and port of each server; connections are spread over them in turn."""
    connections: int = 50
    depth: int = 1
    """Requests sent together on one connection, answered before the next are sent. Open loop ignores it."""
    value_bytes: int = 512
    has_mixed_sizes: bool = attrs.field(default=False, kw_only=True)
    """Each key has a size of its own, and ``value_bytes`` is their mean."""
    ttl_s: int = attrs.field(default=0, kw_only=True)
    read_share: float = 0.0
    read_level: int = 2
    write_level: int = 2
    wait: str = "each"
    """Redis only: WAIT 1 after ``each`` SET, after each ``batch`` of them, or ``none``."""
    key_count: int = 10_000
    namespace: str = attrs.field(default="", kw_only=True)
    zipf_exponent: float = 0.0
    trace: str = ""
    """Path of a trace; empty draws keys by the exponent."""
    owners: tuple[int, ...] = (0,)
    """For each partition, the position of the target that gets its requests."""
    sequence: bool = False
    """Send every key once, in order, then stop (filling before a measurement)."""
    seed: int = 1
    warmup_s: float = 0.3
    seconds: float = 1.5
    requests: int = 0
    """Stop after this many measured requests; 0 to stop after `seconds`."""
    rate: float = 0.0
    """Requests per second of an open loop; 0 for a closed loop."""
    timeout_s: float = 5.0
    """The run fails if no server replies for this long."""
    watch: tuple[int, ...] = ()
    """Ids of the processes whose CPU time is measured."""
    secret: str = attrs.field(default="", repr=False)
    tls_ca: str = ""
    """Path of the CA file; empty for no TLS."""


@attrs.frozen
class Outcome:
    """What one run measured after its warm-up. In a closed loop, a latency is that of a whole batch."""

    requests: int
    failures: int
    misses: int
    seconds: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    server_cpu_s: float
    """Of all watched processes; 0 if unavailable."""
    generator_cpu_s: float
    late_ms: float = 0.0
    """Open loop: 99th percentile of how late the generator itself sent. Latencies include it."""
    unanswered: int = 0
    """Open loop: requests without a reply at the end."""

    @property
    def rate(self) -> float:
        """Requests per second."""
        return self.requests / self.seconds if self.seconds else 0.0


def percentile(values: Sequence[float], share: float) -> float:
    """Return a percentile by nearest rank, or 0 without values."""
    return sorted(values)[min(len(values) - 1, int(share * len(values)))] if values else 0.0


@attrs.frozen
class Batch:
    """Encoded requests that are sent together."""

    data: bytes
    count: int
    reply_bytes: int
    """Length of the replies if every read hits and every write succeeds."""
    kinds: str = ""
    """The kind of each expected reply, for dialects whose replies carry no request id."""
