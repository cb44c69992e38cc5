"""What a trial's report says, and when its exit code is 1."""

import io

import attrs

from dynacache.bench.availability.report import common_targets, trial_report
from dynacache.bench.availability.trial import Stretch
from dynacache.bench.targets import Target
from dynacache.cli.output import show
from dynacache.harness.checker import Verdict
from dynacache.harness.workload import Counts

VERDICT = Verdict(100, 50, 0, 0, 0, 0, ())
STRETCHES = [Stretch("before", 5, 1000, 0, 0, 0.5, 2.0, 0), Stretch("3 to 4", 2, 400, 0, 0, 0.6, 3, 1_500_000, 10**6)]


def test_what_is_kept_is_exit_code_0() -> None:
    counts = Counts(requests=1400)
    answer = trial_report("t", {"keys": 5}, STRETCHES, common_targets(counts, VERDICT), VERDICT, counts)
    assert (answer.exit_code, answer.error) == (0, "")
    said = io.StringIO()
    show(answer, "table", said)
    assert "1.5 MB" in said.getvalue()
    assert "1.50" in said.getvalue()
    assert answer.record["stretches"][1]["moved_bytes"] == 1_500_000


def test_what_is_broken_is_spelled_out() -> None:
    counts = Counts(requests=1400, failed=1, unknown=2)
    counts.errors["TimedOut: x"] = 3
    lost = attrs.evolve(VERDICT, lost_acknowledged_writes=1, examples=("b'k': 1 lost",))
    targets = [*common_targets(counts, lost), Target("moved", 1.6, 1.5), Target("p99", 3.0, 3.0)]
    answer = trial_report("t", {}, STRETCHES, targets, lost, counts)
    assert answer.exit_code == 1
    assert answer.error.split("\n") == [
        "failed requests: 3, target at most 0",
        "lost acknowledged writes: 1, target at most 0",
        "moved: 1.6, target at most 1.5",
        "3 times TimedOut: x",
        "b'k': 1 lost",
    ]
    assert [each["kept"] for each in answer.record["promises"]] == [False, False, True, False, True]
