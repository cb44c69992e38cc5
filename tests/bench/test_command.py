"""Each benchmark runs from the command line at a small size. Whether it meets its speed targets is not tested."""

import json

import pytest

pytestmark = pytest.mark.slow


@pytest.fixture
def bench(command):
    def run(options):
        ran = command(f"bench {options} --output json")
        assert ran.out, ran.err
        report = json.loads(ran.out)
        return report, {target["name"]: target["figure"] for target in report.get("promises", ())}

    return run


def test_memory(bench):
    report, _ = bench("--memory --entries 20000")
    assert [(fill["entries"], fill["evicted"]) for fill in report["fills"]] == [(20_000, 0)] * 6
    assert all(80 < fill["accounted_overhead_bytes"] < 400 for fill in report["fills"])


def test_invalidate(bench):
    report, _ = bench("--invalidate --entries 1000")
    assert [(each["entries"], each["stale_reads"]) for each in report["invalidations"]] == [(0, 0), (1000, 0)]


def test_exchange(bench):
    report, _ = bench("--exchange --entries 1000")
    assert [bool(each["record_bytes"]) for each in report["exchanges"]] == [False, True, True] * 2


@pytest.mark.processes
def test_expiry(bench):
    report, figures = bench("--expiry --entries 20000")
    assert (report["left"], report["turns"]["left"], figures["failed requests"]) == (0, 0, 0)


@pytest.mark.processes
def test_monitoring(bench):
    report, figures = bench("--monitoring --nodes 1 --rounds 1 --seconds 0.3 --depth 4 --keys 100 --rate 200")
    assert [each["unit"] for each in report["comparisons"]] == ["requests/s", "p99 ms"]
    assert all(each["with"] > 0 and each["without"] > 0 for each in report["comparisons"])
    assert set(report["http_requests"]) == {"/api/v1/cluster", "/metrics"}
    assert figures["failed requests"] == 0


@pytest.mark.processes
def test_persistence(bench):
    report, figures = bench("--persistence --entries 2000 --rounds 1 --seconds 0.1 --keys 100 --connections 2")
    assert [each["entries"] for each in report["restarts"]] == [500, 2_000]
    assert (report["snapshot"]["entries"], figures["failed requests"]) == (2_000, 0)
