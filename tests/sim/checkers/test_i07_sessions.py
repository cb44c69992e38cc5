"""Sessions keep their guarantees during a partition, when no consistency level gives them."""

from typing import Any

import attrs
import pytest

from dynacache.core.versioning.records.context import make_context
from dynacache.types import Level, MissReason
from sim.checkers.i07_sessions import check
from sim.recording.history import OperationKind, OperationRecord, StoreCause
from tests.sim.story import FINGERPRINT, KEY, PARTITION, Story


def of(story: Story, record: OperationRecord, session: int = 0, **metadata: Any) -> OperationRecord:
    """Make the operation told last one of a session's."""
    story.history[-1] = told = attrs.evolve(record, metadata={"session": session, **metadata})
    return told


def written() -> Story:
    """A session has written, and written again; one node missed the second."""
    story = Story()
    of(story, story.set("a", b"1:", "b", "c"))
    of(story, story.set("a", b"2:", "b"))
    return story


def accused(story: Story) -> list[str]:
    """What the judge says."""
    found = check(story.evidence(faults=PARTITION))
    assert {violation.invariant for violation in found} <= {"I7"}
    return [violation.text for violation in found]


def test_a_session_that_finds_what_it_wrote_or_something_newer() -> None:
    story = written()
    of(story, story.read(b"2:"))
    story.set("b", b"3:")
    of(story, story.read(b"2:"))
    of(story, story.read(b"3:"))
    assert accused(story) == []


def test_an_older_value_than_the_session_wrote_is_found() -> None:
    story = written()
    of(story, story.read(b"1:"))
    assert ["older value of operation 0, after operation 1" in text for text in accused(story)] == [True]


def test_others_and_other_sessions_may_be_behind() -> None:
    story = written()
    story.read(b"1:")
    of(story, story.read(b"1:"), session=1)
    assert accused(story) == []


def test_a_version_the_session_never_saw_is_checked_by_its_successors() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c", level=Level.STRICT_QUORUM)
    story.set("a", b"2:", "b", level=Level.STRICT_QUORUM)
    of(story, story.read(b"2:"))
    of(story, story.read(b"1:"))
    assert len(accused(story)) == 1


def test_concurrent_values_do_not_alternate() -> None:
    story = Story()
    story.set("a", b"1:")
    story.set("b", b"2:")
    for value in (b"1:", b"2:", b"1:"):
        of(story, story.read(value))
    assert len(accused(story)) == 1


def test_a_writer_that_was_still_trying_explains_that_its_value_comes_back() -> None:
    story = Story()
    story.mint("a", b"1:")
    begun = story.sequence
    story.set("b", b"2:")
    for value in (b"1:", b"2:", b"1:"):
        of(story, story.read(value))
    story.mint("b", b"1:")
    story.call(OperationKind.SET, begun=begun, value=b"1:").metadata["uncertain"] = True
    assert accused(story) == []


@pytest.mark.parametrize("own", [True, False])
def test_a_delete_that_the_session_did_or_saw_is_not_undone(own: bool) -> None:
    story = written()
    delete = story.delete("a", "b")
    if own:
        of(story, delete)
    else:
        version = make_context(story.held["a", KEY], FINGERPRINT)
        of(story, story.read(None), version=version, miss_reason=int(MissReason.DELETED))
    of(story, story.read(b"1:"))
    assert len(accused(story)) == 1


def test_a_miss_of_what_the_session_wrote_is_found_unless_something_explains_it() -> None:
    story = written()
    of(story, story.read(None), miss_reason=int(MissReason.NEVER_WRITTEN))
    assert len(accused(story)) == 1
    deleted = written()
    deleted.delete("c")
    of(deleted, deleted.read(None), miss_reason=int(MissReason.DELETED))
    assert accused(deleted) == []


def test_neither_eviction_nor_expiry_excuses_a_superseded_value() -> None:
    evicting = written()
    evicting.drop("a", StoreCause.EVICT)
    of(evicting, evicting.read(b"1:"))
    expiring = Story()
    of(expiring, expiring.set("a", b"1:", "b", "c"))
    of(expiring, expiring.set("a", b"2:", "b", ttl_ms=10))
    of(expiring, expiring.read(b"1:"))
    assert [len(accused(evicting)), len(accused(expiring))] == [1, 1]
