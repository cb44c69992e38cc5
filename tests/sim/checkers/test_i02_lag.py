"""An older value at the end of a lag needs an excuse that concerns its key and that time."""

import pytest

from sim.checkers import i02_lag
from sim.checkers.case import Case
from sim.faults.schedule import Fault
from tests.sim.story import KEY, Story


def violations(**more):
    """Node c is paused from 10 s to 15 s, misses a write at 12 s, and ends its lag at 18 s."""
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.now_s = 12.0
    story.set("a", b"2:", "b")
    story.now_s = 40.0
    evidence = story.evidence(
        faults=(Fault(10.0, "pause", {"node": "c", "duration_s": 5.0}),),
        faults_end_s=40.0,
        lag_changes=((15.0, "c", True), (18.0, "c", False)),
        partitions={KEY: 3},
        **more,
    )
    return list(i02_lag.check(Case.of(evidence)))


def test_an_older_value_is_found():
    (violation,) = violations()
    assert "c held a value older than" in violation.text


@pytest.mark.parametrize(
    ("refusal", "count"),
    [((16.0, "c", KEY), 0), ((5.0, "c", KEY), 1), ((25.0, "c", KEY), 1), ((16.0, "b", KEY), 1), ((16.0, "c", b"x"), 1)],
)
def test_a_refused_merge_counts_only_between_the_write_and_the_end_of_the_lag(refusal, count):
    assert len(violations(refused_merges=(refusal,))) == count


@pytest.mark.parametrize(("stale", "count"), [((16.0, "c", 3), 0), ((16.0, "c", 4), 1), ((25.0, "c", 3), 1)])
def test_a_stale_replica_counts_only_for_its_partition(stale, count):
    assert len(violations(stale_replicas=(stale,))) == count
