"""I3 of members, on made-up evidence: what a tag has ended is neither read nor held; what has another one may be."""

import attrs
import pytest

from dynacache.common.wire.marker_names import TAG, marker_name
from dynacache.types import Level
from sim.checkers.case import Case
from sim.checkers.i03_members import check
from sim.recording.evidence import CatalogueEvent, Evidence
from sim.recording.history import OperationKind, Outcome
from tests.sim.story import PARTITION, Story


def texts(evidence: Evidence) -> list[str]:
    return [violation.text for violation in check(Case.of(evidence))]


def written(story: Story, *tags: bytes) -> None:
    """Two members of which one has the tags."""
    story.perform("a", "set.add", [b"u1"], tags=tags)
    story.perform("a", "set.add", [b"u2"], tags=(b"other",))


def invalidate(story: Story, level: int = Level.QUORUM) -> None:
    story.call(OperationKind.INVALIDATE_TAG, b"", level=level, tag=b"t")


def test_a_member_that_is_read_after_its_tag_was_invalidated_is_found() -> None:
    story = Story()
    written(story, b"t")
    story.perform("a", "set.members", level=Level.ALL)
    assert texts(story.evidence()) == []
    invalidate(story)
    story.perform("a", "set.members", level=Level.ONE)
    assert texts(story.evidence(faults=PARTITION)) == [], "one replica may not have heard of it"
    assert texts(story.evidence()) == ["operation 4 shows b'u1', which was invalidated"]


def test_rewritten_members_other_tags_and_level_one_invalidations_are_excused() -> None:
    story = Story()
    written(story, b"t")
    invalidate(story)
    story.perform("a", "set.add", [b"u1"], tags=(b"t",))
    assert texts(story.look("set.members")) == []
    for tags, level in (((b"x",), Level.QUORUM), ((), Level.QUORUM), ((b"t",), Level.ONE)):
        story = Story()
        written(story, *tags)
        invalidate(story, level)
        assert texts(story.look("set.members")) == []


def test_a_member_that_is_held_at_the_end_is_found() -> None:
    story = Story()
    written(story, b"t")
    invalidate(story)
    stamp = story.now_ms() + 500 << 16
    for tag, found in ((b"t", ["a holds b'\\x01u1' at the end, which was invalidated"]), (b"x", [])):
        event = CatalogueEvent(story.sequence, story.now_s, "a", 100, marker_name(TAG, b"", tag), stamp, b"")
        assert texts(story.evidence(catalogue=(event,), converged=True)) == found


@pytest.mark.parametrize(("outcome", "faults_s", "found"), [("unknown", 1e6, 0), ("unknown", 1.0, 1), ("ok", 1e6, 1)])
def test_a_member_may_outlive_an_unacknowledged_invalidation_that_lapsed(outcome, faults_s, found) -> None:
    story = Story()
    written(story, b"t")
    invalidate(story)
    name, stamp = marker_name(TAG, b"", b"t"), story.now_ms() + 500 << 16
    event = CatalogueEvent(story.sequence, story.now_s, "a", 100, name, stamp, b"")
    evidence = story.evidence(catalogue=(event,), converged=True)
    history = (*evidence.history[:-1], attrs.evolve(evidence.history[-1], outcome=Outcome(outcome)))
    assert len(texts(attrs.evolve(evidence, history=history, faults_end_s=story.now_s + faults_s))) == found
