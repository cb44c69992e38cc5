"""`dynacache bench`: run the benchmarks that the options select, and print their results."""

from collections.abc import Callable

from dynacache.cli.bench.aged.run import measure_aged
from dynacache.cli.bench.application import measure_application
from dynacache.cli.bench.capacity.run import measure_capacity
from dynacache.cli.bench.failover.run import measure_failover
from dynacache.cli.bench.hit_ratio import measure_hit_ratio
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.overhead import measure_overhead
from dynacache.cli.bench.refill import measure_refill
from dynacache.cli.bench.report import log
from dynacache.cli.bench.throughput import measure_throughput
from dynacache.cli.harness.processes import StartFailed, terminate_as_exit
from dynacache.cli.options import OutputOption
from dynacache.cli.output import Result, show
from dynacache.common.parsing import parse_size

BENCHMARKS: dict[str, Callable[[BenchOptions], Result]] = {
    "hit_ratio": measure_hit_ratio,
    "memory": measure_overhead,
    "capacity": measure_capacity,
    "application": measure_application,
    "aged": measure_aged,
    "refill": measure_refill,
    "failover": measure_failover,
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
