"""The load generator in its own process."""

from typing import Any

import attrs
import pytest

from dynacache.bench.load.generator import run_generator, run_job
from dynacache.bench.load.job import Job
from dynacache.harness.processes import StartFailed
from tests.bench.fake_node import FakeNode

JOB = Job("dynacache", (("127.0.0.1", 1),), connections=1, timeout_s=1.0)


def test_the_outcome_comes_back():
    with FakeNode(secret="s") as node:
        job = attrs.evolve(JOB, targets=(("127.0.0.1", node.port),), secret="s", key_count=100, sequence=True)
        assert (run_generator(job).requests, len(node.values)) == (100, 100)


def test_a_failure_comes_back_as_one_line():
    with pytest.raises(StartFailed, match=r"^the measurement failed with exit code 1: ConnectionRefusedError.*$"):
        run_generator(JOB)


@pytest.mark.parametrize("changes", [{"depth": 0}, {"depth": 128}, {"connections": 0}, {"targets": ()}])
def test_nonsense_is_refused(changes: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="expected"):
        run_job(attrs.evolve(JOB, **changes))
