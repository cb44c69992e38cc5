"""`dynacache bench`: choose the benchmarks from the options and print their results."""

import sys
from collections.abc import Iterator

from dynacache.bench.application import measure_application
from dynacache.bench.availability.churn import churn
from dynacache.bench.availability.scenarios import run_trials
from dynacache.bench.capacity import measure_capacity
from dynacache.bench.collections.report import types_report
from dynacache.bench.collections.run import measured_types
from dynacache.bench.eviction import hit_ratio
from dynacache.bench.eviction.report import hit_ratio_report
from dynacache.bench.expiry.live import expire
from dynacache.bench.expiry.report import expiry_report
from dynacache.bench.http_api import measure_http
from dynacache.bench.invalidation import sweep
from dynacache.bench.invalidation.report import invalidation_report
from dynacache.bench.isolation import run_isolated
from dynacache.bench.memory.overhead import measure_overhead
from dynacache.bench.memory.report import shift_report, soak_report
from dynacache.bench.memory.size_shift import VALUE_SIZES, shift_sizes
from dynacache.bench.memory.soak import soak
from dynacache.bench.monitoring.run import measure_monitoring
from dynacache.bench.near_cache import measure_near_cache
from dynacache.bench.options import BenchOptions
from dynacache.bench.persistence import measure_persistence
from dynacache.bench.redis_protocol import measure_resp
from dynacache.bench.repair.anti_entropy import exchange_cases, rest_cases
from dynacache.bench.repair.idle import idle_figures
from dynacache.bench.repair.report import exchange_report, rest_report
from dynacache.bench.replay import measure_replay
from dynacache.bench.strong.run import measure_strong
from dynacache.bench.throughput.run import measure_throughput
from dynacache.bench.tls import measure_tls
from dynacache.cli.options import OutputOption
from dynacache.cli.output import Result, show
from dynacache.harness.processes import StartFailed, terminate_as_exit
from dynacache.parsing import parse_size

__all__ = ["bench"]

_DEFAULTS = BenchOptions()


def bench(*, options: BenchOptions = _DEFAULTS, output: OutputOption = "table") -> int:
    """Run benchmarks and return the exit code."""
    with terminate_as_exit():
        try:
            codes = [show(result, output) for result in _selected(options)]
            return max(codes) if codes else show(measure_throughput(options, _log), output)
        except (StartFailed, ValueError) as error:
            print(f"dynacache bench: {error}", file=sys.stderr)
            return 1


def _selected(options: BenchOptions) -> Iterator[Result]:
    """Run each benchmark that a flag selects."""
    limit_bytes = parse_size(options.limit, "--limit")
    if options.hit_ratio:
        yield hit_ratio_report(hit_ratio.measure(options.hit_ratio, _log))
    if options.memory:
        yield measure_overhead(options.entries, 64 if options.value_bytes is None else options.value_bytes, _log)
    if options.expiry:
        yield expiry_report(expire(options.entries, _log))
    if options.soak_memory:
        yield soak_report(soak(limit_bytes, options.seconds or 600.0, _log))
    if options.shift_sizes:
        yield shift_report(limit_bytes, shift_sizes(limit_bytes, options.seconds or 30.0, VALUE_SIZES, _log))
    if options.churn:
        yield churn(options, limit_bytes, _log)
    if options.invalidate:
        yield invalidation_report([run_isolated(sweep.run_here, entries) for entries in (0, options.entries)])
    if options.monitoring:
        yield measure_monitoring(options, _log)
    if options.capacity:
        yield measure_capacity(options, _log)
    if options.application:
        yield measure_application(options, _log)
    if options.strong:
        yield measure_strong(options, _log)
    if options.near_cache:
        yield measure_near_cache(options, _log)
    if options.replay:
        yield measure_replay(options.replay, options, _log)
    if options.persistence:
        yield measure_persistence(options, _log)
    if options.http:
        yield measure_http(options, _log)
    if options.tls:
        yield measure_tls(options, _log)
    if options.resp:
        yield measure_resp(options, _log)
    if options.types:
        yield types_report(measured_types(options, _log))
    if options.exchange:
        _log(f"filling two replicas with {options.entries:,} entries; this takes about a minute per million")
        yield exchange_report(run_isolated(exchange_cases, options.entries))
    if options.rest:
        _log("measuring replicas that evict and replicas whose entries expire")
        yield rest_report(
            run_isolated(rest_cases), idle_figures(options.nodes, options.keys or 30_000, 30.0, "1GiB", _log)
        )
    yield from run_trials(options, _log)


def _log(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
