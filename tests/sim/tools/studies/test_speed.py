import gc
import json
import re
from collections.abc import Iterator

import attrs
import pytest

import sim.tools.studies.speed as module
from sim.runner.run import Result
from sim.tools.studies.speed import Speed, measure, speed


@pytest.fixture(autouse=True)
def small_heap() -> Iterator[None]:
    """Leave out what pytest holds where garbage is looked for after each run: that takes a second."""
    gc.freeze()
    yield
    gc.unfreeze()


def test_one_line_says_how_fast_time_passes(capsys: pytest.CaptureFixture[str]) -> None:
    assert speed(nodes=3, seeds=1, duration_s=1.0) == 0
    (line,) = capsys.readouterr().out.splitlines()
    assert re.fullmatch(
        r"speed: 3 nodes at 20 operations per virtual second: [1-9]\d* virtual s per CPU second without"
        r" faults, [1-9]\d* with faults",
        line,
    )


def test_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert speed(nodes=3, seeds=2, duration_s=1.0, output="json") == 0
    reported = json.loads(capsys.readouterr().out)
    assert (
        reported["nodes"],
        reported["operations_per_s"],
        reported["fair"]["seeds"],
        reported["fair"]["not_held"],
    ) == (
        3,
        20.0,
        2,
        [],
    )
    assert reported["fair"]["virtual_s_per_cpu_s"] == reported["fair"]["virtual_s"] / reported["fair"]["cpu_s"]


def test_a_run_with_a_violation_is_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(seed: int, **fixed: object) -> Result:
        return Result(seed, "unknown" if seed == 2 and "joiners" not in fixed else "held", "", (), {}, 10.0, 5, 100)

    monkeypatch.setattr(module, "run", run)
    found = measure(2, {})
    assert attrs.evolve(found, cpu_s=1.0) == Speed(2, 20.0, 1.0, 200, (2,))
    assert speed(seeds=2) == 1
    assert "seed 2 failed" in capsys.readouterr().out
