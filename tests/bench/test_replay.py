"""`dynacache bench --replay` on a small trace."""

import json
import subprocess
import sys

import pytest

from tests.processes.nodes import ROOT


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.usefixtures("redis_server_path")
def test_every_cache_replays_the_trace(tmp_path):
    pytest.importorskip("cashews")
    trace = tmp_path / "trace.txt"
    trace.write_text("".join(f"page{number % 7}\n" for number in range(60)))
    command = [sys.executable, "-m", "dynacache", "bench", "--replay", trace, "--nodes", "1", "--output", "json"]
    rows = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)["replay"]
    assert [row["cache"].partition(",")[0] for row in rows] == ["cashews", "cashews", "dynacache", "dynacache"]
    assert all(7 <= row["loads"] < 60 and row["calls_per_s"] > 0 for row in rows), rows
