"""The load generator against a node in a thread: counts are exact, and a stall counts for every request it delays."""

import threading
import time
from typing import Any

import attrs
import pytest

from dynacache.cli.bench.load.generator import run_generator, run_job
from dynacache.cli.bench.load.job import Job
from dynacache.cli.harness.processes import StartFailed
from dynacache.common.wire.messages import DONE, ERROR, GET, SET
from tests.cli.bench.fake_node import FakeNode


def job_for(node: FakeNode, **changes: Any) -> Job:
    base = Job("dynacache", (("127.0.0.1", node.port),), connections=3, depth=4, key_count=100, warmup_s=0.0)
    return attrs.evolve(base, **({"seconds": 0.2, "value_bytes": 512} | changes))


def test_filling_writes_every_key_once() -> None:
    with FakeNode() as node:
        outcome = run_job(job_for(node, sequence=True))
        assert (outcome.requests, outcome.failures, outcome.misses) == (100, 0, 0)
        assert len(node.values) == 100
        assert len(node.received) == 100


@pytest.mark.parametrize("depth", [1, 16, 127])
@pytest.mark.parametrize("read_share", [0.0, 0.5, 1.0])
def test_requests_are_counted_exactly(depth: int, read_share: float) -> None:
    with FakeNode() as node:
        run_job(job_for(node, sequence=True))
        node.received.clear()
        outcome = run_job(job_for(node, depth=depth, read_share=read_share, requests=400))
        assert (outcome.failures, outcome.misses) == (0, 0)
        assert 400 <= outcome.requests <= len(node.received)
        assert outcome.p50_ms > 0
        kinds = {message[0] for message in node.received}
        assert kinds == {0.0: {SET}, 0.5: {GET, SET}, 1.0: {GET}}[read_share]


def test_misses_and_failures_are_counted_as_such() -> None:
    class Refusing(FakeNode):
        def answer(self, message: list[Any]) -> list[list[Any]]:
            if message[0] == SET:
                return [[ERROR, message[1], 31, "too few replicas"]]
            return super().answer(message)

    with Refusing() as node:
        outcome = run_job(job_for(node, read_share=0.5, requests=300))
        assert outcome.requests == outcome.failures + outcome.misses
        assert outcome.failures > 100
        assert outcome.misses > 100


def test_replies_one_by_one_and_out_of_order_count_the_same() -> None:
    class Scattered(FakeNode):
        held: list[list[Any]]

        def answer(self, message: list[Any]) -> list[list[Any]]:
            self.held = [*getattr(self, "held", []), [DONE, message[1], True]]
            if len(self.held) % 4:
                return []
            ready, self.held = self.held[::-1], []
            return ready

    with Scattered() as node:
        outcome = run_job(job_for(node, connections=1, requests=200))
        assert (outcome.requests >= 200, outcome.failures) == (True, 0)


def test_large_batches_are_sent_in_parts() -> None:
    with FakeNode() as node:
        outcome = run_job(job_for(node, connections=2, depth=100, value_bytes=20_000, requests=400))
        assert outcome.failures == 0
        assert outcome.requests >= 400
        assert {len(message[4]) for message in node.received} == {20_000}


def test_silence_ends_the_run() -> None:
    class Silent(FakeNode):
        def answer(self, message: list[Any]) -> list[list[Any]]:
            return []

    with Silent() as node, pytest.raises(TimeoutError, match=r"no reply for 0\.3 s"):
        run_job(job_for(node, timeout_s=0.3))


def test_a_server_that_hangs_up_ends_the_run() -> None:
    with FakeNode() as node:
        threading.Timer(0.2, lambda: node.__exit__()).start()
        with pytest.raises((ConnectionError, OSError)):
            run_job(attrs.evolve(job_for(node), seconds=20.0, timeout_s=5.0))


def open_job(node: FakeNode, **changes: Any) -> Job:
    base = Job("dynacache", (("127.0.0.1", node.port),), connections=4, key_count=100, warmup_s=0.05)
    return attrs.evolve(base, **({"seconds": 0.5, "rate": 800.0, "value_bytes": 64, "timeout_s": 2.0} | changes))


def test_an_open_loop_counts_every_request() -> None:
    with FakeNode() as node:
        run_job(open_job(node, sequence=True, rate=0.0))
        outcome = run_job(open_job(node, read_share=0.8))
        assert outcome.requests > 0
        assert (outcome.failures, outcome.misses, outcome.unanswered) == (0, 0, 0)


def test_a_stall_counts_for_all_that_were_due() -> None:
    class Stalling(FakeNode):
        begun = 0.0

        def answer(self, message: list[Any]) -> list[list[Any]]:
            now = time.monotonic()
            self.begun = self.begun or now
            if now - self.begun < 0.3:
                time.sleep(max(0.0, self.begun + 0.3 - now))
            return super().answer(message)

    with Stalling() as node:
        outcome = run_job(open_job(node, warmup_s=0.0))
        assert outcome.p999_ms > 250
        assert outcome.p50_ms > 20
        assert outcome.unanswered == 0


def test_requests_wait_for_a_free_id() -> None:
    class Late(FakeNode):
        held: list[list[Any]]

        def answer(self, message: list[Any]) -> list[list[Any]]:
            self.held = [*getattr(self, "held", []), [DONE, message[1], True]]
            if len(self.held) < 127 and len(self.received) < 254:
                return []
            ready, self.held = self.held, []
            return ready

    with Late() as node:
        outcome = run_job(open_job(node, connections=1, rate=1000.0, requests=390, warmup_s=0.0))
        assert outcome.requests >= 390
        assert (outcome.failures, outcome.unanswered) == (0, 0)


def test_unanswered_requests_are_reported() -> None:
    class Forgetful(FakeNode):
        def answer(self, message: list[Any]) -> list[list[Any]]:
            return [] if len(self.received) % 10 == 0 else super().answer(message)

    with Forgetful() as node:
        outcome = run_job(open_job(node, requests=100, timeout_s=1.0))
        assert outcome.unanswered >= 10


def test_the_generator_process_returns_its_outcome_or_one_line_of_error() -> None:
    with FakeNode(secret="s") as node:
        job = job_for(node, secret="s", sequence=True)
        assert (run_generator(job).requests, len(node.values)) == (100, 100)
        with pytest.raises(StartFailed, match=r"^the measurement failed with exit code 1: .+$"):
            run_generator(attrs.evolve(job, secret="wrong"))
