"""`dynacache bench`: run the benchmarks that the options select, and print their results."""

from collections.abc import Callable

from dynacache.bench import anti_entropy, soak, trials
from dynacache.bench.aged.run import measure_aged
from dynacache.bench.application import measure_application
from dynacache.bench.capacity.run import measure_capacity
from dynacache.bench.churn import measure_churn
from dynacache.bench.collections.run import measure_types
from dynacache.bench.expiry import measure_expiry
from dynacache.bench.failover.run import measure_failover
from dynacache.bench.hit_ratio import measure_hit_ratio
from dynacache.bench.http_api import measure_http
from dynacache.bench.invalidation import measure_invalidation
from dynacache.bench.monitoring import measure_monitoring
from dynacache.bench.near_cache import measure_near_cache
from dynacache.bench.options import BenchOptions
from dynacache.bench.overhead import measure_overhead
from dynacache.bench.overload.run import measure_overload
from dynacache.bench.persistence import measure_persistence
from dynacache.bench.redis_protocol import measure_resp
from dynacache.bench.refill import measure_refill
from dynacache.bench.replay import measure_replay
from dynacache.bench.report import log
from dynacache.bench.strong import measure_strong
from dynacache.bench.throughput import measure_throughput
from dynacache.bench.tls import measure_tls
from dynacache.cli.options import OutputOption
from dynacache.cli.output import Result, show
from dynacache.harness.processes import StartFailed, terminate_as_exit
from dynacache.parsing import parse_size

BENCHMARKS: dict[str, Callable[[BenchOptions], Result]] = {
    "hit_ratio": measure_hit_ratio,
    "memory": measure_overhead,
    "expiry": measure_expiry,
    "soak_memory": soak.measure_soak,
    "shift_sizes": soak.measure_size_shift,
    "churn": measure_churn,
    "invalidate": measure_invalidation,
    "monitoring": measure_monitoring,
    "capacity": measure_capacity,
    "application": measure_application,
    "aged": measure_aged,
    "strong": measure_strong,
    "near_cache": measure_near_cache,
    "replay": measure_replay,
    "persistence": measure_persistence,
    "http": measure_http,
    "tls": measure_tls,
    "resp": measure_resp,
    "types": measure_types,
    "exchange": anti_entropy.measure_exchange,
    "rest": anti_entropy.measure_rest,
    "scale": trials.measure_scale,
    "restart_empty": trials.measure_restart_empty,
    "rolling": trials.measure_rolling,
    "refill": measure_refill,
    "failover": measure_failover,
    "overload": measure_overload,
}
"""By the option that selects them, in the order in which they run. They raise StartFailed or ValueError."""

_DEFAULTS = BenchOptions()


def bench(*, options: BenchOptions = _DEFAULTS, output: OutputOption = "table") -> int:
    """Run benchmarks and return the exit code."""
    selected = [measure for option, measure in BENCHMARKS.items() if getattr(options, option)]
    with terminate_as_exit():
        try:
            parse_size(options.limit, "--limit")  # refuse a bad limit before anything runs
            return max(show(measure(options), output) for measure in selected or [measure_throughput])
        except (StartFailed, ValueError) as error:
            log(f"dynacache bench: {error}")
            return 1
