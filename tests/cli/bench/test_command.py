"""Each benchmark runs from the command line at a small size. Whether it meets its speed targets is not tested."""

import contextlib
import json
import re
import shutil

import attrs
import pytest

from dynacache.cli.bench.application import TARGETS
from dynacache.cli.bench.application_libraries import LIBRARY_ROWS
from dynacache.cli.bench.capacity import hit_load
from dynacache.cli.bench.command import BENCHMARKS
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.running import worker
from dynacache.cli.harness.processes import StartFailed

SMALL = "--nodes 1 --rounds 1 --seconds 0.1 --keys 100 --connections 2"


def slow(test):
    return pytest.mark.slow(pytest.mark.processes(test))


@pytest.fixture
def bench(command):
    def run(options):
        ran = command(f"bench {options} --output json")
        assert ran.out, ran.err
        report = json.loads(ran.out)
        return report, {target["name"]: target["figure"] for target in report.get("promises", ())}

    return run


def test_the_help_lists_every_benchmark(command):
    _, _, selectors = command("bench --help").out.partition("Other benchmarks")
    assert set(re.findall(r"^. --([\w-]+)", selectors, re.MULTILINE)) == {name.replace("_", "-") for name in BENCHMARKS}


def test_every_flag_selects_a_benchmark():
    flags = {field.name for field in attrs.fields(BenchOptions) if field.default is False}
    assert set(BENCHMARKS) == flags | {"hit_ratio"}


def test_a_missing_tool_is_named(command, monkeypatch):
    monkeypatch.setenv("PATH", "/does/not/exist")
    ran = command("bench --against redis")
    assert (ran.code, ran.out) == (1, "")
    assert "redis-server" in ran.err


@pytest.mark.slow
def test_hit_ratio(bench, command, tmp_path):
    trace = tmp_path / "sized.txt"
    assert "cannot read" in command(f"bench --hit-ratio {trace}").err
    trace.write_text("".join(f"{number**2 % 23} {number % 5 + 1}\n" for number in range(60)))
    measured = bench(f"--hit-ratio {trace}")[0]["measured"]
    assert {(each["trace"], each["unit"]) for each in measured} == {("sized", "entries"), ("sized", "bytes")}
    assert {each["system"] for each in measured} >= {"optimum", "exact lru", "s3fifo"}
    assert 0 < max(each["hit_ratio"] for each in measured) < 1


@slow
def test_memory(bench):
    report, _ = bench("--memory --entries 10000")
    assert [(fill["entries"], fill["evicted"]) for fill in report["fills"]] == [(10_000, 0)] * 6
    assert all(80 < fill["accounted_overhead_bytes"] < 400 for fill in report["fills"])
    assert [row["ttl_s"] for row in report["redis"]] == ([0, 3600] if shutil.which("redis-server") else [])
    assert report["servers"][0]["server"] == "dynacache"
    assert all(0 < row["resident_overhead_bytes"] < 1_000 for row in report["servers"])


@slow
def test_capacity(bench, redis_server_path, monkeypatch):
    monkeypatch.setitem(hit_load.LOAD, "key_count", 1000)
    report, _ = bench(f"--capacity --rate 5000 {SMALL}")
    rows = report["capacity"]
    assert len(rows) == 3
    assert all(row["read_cpu_us"] > 0 and row["write_cpu_us"] > 0 and row["nodes_for_5000"] >= 4 for row in rows)
    latencies = report["hit_latency"]
    cases = [(row["system"], row["full"]) for row in latencies]
    assert cases == [("dynacache", False), ("redis", False), ("dynacache", True), ("redis", True)]
    assert all(0 < row["p50_ms"] <= row["p99_ms"] <= row["p999_ms"] for row in latencies)


@slow
def test_application(redis_server_path):
    result = BENCHMARKS["application"](BenchOptions(nodes=1, rounds=2, seconds=0.1, keys=100))
    rows = result.record["application"]
    assert "target" not in result.tables[0].columns
    assert {row["call"]: row["target"] for row in rows} == TARGETS | dict.fromkeys(LIBRARY_ROWS)
    against = {row["call"]: row["against"] for row in rows}
    assert against["cached function, 90% hits"] == "bare GET and SET"
    assert against["Django get"] == "Django's Redis backend"
    assert all(row["calls_per_s"] > 0 and row["redis_calls_per_s"] > 0 for row in rows)
    assert all(row["client_cpu_us"] > 0 and row["server_cpu_us"] >= 0 for row in rows)


@slow
def test_failover(bench, redis_server_path):
    report, _ = bench("--failover --fault slow --seconds 1")
    native, through_redis, through_sentinel, sentinel, retrying, cluster = report["failover"]
    assert through_sentinel["system"] == "dynacache, Sentinel"
    assert retrying["system"] == "Redis Sentinel, retries"
    assert [sentinel["system"], cluster["system"]] == list(report["settings"])
    assert all(row["calls"] > row["failed"] for row in report["failover"])
    assert native["doubled_writes"] == through_redis["doubled_writes"] == 0


def test_a_worker_keeps_its_state_and_names_its_failure():
    with worker(contextlib.nullcontext, [1, 2].pop) as call:
        assert (call(), call()) == (2, 1)
        with pytest.raises(StartFailed, match="pop from empty list"):
            call()
