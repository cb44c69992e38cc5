"""The options of `dynacache bench`."""

from pathlib import Path
from typing import Annotated, Literal

import attrs
from cyclopts import Group, Parameter

from dynacache.cli.connection import Connection, variable
from dynacache.cli.options import DURATION, LEVEL, SIZE, Flag, LevelName, check_ranges
from dynacache.common.parsing import parse_size

_Level = Annotated[LevelName, LEVEL]
_Fault = Literal["kill", "pause", "slow", "rolling", "unplug", "isolate", "link"]
_OTHER_BENCHMARKS = Group("Other benchmarks", sort_key=lambda *_: 1)
_Benchmark = Annotated[Flag, Parameter(group=_OTHER_BENCHMARKS)]
_ROUNDS_WITH_REDIS = 7


@Parameter(name="*")
@attrs.frozen
class BenchOptions:
    """The options of `dynacache bench`."""

    server: Annotated[tuple[str, ...], Parameter(name=["--server", "-s"], negative=(), show_default=False)] = (
        attrs.field(default=(), repr=False)
    )
    """Measure the running cluster at this address instead of starting one."""
    secret_file: Path | None = None
    """File whose first line is the running cluster's secret. Default: DYNACACHE_SECRET_FILE or DYNACACHE_SECRET."""
    tls_ca: Annotated[Path | None, variable("DYNACACHE_TLS_CA")] = None
    """Measure the running cluster's throughput over TLS, and trust the certificate authorities in this file."""
    nodes: int = 3
    """Number of nodes to start."""
    memory: _Benchmark = False
    """Memory overhead per entry and garbage collection pauses, with --entries entries."""
    refill: _Benchmark = False
    """Rate at which a restarted node of three gets --keys (200,000) values of --value-bytes (1024) back, idle and under
    --rate (500) reads per second, and the latency of those reads.
    """
    failover: _Benchmark = False
    """Failed calls, waiting and lost writes while one of three hosts fails for --seconds (15), beside Redis Sentinel
    and Redis Cluster. Needs redis-server and the `bench` extra.
    """
    fault: Annotated[tuple[_Fault, ...], Parameter(negative=(), show_default=False)] = ()
    """The fault for --failover; repeatable. Default: all. The last three need Linux, root and iproute2."""
    aged: _Benchmark = False
    """Latency, hit ratio and CPU time of nodes of --limit that have long been full, under skewed cache-aside requests
    at --rate (1,000) for --seconds (20). Includes nodes with free memory, and Redis if installed.
    """
    limit: str = "512MiB"
    """Memory limit of each node for --aged."""
    capacity: _Benchmark = False
    """CPU time per request of each protocol, and the nodes needed for each --rate (100,000 and 1,000,000 requests per
    second). One node gets a core to itself. Redis and HTTP requests use the default levels. Then the p50, p99 and
    p99.9 of hits under a fixed load, with room and full, for 20 times --seconds each. Includes Redis if installed.
    """
    application: _Benchmark = False
    """Calls per second of the Python clients, one call at a time, beside redis-py on Redis and, if installed, Valkey.
    Also beside dogpile.cache and Django's Redis backend. Needs redis-server and the `bench` extra. Runs 7 --rounds of
    0.3 --seconds for each call.
    """
    hit_ratio: Annotated[tuple[Path, ...], Parameter(negative=(), show_default=False, group=_OTHER_BENCHMARKS)] = ()
    """Hit ratio of each eviction policy on this trace (one key per line, optionally followed by its size), against
    exact LRU, the optimum and the libraries of the `bench` extra; repeatable.
    """
    entries: int = 1_000_000
    """Number of entries for --memory."""
    against: Literal["redis"] | None = None
    """Also measure Redis and, if installed, Valkey, as one primary and two replicas with WAIT 1 after each SET."""
    connections: int = 50
    """Total number of client connections."""
    depth: Annotated[tuple[int, ...], Parameter(negative=(), show_default=False)] = ()
    """Pipeline depth; repeatable. Default: 1 and 16."""
    value_bytes: Annotated[int | None, SIZE] = None
    """Value size, or its mean where sizes vary. Default: 512; 1024 for throughput with --rate; 64 with --memory."""
    read_share: float | None = None
    """Fraction of requests that are reads. Default: reads and writes are measured separately, or 0.8 with --rate."""
    read_level: _Level = "quorum"
    """Consistency level of reads."""
    write_level: _Level = "quorum"
    """Consistency level of writes."""
    keys: int | None = None
    """Number of distinct keys, all written in advance. Default: 10,000."""
    zipf: float = 0.0
    """Zipf exponent of key popularity; 0 for uniform."""
    trace: Path | None = None
    """Take the keys from this trace (one key per line; plain, .gz or .xz)."""
    rate: Annotated[tuple[float, ...], Parameter(negative=(), show_default=False)] = ()
    """Send a fixed number of requests per second (open loop); repeatable. Default: as many as possible."""
    seconds: Annotated[float | None, DURATION] = None
    """Duration of a round. Default: 1.5."""
    requests: int = 0
    """Finish a round after this many requests instead of --seconds."""
    rounds: int | None = None
    """Number of rounds. Default: 3, or 7 with --against."""
    seed: int = 1
    """Random seed."""

    @property
    def address(self) -> str:
        """The first node named by --server."""
        return Connection(self.server).addresses[0]

    def read_secret(self) -> str:
        """Return the secret of the running cluster. A cluster started for the bench has none."""
        return Connection(self.server, self.secret_file).resolved().secret if self.server else ""

    def value_size(self, default: int = 512) -> int:
        """Return --value-bytes, or a benchmark's default."""
        return default if self.value_bytes is None else self.value_bytes

    @property
    def limit_bytes(self) -> int:
        """--limit as a number."""
        return parse_size(self.limit, "--limit")

    @property
    def keys_wanted(self) -> int:
        """Keys to draw from."""
        return self.keys or 10_000

    @property
    def seconds_wanted(self) -> float:
        """Length of a round."""
        return self.seconds or 1.5

    @property
    def rounds_wanted(self) -> int:
        """Rounds to run."""
        return self.rounds or (_ROUNDS_WITH_REDIS if self.against else 3)

    def __attrs_post_init__(self) -> None:
        check_ranges(self, nodes=(1, 64), entries=(1000, 100_000_000), keys=(100, 1_000_000), zipf=(0.0, 10.0))
        check_ranges(self, connections=(1, 10_000), depth=(1, 127), rate=(1.0, 1e6), read_share=(0.0, 1.0))
        check_ranges(self, value_bytes=(0, 1024 * 1024), seconds=(0.1, 3600.0), requests=(0, 10**9), rounds=(1, 1000))
