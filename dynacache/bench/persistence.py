"""`dynacache bench --persistence`: one node with a data directory, beside one Redis server with an append-only file.

Restart times run from the start of the process to its first answer, with the files in the page cache.
"""

import contextlib
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, cast

import attrs

from dynacache.bench import redis_servers
from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import RedisLink, start_server
from dynacache.bench.targets import Target, with_targets
from dynacache.bench.throughput.rounds import Case, ratio_of, run_rounds, summarise
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import ProcessGroup, StartFailed, free_ports
from dynacache.server.pauses import RECENT_S

__all__ = ["measure_persistence"]

_POLICIES: Final = ("memory", "everysec", "always")
_ROUND_S = 1.0
_ENTRY_VALUE_BYTES = 64
_TIMEOUT_S = 600.0
_LOSS_PERCENT = 20
_TIMES_REDIS = 10
_GROWTH = 1.5
"""The most that the time per entry may rise from a quarter of the entries to all of them."""
_PAUSE_MS = 10

_Log = Callable[[str], None]


def measure_persistence(options: BenchOptions, log: _Log) -> Result:
    """Run the benchmark. Raises StartFailed."""
    throughput = _throughput(options, log)
    counts = options.entries // 4, options.entries
    ours, snapshot = _restart_node(counts, log)
    theirs = _restart_redis(counts, log) if redis_servers.is_installed() else [None, None]
    restarts = [
        {"entries": count, "dynacache_s": round(own_s, 2), "redis_s": redis_s and round(redis_s, 2)}
        for count, own_s, redis_s in zip(counts, ours, theirs, strict=True)
    ]
    targets = [
        Target(f"everysec, depth {row['depth']}: % slower", round(100 - 100 * row["of_memory"], 1), _LOSS_PERCENT)
        for row in throughput
        if (row["system"], row["fsync"]) == ("dynacache", "everysec")
    ]
    if theirs[1]:
        targets.append(Target("restart: times Redis", round(ours[1] / theirs[1], 1), _TIMES_REDIS))
    targets += [
        Target("restart: growth of the time per entry", round(ours[1] / ours[0] / 4, 2), _GROWTH),
        Target("longest pause during a snapshot, ms", snapshot["pause_ms"], _PAUSE_MS),
        Target("failed requests", sum(row["failures"] for row in throughput), 0),
    ]
    tables = [_table("SET on one server", throughput), _table("restart", restarts), _table("snapshot", [snapshot])]
    return with_targets({"throughput": throughput, "restarts": restarts, "snapshot": snapshot}, tables, targets)


def _table(title: str, rows: list[dict[str, Any]]) -> Table:
    cells = tuple(tuple("" if cell is None else str(cell) for cell in row.values()) for row in rows)
    return Table(title, tuple(name.replace("_", " ") for name in rows[0]), cells)


def _node(policy: str, memory: str) -> contextlib.AbstractContextManager[LocalCluster]:
    """A node runs in a temporary directory, so its relative data directory is removed with it."""
    settings = [] if policy == "memory" else ["persistence.data_dir=data", f"persistence.fsync={policy}"]
    return running_cluster(1, memory, settings)


def _redis_options(policy: str) -> list[str]:
    return [] if policy == "memory" else ["--appendonly", "yes", "--appendfsync", policy]


def _job(dialect: str, port: int, **fields: Any) -> Job:
    return Job(dialect, (("127.0.0.1", port),), wait="none", warmup_s=0.2, **fields)


def _throughput(options: BenchOptions, log: _Log) -> list[dict[str, Any]]:
    shape = {
        "connections": options.connections,
        "key_count": options.keys_wanted,
        "seconds": options.seconds or _ROUND_S,
    }
    shape["value_bytes"] = 512 if options.value_bytes is None else options.value_bytes
    depths, jobs = options.depth or (16,), {}
    with contextlib.ExitStack() as stack:
        group = stack.enter_context(ProcessGroup())
        for policy in _POLICIES:
            cluster = stack.enter_context(_node(policy, "1GiB"))
            jobs[f"dynacache {policy}"] = _job("dynacache", cluster.ports[0], watch=(cluster.children[0].pid,), **shape)
        for policy in _POLICIES if redis_servers.is_installed() else ():
            (port,) = free_ports(1)
            child = start_server(group, port, *_redis_options(policy))
            jobs[f"redis {policy}"] = _job("redis", port, watch=(child.pid,), **shape)
        cases = [Case(f"depth {d}", {name: attrs.evolve(job, depth=d) for name, job in jobs.items()}) for d in depths]
        found = run_rounds(cases, options.rounds_wanted, run_generator, log)
    rows = []
    for depth, sides in zip(depths, found.values(), strict=True):
        for name, outcomes in sides.items():
            (system, policy), summary = name.split(), summarise(outcomes)
            ratio = ratio_of(outcomes, sides[f"{system} memory"], lambda each: each.rate)
            if ratio is None:
                raise StartFailed(f"{system}: a round had no answers")
            rows.append({
                "system": system, "fsync": policy, "depth": depth, "requests_per_s": round(summary.rate.median),
                "of_memory": round(ratio.median, 3), "cpu_us": round(summary.server_cpu_us or 0, 2),
                "p99_ms": round(summary.p99_ms.median, 2), "failures": summary.failures,
            })  # fmt: skip
    return rows


def _fill(dialect: str, port: int, count: int, log: _Log) -> None:
    """Write the first ``count`` keys. Those of an earlier call are overwritten, so the log has some garbage."""
    log(f"writing {count:,} entries to {dialect}")
    job = _job(dialect, port, key_count=count, value_bytes=_ENTRY_VALUE_BYTES, sequence=True, depth=64, connections=4)
    if failures := run_generator(attrs.evolve(job, warmup_s=0.0, requests=count)).failures:
        raise StartFailed(f"{failures} writes failed while filling {dialect}")


def _seconds_until(is_done: Callable[[], object], what: str, began_s: float) -> float:
    while not is_done():
        if time.monotonic() - began_s > _TIMEOUT_S:
            raise StartFailed(f"{what} took more than {_TIMEOUT_S:g} s")
        time.sleep(0.02)
    return time.monotonic() - began_s


def _restart_node(counts: tuple[int, int], log: _Log) -> tuple[list[float], dict[str, Any]]:
    times_s = []
    with _node("everysec", f"{256 + counts[-1] // 1_000}MiB") as cluster:
        for count in counts:
            _fill("dynacache", cluster.ports[0], count, log)
            cluster.terminate(0)
            cluster.close()
            cluster.children[0].log.unlink()
            began_s = time.monotonic()
            cluster.restart(0)
            times_s.append(_seconds_until(partial(_serves, cluster), "the restart", began_s))
            if (loaded := cluster.report(0, "statistics").get("storage_entries")) != count:
                raise StartFailed(f"the node loaded {loaded} of {count} entries")
        return times_s, _snapshot(cluster)


def _serves(cluster: LocalCluster) -> bool:
    cluster.check_running()
    return "node.serving" in cluster.children[0].said()


def _snapshot(cluster: LocalCluster) -> dict[str, Any]:
    """Start a snapshot by letting a namespace opt out. The node reports its pauses of the last seconds."""
    began_s, pauses_ms = time.monotonic(), []
    before = cluster.report(0, "statistics")

    def is_written() -> bool:
        time.sleep(RECENT_S / 20)
        statistics = cluster.report(0, "statistics")
        pauses_ms.append(statistics.get("pause_recent_ms", 0.0))
        return bool(statistics.get("disk_snapshots", 0) > before["disk_snapshots"])

    with cluster.connect() as client:
        client.namespace("unused").configure({"persistent": False})
    seconds = _seconds_until(is_written, "the snapshot", began_s)
    log_bytes = cluster.report(0, "statistics")["disk_log_bytes"]
    entries = before["storage_entries"]
    return {"entries": entries, "seconds": round(seconds, 2), "log_bytes": log_bytes, "pause_ms": max(pauses_ms)}


def _restart_redis(counts: tuple[int, int], log: _Log) -> list[float | None]:
    times_s: list[float | None] = []
    with ProcessGroup() as group:
        (port,) = free_ports(1)
        child = start_server(group, port, *_redis_options("everysec"))
        command = cast(list[str], child.process.args)
        for count in counts:
            _fill("redis", port, count, log)
            is_at_rest = partial(_redis_says, port, "INFO", "aof_rewrite_in_progress:0")
            _seconds_until(is_at_rest, "Redis's rewrite", time.monotonic())
            child.process.terminate()
            child.process.wait()
            began_s = time.monotonic()
            child = group.start(child.name, command)
            times_s.append(
                _seconds_until(partial(_redis_says, port, "DBSIZE", f":{count}"), "Redis's restart", began_s)
            )
    return times_s


def _redis_says(port: int, command: str, text: str) -> bool:
    with contextlib.suppress(OSError), contextlib.closing(RedisLink(port)) as link:
        return text in link.ask(command)
    return False
