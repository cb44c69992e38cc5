"""Measures the tables of docs/benchmarks.md afresh: ``python -m docs.measure TRACES``. Run it on an idle machine.

Each table is written as soon as it is complete, and the README's figures are then derived from that page.
"""

import argparse
import importlib.metadata
import os
import platform
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import attrs

from docs.measure.balanced_http import measure_balanced_http
from docs.measure.builds import measure_builds
from docs.measure.failover import FIGURES, summarise_runs
from docs.measure.features import measure_features
from docs.measure.headline import USUAL_LOAD, derived_blocks
from docs.measure.overload import tabulate_spikes
from docs.measure.protocols import measure_protocols
from docs.measure.redis_protocol import measure_commands
from docs.measure.tables import TITLES, compared, markdown, number, quotient, write_block
from dynacache.bench.aged.run import measure_aged
from dynacache.bench.application import run_calls, run_rows
from dynacache.bench.application_servers import plain_servers
from dynacache.bench.failover.our_system import Dynacache
from dynacache.bench.failover.run import measure_failover
from dynacache.bench.hit_ratio import measure_hit_ratio
from dynacache.bench.http_api import measure_http
from dynacache.bench.load.generator import fill
from dynacache.bench.options import BenchOptions
from dynacache.bench.overload.run import measure_overload
from dynacache.bench.replay import run_replay
from dynacache.bench.report import log
from dynacache.bench.rounds import Calls, changed, cluster_job, run_checked, run_rounds, summarise
from dynacache.bench.running import run_tool
from dynacache.bench.server_overhead import measure_servers
from dynacache.bench.systems import our_cluster, rival_programs
from dynacache.bench.throughput import filled_jobs, load_fields
from dynacache.cli.output import plural
from dynacache.extensions.loading import build_name
from dynacache.harness.processes import terminate_as_exit
from dynacache.node.admin.release import RELEASE
from dynacache.types import Level

_TRACES = {"web07": "Web application", "cdn": "CDN", "sprite": "File system", "two-pools": "Two pools", "loop": "Loop"}
_BATCHES = ("get_many of 5", "set_many of 5", "get_many of 100", "set_many of 100")
_POLICIES = ("s3fifo", "lru", "lfu")
_QUICK = {"rounds": 1, "seconds": 0.1, "keys": 500, "entries": 5000, "requests": 200, "connections": 4}
_LOADS = {"one request at a time": (0, 1), USUAL_LOAD: (16, 1), "a pipeline of 32 per node": (1, 32)}
"""The connections per node, or 0 for one in all, and their depth."""
_AGED = {
    "p50_ms": "Get, p50 in ms",
    "p99_ms": "Get, p99 in ms",
    "hit_percent": "Hits, %",
    "entries": "Entries per server",
    "cpu_us": "CPU per request, µs",
    "idle_cores": "Cores used just after the load",
    "failed": "Failed requests",
}

_Tables = Iterator[tuple[str, str]]


@attrs.frozen
class Run:
    """What the command line asks for."""

    traces: Path
    is_quick: bool
    rounds: int | None
    """Replaces each section's own number of rounds."""
    is_alone: bool
    """The failover section leaves Redis out."""

    def options(self, **fields: Any) -> BenchOptions:
        """Return the options of one benchmark."""
        if self.rounds:
            fields["rounds"] = self.rounds
        return BenchOptions(**fields | (_QUICK if self.is_quick else {}))


def _with_rounds(table: str, options: BenchOptions) -> str:
    return f"{table}\n\nMedians of {plural(options.rounds_wanted, 'round')} of {options.seconds_wanted:g} s."


def _with_release(text: str) -> str:
    """The tables behind the README are measured for each release, and the others less often."""
    return f"{text} Measured with dynacache {RELEASE} ({build_name()} build)."


def machine(_: Run) -> _Tables:
    """The hardware and the versions."""
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    versions = [f"CPython {platform.python_version()}"]
    for name, program in rival_programs().items():
        said = run_tool(program, "--version", timeout_s=10)
        versions.append(f"{TITLES[name]} {re.findall(r'v=([0-9.]+)', said)[0]}")
    versions.append(f"redis-py {importlib.metadata.version('redis')}")
    versions += [f"{name} {importlib.metadata.version(name)}" for name in ("hiredis", "cashews")]
    versions.append(f"dynacache {RELEASE} ({build_name()} build)")
    yield (
        "machine",
        f"Measured on {os.cpu_count()} cores of {(*models, platform.machine())[0]}, with {', '.join(versions)}.",
    )


def application(run: Run) -> _Tables:
    """Single calls from Python."""
    options = run.options(rounds=15, seconds=0.3)
    found, _ = run_calls(options, with_near_cache=True)
    singles = {call: sides for call, sides in found.items() if call not in _BATCHES}
    yield "application", _with_release(_call_rates(singles, options))


def batches(run: Run) -> _Tables:
    """Calls with several keys from Python."""
    options = run.options(rounds=15, seconds=0.3)
    with plain_servers(options) as systems:
        found = run_rows(options, systems, _BATCHES)
    yield "batches", _with_release(_call_rates(found, options))


def _call_rates(found: dict[str, dict[str, list[Calls]]], options: BenchOptions) -> str:
    rates = {
        call: {side: [each.rate for each in rounds] for side, rounds in sides.items()} for call, sides in found.items()
    }
    return _with_rounds(compared("Calls per second", rates), options)


def aged(run: Run) -> _Tables:
    """A cache that has long been full."""
    size = {"value_bytes": 32_768, "rate": (100,)} if run.is_quick else {}
    rows = measure_aged(run.options(limit="128MiB", **size)).record["aged"]
    systems = [TITLES.get(row["system"], row["system"]) for row in rows]
    cells = [[title, *(number(row[name]) if row[name] else 0 for row in rows)] for name, title in _AGED.items()]
    yield "aged", markdown(["Figure", *systems], cells) + "\n\nResults of one run."


def native(run: Run) -> _Tables:
    """Throughput of the native protocol."""
    options = run.options(rounds=3, seconds=1, against="redis")
    with filled_jobs(options) as (jobs, _):
        cases = {
            f"{name}, depth {depth}": changed(jobs, depth=depth, read_share=share, wait="batch")
            for name, share in (("SET", 0.0), ("GET", 1.0))
            for depth in (1, 16)
        }
        rates = run_rounds(cases, options.rounds_wanted, lambda job: run_checked(job).rate)
    yield "throughput", _with_rounds(compared("Requests per second", rates), options)


def latency(run: Run) -> _Tables:
    """Latency of the native protocol at a fixed rate."""
    options = run.options(rounds=3, seconds=1, against="redis")
    with filled_jobs(options) as (jobs, _):
        steady = changed(jobs, rate=500 if run.is_quick else 5000, read_share=0.8)
        levels = {"default levels": changed(steady, read_level=Level.ONE), "reads at `quorum`": steady}
        found = run_rounds(levels, options.rounds_wanted, run_checked)
    latencies = {
        f"{name}, {case}": {side: [getattr(each, f"{name}_ms") for each in rounds] for side, rounds in sides.items()}
        for case, sides in found.items()
        for name in ("p50", "p99")
    }
    yield "latency", _with_release(_with_rounds(compared("Milliseconds", latencies), options))


def resp(run: Run) -> _Tables:
    """The Redis protocol."""
    options = run.options(rounds=5, seconds=1)
    yield "resp", _with_release(_with_rounds(compared("Requests per second", measure_commands(options)), options))


def builds(run: Run) -> _Tables:
    """Pure Python beside the compiled build."""
    options = run.options(rounds=3, seconds=1)
    cells = [(load, number(share)) for load, share in measure_builds(options).items()]
    yield "builds", _with_rounds(markdown(["Load", "Share of the compiled rate"], cells), options)


def http(run: Run) -> _Tables:
    """The HTTP API."""
    rows = measure_http(run.options(rounds=3, seconds=1, read_level="one")).record["http"]
    cells = []
    for row in rows:
        case = f"{row['operation']}, {plural(row['connections'], 'connection')}"
        cells.append((case, number(row["requests_per_s"]), number(row["p99_ms"])))
    yield "http", markdown(["Request", "Per second", "p99, ms"], cells)


def balanced_http(run: Run) -> _Tables:
    """The HTTP API behind a load balancer, on a small and a large cluster."""
    options = run.options(rounds=3, seconds=2, keys=2000)
    rows = [
        (f"{size} nodes, {load}", number(cost.rate), number(cost.p99_ms), number(cost.cpu_us))
        for size in ((3, 4) if run.is_quick else (3, 12))
        for load, cost in measure_balanced_http(attrs.evolve(options, nodes=size)).items()
    ]
    yield "balanced-http", _with_rounds(markdown(["Load", "Per second", "p99, ms", "CPU, µs"], rows), options)


def replay(run: Run) -> _Tables:
    """A cached function."""
    case, sides, _ = run_replay(run.options(replay=run.traces / "web07.txt.xz"), with_synchronous=False)
    rates = {side: [part["calls"] / part["seconds"] for part in parts] for side, parts in sides.items()}
    yield "replay", compared("Calls per second", {case: rates}, "cashews, client-side cache")


def features(run: Run) -> _Tables:
    """What TLS, a data directory and a strong namespace cost."""
    shares = measure_features(run.options(rounds=3, seconds=1, keys=2000))
    cells = [(feature, "no measurable cost" if share.median >= 1 else share) for feature, share in shares]
    yield "features", markdown(["Feature", "Share of the plain rate"], cells)


def capacity(run: Run) -> _Tables:
    """CPU time per request on a small and a large cluster."""
    small, large = (1, 4) if run.is_quick else (3, 16)
    options = run.options(rounds=3, seconds=1.0, read_level="one")
    cpu_us = {}
    for size in (small, large):  # one cluster at a time, because they would share the cores
        with our_cluster(attrs.evolve(options, nodes=size)) as cluster:
            job = cluster_job(options, cluster, **load_fields(options) | {"value_bytes": 1024})
            fill(job)
            jobs = {
                load: attrs.evolve(job, read_share=0.8, connections=per_node * size or 1, depth=depth)
                for load, (per_node, depth) in _LOADS.items()
            }
            (found,) = run_rounds({f"{size} nodes": jobs}, options.rounds_wanted, run_checked).values()
        cpu_us[size] = {load: summarise(outcomes).server_cpu_us or 0.0 for load, outcomes in found.items()}
    rows = []
    for load in _LOADS:
        small_us, large_us = (number(cpu_us[size][load]) for size in (small, large))
        rows.append((load, small_us, large_us, quotient(large_us, small_us)))
    yield "cpu", markdown(["Load", f"µs on {small} nodes", f"µs on {large} nodes", "Ratio"], rows)


def protocols(run: Run) -> _Tables:
    """CPU time per request of each protocol, without and with forwarding."""
    small, large = (3, 4) if run.is_quick else (3, 12)
    options = run.options(rounds=3, seconds=1, keys=2000)
    small_us, large_us = (measure_protocols(attrs.evolve(options, nodes=size)) for size in (small, large))
    rows = [(request, number(small_us[request]), number(large_us[request])) for request in small_us]
    table = markdown(["Request", f"µs on {small} nodes", f"µs on {large} nodes"], rows)
    method = "As in the previous table, background work is included, and values have 1 KB on average."
    yield "protocols", f"{_with_rounds(table, options)} {method}"


def memory(run: Run) -> _Tables:
    """Bytes per entry."""
    rows = measure_servers(run.options())
    names = [TITLES.get(name := row["server"].partition("-server")[0], name) for row in rows]
    yield (
        "memory",
        markdown(["", *names], [["Bytes per entry", *(round(row["resident_overhead_bytes"]) for row in rows)]]),
    )


def hit_ratios(run: Run) -> _Tables:
    """The eviction policies, at 5% of each trace's keys."""
    traces = ["web07"] if run.is_quick else list(_TRACES)
    options = run.options(hit_ratio=tuple(run.traces / f"{name}.txt.xz" for name in traces))
    shown = {"optimum": "Optimum", "exact lru": "Exact LRU", **{name: f"`{name}`" for name in _POLICIES}}
    measured, rows = measure_hit_ratio(options, [0.05], _POLICIES).record["measured"], []
    for trace in traces:
        ratios = {
            row["system"]: row["hit_ratio"] for row in measured if (row["trace"], row["unit"]) == (trace, "entries")
        }
        best = max(ratio for name, ratio in ratios.items() if name not in shown)
        rows.append([_TRACES[trace], *(f"{100 * ratio:.1f}" for ratio in (*map(ratios.get, shown), best))])
    yield "hit-ratios", markdown(["Hits, %", *shown.values(), "Best library"], rows)


def failover(run: Run) -> _Tables:
    """One failing host."""
    runs = run.options(rounds=3).rounds_wanted
    rows = []
    for seed in range(1, runs + 1):
        options = run.options(seed=seed, fault=("slow",) if run.is_quick else ())
        result = measure_failover(options, [Dynacache]) if run.is_alone else measure_failover(options)
        rows += result.record["failover"]
    table = markdown(["Fault", "System", *FIGURES.values()], summarise_runs(rows))
    method = "Results of one run." if runs == 1 else f"Medians of {runs} runs, with their range."
    yield "failover", _with_release(f"{table}\n\n{method}")


def overload(run: Run) -> _Tables:
    """A spike of writes."""
    options = run.options(rounds=3)
    table = tabulate_spikes(measure_overload(options).record["overload"])
    yield "overload", f"{table}\n\nMedians of {plural(options.rounds_wanted, 'round')}, with their range."


SECTIONS = {
    section.__name__: section
    for section in (
        machine,
        application,
        batches,
        aged,
        native,
        latency,
        resp,
        builds,
        http,
        balanced_http,
        capacity,
        protocols,
        replay,
        memory,
        features,
        hit_ratios,
        failover,
        overload,
    )
}


def _derive() -> None:
    for name, text in derived_blocks().items():
        write_block(name, text)


def main() -> None:
    """Run the sections. One that fails does not stop the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    traces = f"a folder with NAME.txt.xz for each of {', '.join(_TRACES)}; only replay and hit_ratios read it"
    parser.add_argument("traces", type=Path, nargs="?", default=Path("traces"), help=traces)
    only = "the sections to run; with none, only derive the README's figures again"
    parser.add_argument("--only", nargs="*", choices=SECTIONS, default=list(SECTIONS), help=only)
    parser.add_argument("--rounds", type=int, help="rounds in every section, instead of its own number")
    parser.add_argument("--quick", action="store_true", help="try everything at a tiny size, and change no page")
    parser.add_argument("--alone", action="store_true", help="run failover without Redis, and change no page")
    arguments = parser.parse_args()
    run = Run(arguments.traces, arguments.quick, arguments.rounds, arguments.alone)
    changes_pages = not (run.is_quick or run.is_alone)
    failed = []
    if changes_pages:
        _derive()
    with terminate_as_exit():
        for section in arguments.only:
            began_s = time.monotonic()
            try:
                for name, text in SECTIONS[section](run):
                    sys.stdout.write(f"{name}\n\n{text}\n\n")
                    sys.stdout.flush()
                    if changes_pages:
                        write_block(name, text)
                        _derive()
            except Exception as error:  # the other systems' clients have errors of their own
                failed.append(section)
                log(f"{section} failed: {error!r}")
            log(f"{section} took {time.monotonic() - began_s:.0f} s")
    sys.exit(f"failed; repeat with --only {' '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
