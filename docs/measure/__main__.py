"""Measures the tables of docs/benchmarks.md afresh: ``python -m docs.measure TRACES``. Run it on an idle machine.

Each table is written as soon as it is complete, and the README's figures are then derived from that page.

It needs the ``bench`` extra, ``redis-server``, ``redis-benchmark``, ``valkey-server`` and ``memcached``. The zones and
the network faults need root and ``iproute2``. The hit ratios need a folder of traces, whose names ``--help`` gives.

The systems take turns in several rounds, and a table gives the median of each. A ratio divides the medians before they
are rounded. Ratios depend on the processor, so compare releases only on one machine.

Unless a section says otherwise, values have 256 to 768 bytes and a TTL. The benchmarks of rates, latency and CPU time
first invalidate one tag, so that the nodes check every write against a marker. One in ten of their increments and hash
sets creates its key.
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

from docs.measure.entries import count_entries
from docs.measure.failover import tabulate_runs
from docs.measure.features import CPU_COLUMN, FEATURES, PLAIN, measure_feature
from docs.measure.headline import derived_blocks
from docs.measure.processor import describe_processor
from docs.measure.redis_protocol import measure_commands
from docs.measure.sequences import measure_sequences
from docs.measure.tables import TITLES, compared, markdown, number, quotient, write_block
from docs.measure.zones import run as zone_run
from docs.measure.zones.network import zone_network
from dynacache.cli.bench.aged.run import measure_aged
from dynacache.cli.bench.application import require, run_calls, run_rows
from dynacache.cli.bench.application_libraries import LIBRARIES
from dynacache.cli.bench.application_servers import plain_servers
from dynacache.cli.bench.capacity.hit_load import PERCENTILES
from dynacache.cli.bench.capacity.hits import WINDOW_ROUNDS, measure_hits
from dynacache.cli.bench.capacity.run import measure_costs
from dynacache.cli.bench.failover.our_system import Dynacache
from dynacache.cli.bench.failover.run import measure_failover
from dynacache.cli.bench.hit_ratio import measure_hit_ratio
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import log
from dynacache.cli.bench.rounds import Calls, changed, run_checked, run_rounds
from dynacache.cli.bench.running import run_tool
from dynacache.cli.bench.server_overhead import measure_servers
from dynacache.cli.bench.systems import rival_programs
from dynacache.cli.bench.throughput import filled_jobs
from dynacache.cli.harness.processes import terminate_as_exit
from dynacache.cli.output import plural
from dynacache.common.extensions.loading import is_compiled
from dynacache.core.node.admin.release import RELEASE
from dynacache.types import Level

_TRACES = {"web07": "Web application", "cdn": "CDN", "sprite": "File system", "two-pools": "Two pools", "loop": "Loop"}
_BATCHES = ("get_many of 5", "set_many of 5", "get_many of 100", "set_many of 100")
_POLICIES = ("s3fifo", "lru", "lfu")
_QUICK = {"rounds": 1, "seconds": 0.1, "keys": 500, "entries": 5000, "requests": 200, "connections": 4}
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
    """Tables are measured at different times, so each names its release."""
    return f"{text} Measured with dynacache {RELEASE}."


def machine(_: Run) -> _Tables:
    """The hardware and the versions."""
    processor = describe_processor(Path("/proc/cpuinfo").read_text())
    versions = [f"CPython {platform.python_version()}"]
    for name, program in rival_programs().items():
        said = run_tool(program, "--version", timeout_s=10)
        versions.append(f"{TITLES[name]} {re.findall(r'v=([0-9.]+)', said)[0]}")
    versions.append(f"redis-py {importlib.metadata.version('redis')}")
    versions += [f"{name} {importlib.metadata.version(name)}" for name in ("hiredis", "Django", "dogpile.cache")]
    yield "machine", f"Measured on {os.cpu_count()} cores of {processor}, with {', '.join(versions)}."


def application(run: Run) -> _Tables:
    """Single calls from Python.

    Calls use the default levels, and redis-py has hiredis. They go round 2,000 keys, 1,000 counters and 1,000 hashes of
    20 fields, and each write changes a value's size. Skewed keys follow Zipf's law with exponent 1.4, so the most
    popular one gets a third of the reads. Every ``add`` stores a new key, for which Redis gets ``SET NX EX``. Every
    ``delete`` removes a stored one.

    The row with a near cache compares that local hit with a network call to Redis. dogpile.cache has its distributed
    lock, and Django's Redis backend its defaults. Waking another core takes much of a call's time.

    In the last two rows, each server has filled its 128 MiB, and the client uses TLS with a token or Redis user that is
    limited to a prefix. dynacache's nodes also use TLS among themselves, and Redis's replicas do not.
    """
    options = run.options(rounds=15, seconds=0.3)
    for library in LIBRARIES:
        require("the table", library.package)
    found, _ = run_calls(options, with_near_cache=True)
    singles = {call: sides for call, sides in found.items() if call not in _BATCHES}
    yield "application", _with_release(_call_rates(singles, options))


def batches(run: Run) -> _Tables:
    """Calls with several keys from Python.

    Redis gets a pipeline for ``set_many``, because the much faster ``MSET`` takes no TTL.
    """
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
    """A cache that has long been full.

    An asyncio client gets keys, and sets those that miss. Of its requests, 4% are overwrites and 1% are deletes. Keys
    follow Zipf's law with exponent 0.9, over eight times as much data as the limit, and a tenth of the gets are for new
    keys. Values average 1 KiB. A fifth have a TTL of 10 seconds, and the rest an hour.

    Each system first gets the same 716,000 requests in bulk. Then 1,000 requests a second start on a fixed schedule for
    20 seconds, after a warm-up. A get's latency counts from when it was due, and CPU time is the sum over the servers.

    Redis has ``allkeys-lfu``, and about the same resident memory as a full node. It holds more entries, because the
    interpreter takes over half of so small a node. So the last row fills servers of 1 GiB, with sets alone.

    A request costs more CPU time than in `capacity`: it includes the set after a miss, and at this low rate few
    requests share a turn or the background work.
    """
    size = {"value_bytes": 32_768, "rate": (100,)} if run.is_quick else {}
    rows = measure_aged(run.options(limit="128MiB", **size)).record["aged"]
    systems = [TITLES.get(row["system"], row["system"]) for row in rows]
    cells = [[title, *(number(row[name]) if row[name] else "0" for row in rows)] for name, title in _AGED.items()]
    ours, theirs = count_entries(128 << 20, 32_768) if run.is_quick else count_entries(1 << 30, 1_024)
    cells.append(["Entries per server of 1 GiB", number(ours), "", number(theirs)])
    yield "aged", _with_release(markdown(["Figure", *systems], cells) + "\n\nResults of one run.")


def latency(run: Run) -> _Tables:
    """Latency of the native protocol at a fixed rate.

    Requests go to all nodes over 50 connections. Latency counts from the time when a request was due, so it includes
    queueing. Reads at ``quorum`` ask two replicas.
    """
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


def hits(run: Run) -> _Tables:
    """The latency of hits on a server with its own core.

    The server is one of three nodes, or the Redis primary. Requests arrive at random times, 80% of them gets, at the
    default levels. The other nodes' gets are left out. There are 60,000 keys of skewed popularity, with values of 0.5
    to 1.5 KB. A fifth of the sets expire after 4 seconds. A full server holds about half of the keys, and Redis then
    has ``allkeys-lfu``.

    Latency runs from the sending of a request until the kernel has the reply. The load generator never waits for a
    server, so a stall delays every request that meets it. If the generator itself falls behind, its schedule slips.
    """
    options = run.options()
    rows = measure_hits(options)
    cells = []
    for row in rows:
        case = f"{TITLES.get(row['system'], row['system'])}, {'full' if row['full'] else 'with room'}"
        if row["failed"] or not row["hits"] or row["full"] != bool(row["evicted"]):
            raise ValueError(f"{case}: the load did not run as planned: {row}")
        cells.append([case, *(number(row[name]) for name in PERCENTILES)])
    method = (
        f"Results of one run of {WINDOW_ROUNDS * options.seconds_wanted:g} s, "
        f"with at least {min(row['hits'] for row in rows):,} hits in each row. "
        f"The schedule slipped by up to {max(row['slipped_percent'] for row in rows):g}%."
    )
    yield "hits", _with_release(f"{markdown(['Milliseconds', 'p50', 'p99', 'p99.9'], cells)}\n\n{method}")


def zones(run: Run) -> _Tables:
    """Three zones, with and without local reads.

    Each zone is a network namespace with a node, a Redis server and a Python caller, with no delay between them.
    Callers take turns, with values of 1,000 bytes. For the tail of the hits, each zone then makes 300 calls per second
    at random times, ten gets to a set.
    """
    options = run.options(rounds=7, seconds=0.15)
    hits_s = 1 if run.is_quick else 15
    with zone_network() as network:
        costs = zone_run.measure_calls(network, options.rounds_wanted, options.seconds_wanted)
        yield "zones", _with_release(_with_rounds(zone_run.tabulate_calls(costs), options))
        hits_ms = {case: zone_run.measure_hits(network, case, hits_s) for case in zone_run.HIT_SETUPS}
    yield "zone-hits", zone_run.describe_hits(hits_ms)


def features(run: Run) -> _Tables:
    """The cost of TLS, a data directory, a strong namespace and the pure build.

    CPU time is that of all nodes, at 2,000 native requests per second and the default levels, with 80% reads and values
    of 1 KB. The rate of sets is the highest that 50 connections reach. Under ``always``, it depends on the disk.
    """
    options = run.options(rounds=3, seconds=1.5, read_level="one", rate=(200,) if run.is_quick else (2000,))
    rows = []
    for name in FEATURES:
        found = measure_feature(options, name)
        rows.append([name, *(quotient(rounds[name], rounds[PLAIN], "{:.2f}".format) for rounds in found)])
        log(", ".join(rows[-1]))
    table = markdown(["Ratio to a plain cluster", CPU_COLUMN, "Sets per second"], rows)
    yield "features", _with_release(_with_rounds(table, options))


def resp(run: Run) -> _Tables:
    """The Redis protocol.

    ``SET EX`` and ``GET`` use 1,000 keys with 512 bytes each. Each round of ``INCR``, ``LPUSH`` and ``HSET`` starts on
    new keys, and lasts for at least 10,000 requests. ``LPUSH`` and ``ZADD`` write short values to one key. The commands
    run in the order of the table, at the default levels.
    """
    options = run.options(rounds=5, seconds=1)
    yield "resp", _with_release(_with_rounds(compared("Requests per second", measure_commands(options)), options))


def sequences(run: Run) -> _Tables:
    """The CPU time of all servers for the sequences that Redis libraries send.

    Sixteen connections to one node repeat a sequence on 32 keys, most of which were renewed or deleted before. Another
    client is blocked meanwhile. Redis waits for no replica.
    """
    options = run.options(rounds=5, connections=16)
    table = compared("CPU time, µs", measure_sequences(options))
    yield "sequences", _with_release(f"{table}\n\nMedians of {plural(options.rounds_wanted, 'round')}.")


def capacity(run: Run) -> _Tables:
    """The CPU time of a request, and the nodes that a rate needs.

    It draws a load for the whole cluster, and sends only the requests that involve the node with its own core, at
    random times. That node's time includes system calls, replication and background work. The CPU time in the table is
    that of the lower estimate. The nodes have room, and use loopback without TLS or a data directory.
    """
    options = run.options(rounds=3, seconds=2.0, read_level="one", nodes=4 if run.is_quick else 16, connections=200)
    rows = [
        (
            row["load"][0].upper() + row["load"][1:],
            number(row["mix_cpu_us"]),
            " to ".join(map(str, sorted({row["nodes_for_100000"], row["most_for_100000"]}))),
        )
        for row in measure_costs(options)
    ]
    table = markdown(["Protocol", "CPU per request, µs", "Nodes for 100,000/s"], rows)
    yield "cpu", _with_release(_with_rounds(table, options))


def memory(run: Run) -> _Tables:
    """Bytes per entry.

    One server gets 1,000,000 entries with 39-byte keys, 64-byte values and a TTL.
    """
    rows = measure_servers(run.options())
    names = [TITLES.get(name := row["server"].partition("-server")[0], name) for row in rows]
    table = markdown(["", *names], [["Bytes per entry", *(round(row["resident_overhead_bytes"]) for row in rows)]])
    yield "memory", _with_release(f"{table}\n\nResults of one run.")


def hit_ratios(run: Run) -> _Tables:
    """The eviction policies, at 5% of each trace's keys.

    The libraries are cachetools, theine and moka. The traces are not in this repository.
    """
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
    table = markdown(["Hits, %", *shown.values(), "Best library"], rows)
    yield "hit-ratios", _with_release(f"{table}\n\nResults of one run.")


def failover(run: Run) -> _Tables:
    """One failing host.

    Four threads share a client with its default timeouts. Each makes 25 calls a second on its own keys: 60% gets, 25%
    sets and 15% increments. A paused host gets SIGSTOP, and a slow one runs for 50 ms in every 400. In a rolling
    restart, Redis primaries get a manual failover first.

    The failing host has a Redis primary, because losing only a replica would cost Sentinel's clients nothing.
    redis-py's ``master_for`` does not retry by default. With retries it outlasts a crash, but can keep writing to a
    former primary. ``min-replicas-to-write`` trades lost writes for failed calls, and shorter timeouts would trade
    waiting for needless failovers.
    """
    runs = run.options(rounds=3).rounds_wanted
    rows = []
    for seed in range(1, runs + 1):
        options = run.options(seed=seed, fault=("slow",) if run.is_quick else ())
        result = measure_failover(options, [Dynacache]) if run.is_alone else measure_failover(options)
        rows += result.record["failover"]
    table = tabulate_runs(rows)
    method = "Results of one run." if runs == 1 else f"Medians of {runs} runs."
    yield "failover", _with_release(f"{table}\n\n{method}")


SECTIONS = {
    section.__name__: section
    for section in (
        machine,
        application,
        batches,
        aged,
        latency,
        hits,
        zones,
        resp,
        sequences,
        capacity,
        features,
        memory,
        hit_ratios,
        failover,
    )
}


def _derive() -> None:
    for name, text in derived_blocks().items():
        write_block(name, text)


def main() -> None:
    """Run the sections. One that fails does not stop the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    traces = f"a folder with NAME.txt.xz for each of {', '.join(_TRACES)}; only hit_ratios reads it"
    parser.add_argument("traces", type=Path, nargs="?", default=Path("traces"), help=traces)
    only = "the sections to run; with none, only derive the README's figures again"
    parser.add_argument("--only", nargs="*", choices=SECTIONS, default=list(SECTIONS), help=only)
    parser.add_argument("--rounds", type=int, help="rounds in every section, instead of its own number")
    parser.add_argument("--quick", action="store_true", help="try everything at a tiny size, and change no page")
    parser.add_argument("--alone", action="store_true", help="run failover without Redis, and change no page")
    arguments = parser.parse_args()
    run = Run(arguments.traces, arguments.quick, arguments.rounds, arguments.alone)
    changes_pages = not (run.is_quick or run.is_alone)
    if changes_pages and arguments.only and not is_compiled():
        parser.error("the manual's figures are those of the compiled build; run `just build` first")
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
