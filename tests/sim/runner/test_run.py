"""Runs are deterministic, cheap enough, and report violations and exceptions."""

import cProfile
import subprocess
import sys
from typing import Any

import attrs
import pytest

from dynacache.common.extensions.loading import is_compiled
from dynacache.core.node import Node
from dynacache.types import Level
from sim import checkers
from sim.checkers import i06_linearizable
from sim.faults.schedule import Fault
from sim.options import Options
from sim.recording.evidence import Evidence, Violation
from sim.recording.history import OperationKind, OperationRecord, Outcome
from sim.runner.run import Result, Scenario, draw_scenario, run, run_scenario
from sim.world.world import World

FAIR: dict[str, Any] = {
    "fault_kinds": (),
    "loss_rate": 0.0,
    "duplicate_rate": 0.0,
    "reorder_rate": 0.0,
    "startup_faults": False,
}
CALLS_LIMIT = 32_000
"""Function calls per virtual second of five nodes, including the checkers.

Calls are counted because time depends on the machine's load. ``python -m sim speed`` measures time.
"""


@pytest.mark.timeout(4800)
@pytest.mark.slow
@pytest.mark.virtual_time
def test_five_whole_seeds_have_the_same_traces_in_another_process_order_and_build() -> None:
    code = (
        "import sys\n"
        "from sim.runner.run import run\n"
        "print(hash('text'))\n"
        "for seed in sys.argv[1:]: print(run(int(seed)).line, flush=True)\n"
    )
    seeds = [str(seed) for seed in range(1, 6)]
    path = ":".join(sys.path)
    running = [
        subprocess.Popen(
            [sys.executable, "-c", code, *order],
            env={"PYTHONHASHSEED": hash_seed, "PYTHONPATH": path, "DYNACACHE_COMPILED": build},
            stdout=subprocess.PIPE,
        )
        for hash_seed, order, build in (("1", seeds, str(int(is_compiled()))), ("77", seeds[::-1], "0"))
    ]
    first, second = (process.communicate()[0].decode().splitlines() for process in running)
    assert first[0] != second[0], "the processes differ in what they hash text to"
    assert sorted(first[1:]) == sorted(second[1:])
    assert len({line.split()[3] for line in first[1:]}) == 5, "every seed is another run"


@pytest.mark.slow
def test_a_run_repeats_itself_within_a_process() -> None:
    assert run(3, duration_s=5.0) == run(3, duration_s=5.0)


@pytest.mark.slow
def test_a_virtual_second_of_five_nodes_takes_few_calls() -> None:
    options: dict[str, Any] = {
        "nodes": 5,
        "replication_factor": 3,
        "operations_per_s": 20.0,
        "duration_s": 20.0,
        "pipelines_per_s": 0.0,
        "counter_ttls_per_s": 0.0,
        "consensus_per_s": 0.0,
        "transactions_per_s": 0.0,
        "loads_per_s": 0.0,
        "near_staleness_s": 0.0,
        **FAIR,
    }
    run(1, **{**options, "duration_s": 1.0})  # imports and caches
    profile = cProfile.Profile(builtins=False)
    result = profile.runcall(run, 1, **options)
    assert result.verdict == "held"
    calls = sum(entry.callcount for entry in profile.getstats())
    assert calls / result.virtual_s < CALLS_LIMIT


@pytest.mark.slow
def test_every_request_is_answered_without_faults() -> None:
    result = run(5, keep=True, duration_s=10.0, nodes=5, joiners=0, storage_limit_bytes=64 * 2**20, **FAIR)
    assert result.verdict == "held"
    assert result.evidence is not None
    outcomes = {record.outcome for record in result.evidence.history if "error" not in record.metadata}
    assert outcomes == {Outcome.OK}
    assert {len(each.members) for each in result.evidence.tables} == {5}


def _scenario(**changes: Any) -> Scenario:
    scenario = draw_scenario(5, duration_s=4.0, nodes=3, **FAIR)
    return attrs.evolve(scenario, **changes)


def test_faults_of_a_scenario_are_applied_and_end() -> None:
    faults = (
        Fault(1.0, "crash", {"node": "n1", "down_s": 1.0}),
        Fault(1.5, "isolate", {"node": "n2", "duration_s": 9.0}),
    )
    result = run_scenario(_scenario(faults=faults), keep=True)
    assert result.verdict == "held"
    assert result.evidence is not None
    assert result.evidence.faults == faults
    lives = [event.kind for event in result.evidence.machines if event.node_id == "n1"]
    assert lives == ["started", "serving", "crashed", "started", "serving"]
    assert sorted(result.evidence.snapshots) == ["n1", "n2", "n3"]


def test_subscribers_have_time_to_hear_of_a_key_that_expires_in_the_final_reads() -> None:
    result = run(5, keep=True, duration_s=4.0, nodes=3, subscribers=1, **FAIR)
    assert result.verdict == "held"
    assert result.evidence is not None
    last_read_s = max(record.return_s for record in result.evidence.history if record.return_s)
    assert result.evidence.end_s - last_read_s >= 2.0


def test_a_checker_decides_the_verdict() -> None:
    violation = Violation("I1", b"k", "made up")
    seen: list[Evidence] = []

    def judge(evidence: Evidence) -> list[Violation]:
        seen.append(evidence)
        return [violation]

    result = run_scenario(_scenario(), judge=judge)
    assert (result.verdict, result.violations, len(seen)) == ("violated", (violation,), 1)
    assert result.line == f"seed 5 trace {result.trace_hash} violated"


def test_an_exception_in_a_core_is_a_violation_and_ends_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    original = Node.handle

    def broken(self: Node, *arguments: object) -> object:
        if self.turn.now_s > 103.0:
            raise ZeroDivisionError("made up")
        return original(self, *arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(Node, "handle", broken)
    result = run_scenario(_scenario())
    assert [each.invariant for each in result.violations] == ["P10"]
    assert "ZeroDivisionError" in result.violations[0].text


def test_a_cluster_that_never_forms_has_an_unknown_verdict() -> None:
    forever = Fault(-4.9, "split", {"side": ["n1"], "duration_s": 1e6})
    result = run_scenario(_scenario(faults=(forever,)))
    assert (result.verdict, result.reason) == ("unknown", "the cluster was not born in time")


def _strong_history(answer: bytes) -> tuple[OperationRecord, ...]:
    """Twelve strong writes at once, and then a read of this value."""
    writes = [
        OperationRecord(
            number, 0, OperationKind.SET, b"k", Level.STRONG, number, 1.0, 100 + number, 1.0, Outcome.OK, True,
            {"value": b"%d" % number},
        )
        for number in range(12)
    ]  # fmt: skip
    read = OperationRecord(12, 0, OperationKind.GET, b"k", Level.STRONG, 200, 2.0, 201, 2.0, Outcome.OK, answer)
    return (*writes, read)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "limit", "verdict"),
    [(b"7", 100_000, "held"), (b"none", 100_000, "violated"), (b"none", 50, "unknown"), (b"7", 5, "unknown")],
)
def test_a_search_that_gives_up_makes_the_verdict_unknown(
    monkeypatch: pytest.MonkeyPatch, answer: bytes, limit: int, verdict: str
) -> None:
    original = World.evidence

    def with_strong_operations(world: World, **given: Any) -> Evidence:
        return attrs.evolve(original(world, **given), history=_strong_history(answer))

    monkeypatch.setattr(World, "evidence", with_strong_operations)
    monkeypatch.setattr(checkers, "CHECKERS", {"I6": i06_linearizable.check})
    monkeypatch.setattr(i06_linearizable, "STATE_LIMIT", limit)
    result = run_scenario(_scenario())
    assert (result.verdict, len(result.violations)) == (verdict, verdict == "violated")
    doubt = "I6: the search gave up on 1 key(s), the first is b'k'"
    assert result.reason == (doubt if verdict == "unknown" else "")


def test_a_violation_outweighs_an_unknown_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkers, "undecided", lambda evidence: "in doubt")
    monkeypatch.setattr(checkers, "check_all", lambda evidence: [Violation("I1", None, "made up")])
    result = run_scenario(_scenario())
    assert (result.verdict, result.reason) == ("violated", "in doubt")


def test_a_result_is_plain_data() -> None:
    result = Result(1, "held", "00", (), {}, 1.0, 2, 3)
    assert result.line == "seed 1 trace 00 held"
    assert Options().seed == 0
