"""A data directory and a backup that release 0.2.0 wrote open whole.

Both hold `dataset` after one update, with a TTL of 30 years, and a strong namespace.
"""

import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import dynacache
from tests.acceptance import dataset
from tests.processes.nodes import HOST, filled, free_ports, nodes_in

pytestmark = pytest.mark.processes

SAMPLES = Path(__file__).parent / "samples" / "0.2.0"
WRITTEN_AT = 1_798_278_162


@pytest.mark.parametrize("source", ["data", "backup"])
def test_what_release_0_2_0_stored_opens_whole(source, tmp_path, monkeypatch):
    monkeypatch.setattr(dataset, "TTL", 30 * 365 * 86_400)
    stored = shutil.copytree(SAMPLES / source, tmp_path / source)
    (port,) = free_ports(1)
    options = ["--data-dir", str(stored)] if source == "data" else ["--founders", "1"]
    with nodes_in(tmp_path) as nodes:
        node = nodes.start(port, "--name", "sample", *options)
        filled(node)
        assert not node.log("disk.damaged")
        if source == "backup":
            restore = ["backup", "restore", str(stored), "--server", f"{HOST}:{port}"]
            subprocess.run([sys.executable, "-m", "dynacache", *restore], check=True)
        with dynacache.Client(f"{HOST}:{port}", timeout=20) as cache:
            age = time.time() - WRITTEN_AT
            dataset.check(cache, "data", 1, age)
            assert cache.namespace("agreed").get_many(["key", "count"]) == {"key": "value", "count": 3}
            dataset.update(cache, "data", 2)
            dataset.check(cache, "data", 2, age)
