"""Each benchmark runs from the command line at a small size. Whether it meets its speed targets is not tested."""

import contextlib
import json
import shutil

import attrs
import pytest

from dynacache.bench import anti_entropy, expiry
from dynacache.bench.application import CALLS
from dynacache.bench.command import BENCHMARKS
from dynacache.bench.options import BenchOptions
from dynacache.bench.running import worker
from dynacache.harness.processes import StartFailed
from tests.processes.nodes import ROOT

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


def test_every_flag_selects_a_benchmark():
    flags = {field.name for field in attrs.fields(BenchOptions) if field.default is False}
    assert set(BENCHMARKS) == flags | {"hit_ratio", "replay"}


def test_a_missing_tool_is_named(command, monkeypatch):
    monkeypatch.setenv("PATH", "/does/not/exist")
    ran = command("bench --http")
    assert (ran.code, ran.out) == (1, "")
    assert "needs wrk" in ran.err


def test_hit_ratio(bench, command, tmp_path):
    trace = tmp_path / "sized.txt"
    assert "cannot read" in command(f"bench --hit-ratio {trace}").err
    trace.write_text("".join(f"{number**2 % 23} {number % 5 + 1}\n" for number in range(60)))
    measured = bench(f"--hit-ratio {trace}")[0]["measured"]
    assert {(each["trace"], each["unit"]) for each in measured} == {("sized", "entries"), ("sized", "bytes")}
    assert {each["system"] for each in measured} >= {"optimum", "exact lru", "s3fifo"}
    assert 0 < max(each["hit_ratio"] for each in measured) < 1


def test_mass_expiry_is_no_difference_between_replicas():
    case = anti_entropy.expiry_case(1000)
    assert (case["records_by_minute"], case["differing_leaves_by_minute"]) == ((0,), (0,))
    assert case["bytes_by_minute"][0] > 0


@pytest.mark.slow
def test_replicas_that_evict_stop_repairing():
    case = anti_entropy.eviction_case(8_000, 2 << 20, 6)
    assert case["records_by_minute"][0] > 100
    assert case["records_by_minute"][-3:] == case["differing_leaves_by_minute"][-3:] == (0, 0, 0)
    assert case["bytes_by_minute"][-1] < 1000


@slow
def test_memory(bench):
    report, _ = bench("--memory --entries 10000")
    assert [(fill["entries"], fill["evicted"]) for fill in report["fills"]] == [(10_000, 0)] * 6
    assert all(80 < fill["accounted_overhead_bytes"] < 400 for fill in report["fills"])
    assert report["servers"][0]["server"] == "dynacache"
    assert all(0 < row["resident_overhead_bytes"] < 1_000 for row in report["servers"])


@slow
def test_invalidate(bench):
    empty, full = bench("--invalidate --entries 1000")[0]["invalidations"]
    assert (empty["stale_reads"], full["stale_reads"]) == (0, 0)
    assert full["slices"] > empty["slices"]


@slow
def test_exchange(bench):
    equal, one, many = bench("--exchange --entries 1000")[0]["exchanges"][:3]
    assert (equal["pairs"], equal["record_bytes"]) == (equal["exchanges"], 0)
    assert many["record_bytes"] == 1000 * one["record_bytes"] > 64_000


@slow
def test_expiry(bench, monkeypatch):
    monkeypatch.setattr(expiry, "_WITHIN_S", 1.0)
    report, figures = bench("--expiry --entries 2000")
    assert (report["left"], report["turns"]["left"], figures["failed requests"]) == (0, 0, 0)
    assert 0 < report["meanwhile"]["longest_busy_ms"] <= report["meanwhile"]["longest_ms"]


@slow
@pytest.mark.parametrize(("flag", "clusters"), [("monitoring", 2), ("persistence", 3), ("strong", 2), ("tls", 2)])
def test_features(bench, flag, clusters):
    rows = bench(f"--{flag} {SMALL} --depth 4 --read-share 0.5")[0]["features"]
    assert len({row["feature"] for row in rows}) == len(rows) == clusters
    assert (rows[0]["feature"], rows[0]["ratio"]["median"]) == ("none", 1)
    assert all(row["per_s"] > 0 for row in rows)


@slow
def test_capacity(bench):
    rows = bench(f"--capacity --rate 5000 {SMALL}")[0]["capacity"]
    assert len(rows) == 3
    assert all(row["mix_cpu_us"] > 0 and row["nodes_for_5000"] >= 4 for row in rows)


@slow
@pytest.mark.parametrize(("name", "cases"), [("application", len(CALLS)), ("near_cache", 1), ("resp", 12)])
def test_beside_redis(bench, redis_server_path, name, cases):
    rows = bench(f"--{name.replace('_', '-')} {SMALL}")[0][name]
    assert len(rows) == cases
    for row in rows:
        assert row["ratios"]["dynacache"]["median"] == row["medians"]["dynacache"] / row["medians"]["redis"] > 0


@slow
def test_replay(bench, redis_server_path, tmp_path):
    pytest.importorskip("cashews")
    (tmp_path / "trace.txt").write_text("".join(f"page{number % 7}\n" for number in range(60)))
    (row,) = bench(f"--replay {tmp_path / 'trace.txt'} --nodes 1")[0]["replay"]
    assert row["case"] == "60 calls of 7 keys"
    assert list(row["medians"]) == ["dynacache", "cashews", "cashews, client-side cache"]
    assert min(row["medians"].values()) > 0


@slow
def test_http(bench, missing):
    if not shutil.which("wrk"):
        missing("wrk", "wrk is not installed (Debian: apt-get install wrk)")
    rows = bench(f"--http {SMALL}")[0]["http"]
    assert [row["case"][:6] for row in rows] == ["set, 1", "set, 2", "get, 1", "get, 2"]
    assert all(0 < row["p50_ms"] <= row["p99_ms"] for row in rows)


@slow
def test_a_pure_build_is_not_measured_as_compiled(command):
    ran = command(f"bench --compiled {ROOT}")
    assert (ran.code, ran.out) == (1, "")
    assert "expected a wheel or folder with a compiled build" in ran.err


def test_a_worker_keeps_its_state_and_names_its_failure():
    with worker(contextlib.nullcontext, [1, 2].pop) as call:
        assert (call(), call()) == (2, 1)
        with pytest.raises(StartFailed, match="pop from empty list"):
            call()
