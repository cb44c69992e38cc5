"""A load that a delete overtook is not served, unless a node without the delete stored it."""

import attrs

from sim.checkers.i13_loaders import check
from sim.recording.history import StoreCause
from sim.recording.loads import LoadCall, LoaderRun
from tests.sim.story import KEY, PARTITION, Story

OVERTAKEN = {
    "loader_runs": (LoaderRun(7, KEY, 1.0, 1.0, 3.0, True, "a"),),
    "load_calls": (LoadCall(KEY, 2.0, 2.1, None), LoadCall(KEY, 4.0, 4.1, 7)),
    "faults": PARTITION,
}


def test_a_fault_alone_does_not_excuse_it():
    story = Story(now_s=3.0)
    story.mint("a", b"7")
    assert len(check(story.evidence(**OVERTAKEN))) == 1
    story.events[-1] = attrs.evolve(story.events[-1], place="hint:b", cause=StoreCause.PUT)
    assert check(story.evidence(**OVERTAKEN)) == []
