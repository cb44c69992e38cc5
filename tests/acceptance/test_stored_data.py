"""The data directories and backups that earlier releases wrote open whole.

All hold `dataset` after one update, with a TTL of 30 years, and a strong namespace. From 0.3.0 on, they also hold a
token and the data of `dataset.create_since_0_3`. A second directory has the results that the release's client cached
for `samples/shop.py`. `samples/write.py` adds a release.
"""

import importlib
import json
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import dynacache
from tests.acceptance import dataset
from tests.acceptance.releases import RELEASES
from tests.processes.nodes import HOST, free_ports, nodes_in, until

pytestmark = pytest.mark.processes

SAMPLES = Path(__file__).parent / "samples"


@pytest.mark.parametrize("source", ["data", "backup"])
@pytest.mark.parametrize("release", [release for release in RELEASES if release != "0.1.0"])
def test_what_a_release_stored_opens_whole(release, source, tmp_path, monkeypatch):
    monkeypatch.setattr(dataset, "TTL", dataset.STORED_TTL)
    facts = json.loads((SAMPLES / release / "facts.json").read_text())
    stored = shutil.copytree(SAMPLES / release / source, tmp_path / source)
    (port,) = free_ports(1)
    address = f"{HOST}:{port}"
    monkeypatch.setenv("DYNACACHE_SECRET", dataset.SECRET)
    options = ["--data-dir", str(stored)] if source == "data" else ["--founders", "1"]
    with nodes_in(tmp_path) as nodes:
        node = nodes.start(port, "--name", "sample", *options)
        until(lambda: command("ready", "--complete", "--server", address) == 0, 60, "the node has its data")
        assert not node.log("disk.damaged")
        if source == "backup":
            tokens = ["--tokens"] if "token" in facts else []
            assert command("backup", "restore", str(stored), *tokens, "--server", address) == 0
        with dynacache.Client(address, secret=dataset.SECRET, timeout=20) as cache:
            age = time.time() - facts["written_at"]
            dataset.check(cache, "data", 1, age)
            assert cache.namespace("agreed").get_many(["key", "count"]) == {"key": "value", "count": 3}
            if release != "0.2.0":
                dataset.check_since_0_3(cache, age)
                check_token(address, facts["token"])
                check_later_writes(cache)
            dataset.update(cache, "data", 2)
            dataset.check(cache, "data", 2, age)


@pytest.mark.parametrize("release", list(RELEASES)[list(RELEASES).index("0.3.0") :])
def test_the_results_that_a_release_cached_are_hits(release, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(SAMPLES)
    shop = importlib.import_module("shop")
    shop.loads.clear()
    stored = shutil.copytree(SAMPLES / release / "cached", tmp_path / "cached")
    (port,) = free_ports(1)
    address = f"{HOST}:{port}"
    monkeypatch.setenv("DYNACACHE_SECRET", dataset.SECRET)
    with nodes_in(tmp_path) as nodes:
        nodes.start(port, "--name", "sample", "--data-dir", str(stored))
        until(lambda: command("ready", "--complete", "--server", address) == 0, 60, "the node has its data")
        for result, expected in shop.cached_results(address, dataset.SECRET, release):
            assert repr(result) == repr(expected)
    assert shop.loads == []


def command(*arguments):
    return subprocess.run([sys.executable, "-m", "dynacache", *arguments]).returncode


def check_token(address, token):
    with dynacache.Client(address, token=token, timeout=20) as reader:
        assert reader.get("renewed") == 15
        with pytest.raises(dynacache.PermissionDenied):
            reader.delete("renewed")


def check_later_writes(cache):
    cache.bitmap("layers").set(2, False)
    cache.bitmap("layers").set(1)
    assert cache.bitmap("layers").positions() == [1, 3]
    assert cache.increment("expired") == 1
    for counter in ("renewed", "touched", "shortened"):
        assert cache.touch(counter, 600)
        assert cache.increment(counter) == 16
        assert 0 < cache.ttl(counter) < 602
