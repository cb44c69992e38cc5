"""A coordinator may take back an addition that hides a plain value, unless it has acknowledged the addition."""

import pytest

from dynacache.common.versioning.kernel import State
from dynacache.common.versioning.layout import decode, encode
from sim.checkers import i03_resurrection, i14_dots
from sim.recording.history import Outcome
from tests.sim.story import KEY, Story


@pytest.mark.parametrize(
    ("node", "outcome", "kept_from", "broken"),
    [
        ("a", Outcome.FAILED, "b", set()),
        ("a", Outcome.OK, "b", {"I3", "I14"}),
        ("c", Outcome.FAILED, "b", {"I3", "I14"}),
        ("a", Outcome.FAILED, "a", {"I3", "I14"}),
    ],
)
def test_only_its_coordinator_may_withdraw_a_refused_addition(node, outcome, kept_from, broken) -> None:
    story = Story()
    story.set("b", b"1:")
    story.perform("a", "set.add", [b"member"], others=["c"], outcome=outcome)
    kept = decode(story.held[kept_from, KEY]).dots
    story.merge("b", node)
    story.put(node, encode(State(decode(story.held[node, KEY]).context, frozenset(), kept), 0))
    evidence = story.evidence()
    assert {each.invariant for checker in (i03_resurrection, i14_dots) for each in checker.check(evidence)} == broken
