"""Real nodes with data directories."""

import json
import os
import resource
import shutil
from pathlib import Path

import pytest

from dynacache import Client
from dynacache.core.persistence.layout import FORMAT
from dynacache.errors import Unconfirmed
from tests.processes.nodes import HOST, ROOT, Nodes, Process, filled, founding, free_ports, nodes_in, until

pytestmark = [pytest.mark.slow, pytest.mark.processes]


@pytest.fixture
def nodes(tmp_path):
    with nodes_in(tmp_path) as started:
        yield started


def start(nodes: Nodes, port: int, *options: str) -> Process:
    return nodes.start(port, "--data-dir", str(nodes.folder / str(port)), *options)


def contents(directory: Path) -> dict[str, tuple[bytes, int]]:
    return {each.name: (each.read_bytes(), each.stat().st_mtime_ns) for each in directory.iterdir()}


def test_a_cluster_restarts_without_seeds_and_keeps_everything(nodes):
    ports = free_ports(3)
    processes = [start(nodes, port, *founding(ports, port), "--fsync", "always") for port in ports]
    nodes.agree(processes)
    seeds = [f"{HOST}:{port}" for port in ports]
    with Client(seeds) as cache:
        cache.namespace("pages").configure({"default_ttl_ms": 3_600_000, "replication_factor": 2})
        cache.namespace("pages").set("home", "page")
        cache.set("value", {"a": 1}, ttl=3_600)
        cache.set("deleted", 1)
        cache.delete("deleted")
        cache.set("tagged", 1, tags=["t"])
        cache.invalidate_tag("t")
        cache.increment("counter", 5)
        for first in range(0, 1_000, 100):
            cache.set_of("members").add(*range(first, first + 100))
        cache.set_of("members").remove(7)
    for process in processes:
        process.kill()

    nodes.agree([start(nodes, port, "--fsync", "always") for port in ports[:2]])
    with Client(seeds) as cache:
        assert cache.get("value") == {"a": 1}
        assert 3_000 < cache.ttl("value") <= 3_600
        assert (cache.get("deleted"), cache.get("tagged")) == (None, None)
        assert cache.increment("counter") == 6
        assert set(cache.set_of("members").members()) == set(range(1_000)) - {7}
        # The third node may be this key's other owner. A node that has just started waits for it while it lags.
        until(lambda: not any(cache.report("ready", address=at).get("lagging") for at in seeds[:2]), 60, "catching up")
        assert cache.namespace("pages").get("home", level="one") == "page"
        assert cache.namespace("pages").settings()["settings"]["default_ttl_ms"] == 3_600_000


@pytest.mark.parametrize("version", range(1, FORMAT + 1))
def test_the_stored_directory_of_each_format_is_read(nodes, version):
    (port,) = free_ports(1)
    shutil.copytree(ROOT / "tests/core/persistence/samples" / f"format-{version}", nodes.folder / str(port))
    process = start(nodes, port, "--name", "sample")
    filled(process)
    assert not process.log("disk.damaged")
    with Client([f"{HOST}:{port}"], timeout=30) as cache:
        found = cache.get_many(["value", "ttl", "counter", "deleted", "tagged", "expired"])
        assert found == {"value": {"a": [1, 2]}, "ttl": b"bytes", "counter": 5}
        assert cache.ttl("ttl") > 0
        assert set(cache.set_of("set").members()) == set(range(100)) - {7}
        assert cache.hash("hash").get("f") == "v"
        assert cache.sorted_set("scores").range(0, 9) == [("m", 1.5)]
        assert cache.list("list").range(0, 9) == ["a", "b"]
        assert (cache.bitmap("bits").get(9), cache.hyperloglog("distinct").count()) == (True, 2)
        assert cache.namespace("strong").get("k") == "agreed"
        assert cache.namespace("volatile").get("k") is None
        assert cache.namespace("volatile").settings()["settings"]["persistent"] is False


def test_members_that_all_restart_at_other_addresses_find_each_other_through_a_seed(nodes):
    def started(ports, options):
        return [
            nodes.start(port, "--name", name, "--data-dir", str(nodes.folder / name), *options(port))
            for name, port in zip("ab", ports, strict=True)
        ]

    ports = free_ports(4)
    processes = started(ports[:2], lambda port: founding(ports[:2], port))
    nodes.agree(processes)
    for process in processes:
        process.kill()
    nodes.agree(started(ports[2:], lambda _: ["--seed", f"{HOST}:{ports[2]}"]))


def test_a_directory_that_is_locked_foreign_or_newer_is_refused_untouched(nodes):
    port, other = free_ports(2)
    directory = nodes.folder / str(port)
    first = start(nodes, port, "--founders", "1")
    nodes.agree([first])

    def refusal(*options: str) -> str:
        process = nodes.start(other, "--data-dir", str(directory), *options)
        assert process.exit_code() == 16
        return process.said()

    assert "is in use by another process" in refusal("--name", f"{HOST}:{port}")
    first.terminate()
    assert first.exit_code() == 0
    before = contents(directory)
    assert f"belongs to the node '{HOST}:{port}'" in refusal("--founders", "1")
    assert contents(directory) == before

    manifest = directory / "manifest.json"
    manifest.write_text(json.dumps({**json.loads(manifest.read_text()), "format": 2}))
    before = contents(directory)
    assert "has format 2" in refusal("--name", f"{HOST}:{port}")
    assert contents(directory) == before


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_a_full_disk_raises_an_alert_acknowledges_nothing_and_recovers(nodes):
    (port,) = free_ports(1)
    process = start(nodes, port, "--founders", "1")
    filled(process)
    with Client([f"{HOST}:{port}"]) as cache:
        cache.set_many({"kept": os.urandom(200_000), "deleted": 1})
        before = resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE, (100_000, before[1]))
        cache.set("last", 1)
        until(lambda: process.log("disk.failed"), 30, "the failure is logged")
        with pytest.raises(Unconfirmed, match="it cannot write to its disk"):
            cache.delete("deleted")
        assert (len(cache.get("kept")), cache.get("deleted")) == (200_000, None)
        until(lambda: [each for each in process.log("alert.raised") if each["alert"] == "DiskFailure"], 30, "the alert")

        resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE, before)
        until(lambda: process.log("disk.recovered"), 60, "the node recovers")
        cache.set("after", 1)
        process.terminate()
        assert process.exit_code() == 0
        filled(start(nodes, port))
        assert [cache.get(key) for key in ("last", "deleted", "after")] == [1, None, 1]


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
@pytest.mark.parametrize("is_freed", [False, True])
def test_a_stop_after_a_disk_failure_stores_everything_or_fails(nodes, is_freed):
    (port,) = free_ports(1)
    process = start(nodes, port, "--founders", "1")
    filled(process)
    with Client([f"{HOST}:{port}"], timeout=30) as cache:
        before = resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE, (100_000, before[1]))
        cache.set("last", bytes(200_000))
        until(lambda: process.log("disk.failed"), 30, "the failure is logged")
        if is_freed:
            resource.prlimit(process.popen.pid, resource.RLIMIT_FSIZE, before)
        process.terminate()
        assert process.exit_code() == (0 if is_freed else 16)
        if is_freed:
            filled(start(nodes, port))
            assert cache.get("last") == bytes(200_000)
        else:
            assert "without storing" in process.log("disk.failed")[-1]["reason"]
            assert "without storing" in process.said()


def test_a_node_that_cannot_start_because_its_log_is_missing_says_so(nodes):
    (port,) = free_ports(1)
    (nodes.folder / str(port)).mkdir()
    shutil.copy(ROOT / "tests/core/persistence/samples/format-1/manifest.json", nodes.folder / str(port))
    process = start(nodes, port, "--name", "sample")
    assert process.exit_code() == 16
    assert "is damaged (dynacache-0000000002.log: missing)" in process.said()
