"""The accounts agree with resident memory."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self/statm").exists(), reason="resident memory is read from /proc")
@pytest.mark.parametrize("ttl_ms", [0, 600_000])
def test_accounted_memory_is_within_a_tenth_of_resident_growth(ttl_ms: int) -> None:
    source = (
        "from tests.core.storage.memory.entry_cost import measure_memory\n"
        f"figures = measure_memory(200_000, ttl_ms={ttl_ms})\n"
        "print(figures.accounted_of_resident, figures.recount_equals, figures.resident_overhead)"
    )
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "MALLOC_ARENA_MAX": "1"}
    command = [sys.executable, "-c", source]
    output = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    ratio, equal, overhead = output.split()
    assert 0.9 <= float(ratio) <= 1.1
    assert equal == "True"
    assert float(overhead) <= 100
