"""`dynacache demo` with real nodes: a crash and a restart under load, and nothing of it left behind."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dynacache.cli import main
from dynacache.cli.harness import processes
from tests.traces import generated_trace

pytestmark = [pytest.mark.processes, pytest.mark.slow]
MAIN = "from dynacache import cli; from dynacache.cli.harness import processes; processes.PORTS = {}; exit(cli.main())"
PORTS = range(19_000, 19_700)
"""The demo takes consecutive ports, so they must lie below those that other tests draw from."""


def demo(tmp_path: Path, *options: str, seconds: int = 6) -> tuple[dict[str, Any], str]:
    """Run the demo with its temporary folders in `tmp_path`; return its figures and what it printed."""
    command = [sys.executable, "-c", MAIN.format(PORTS), "demo"]
    command += ["--nodes", "3", "--seconds", str(seconds), "--rate", "300"]
    environment = processes.child_environment() | {"TMPDIR": str(tmp_path)}
    ran = subprocess.run(
        [*command, "--json", str(tmp_path / "out.json"), *options],
        capture_output=True,
        text=True,
        check=False,
        env=environment,
        timeout=100,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    figures: dict[str, Any] = json.loads((tmp_path / "out.json").read_text())
    return figures, ran.stdout


def test_nothing_fails_and_nothing_is_lost(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    trace = tmp_path_factory.mktemp("trace") / "trace.txt"
    trace.write_bytes(b"\n".join(generated_trace()))
    figures, shown = demo(tmp_path, "--trace", str(trace))
    for name in ("failed", "unknown", "lost_acknowledged_writes", "evicted", "wrong_values", "foreign_values"):
        assert figures[name] == 0, (name, shown)
    assert figures["availability"] == 1.0
    assert figures["killed_at_s"] < figures["restarted_at_s"] < figures["rejoined_at_s"]
    assert figures["acknowledged_writes"] >= figures["keys_read_back"] > 0
    assert 0 < figures["hit_ratio"] < 1
    assert 0 < figures["p50_ms"] <= figures["p99_ms"]
    assert "dashboard and HTTP API: http://127.0.0.1:" in shown
    assert "SIGKILL" in shown
    assert "one node killed" in shown
    assert "VERDICT: nothing failed, nothing was lost" in shown
    assert [path.name for path in tmp_path.iterdir()] == ["out.json"]


def test_a_kept_cluster_obeys_the_other_commands(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    try:
        _, shown = demo(tmp_path, "--keep", seconds=3)
        assert "dynacache demo down" in shown
        assert main(["demo", "status", "--output", "json"]) == 0
        listed = json.loads(capsys.readouterr().out)["nodes"]
        assert [(node["state"], node["address"] in shown) for node in listed] == [("up", True)] * 3
        assert main(["demo", "--keep"]) == 1
        assert "already up" in capsys.readouterr().err
    finally:
        main(["demo", "down"])
    assert capsys.readouterr().out == "stopped n1, n2, n3\n"
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["dynacache-demo", "out.json"]
