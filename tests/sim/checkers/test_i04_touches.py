"""I4 where a touch of a collection comes to a copy before the write that it follows."""

from dynacache.versioning import packed
from dynacache.versioning.layout import decode
from sim.checkers.i04_siblings import check
from sim.recording.history import OperationKind, StoreCause
from tests.sim.checkers.test_i05_collections import give_life
from tests.sim.story import KEY, Story


def touched_before_it_is_written(story: Story) -> bytes:
    """A touch of a collection comes to b before the write whose life it is, and to c after it; return that write's
    change."""
    story.perform("a", "set.add", [b"u1"])
    give_life(story, "a", story.now_ms() + 2_000)
    story.merge("a", "b")
    change = story.change("a", "set.add", [b"u2"])
    story.merge("a", "c")
    story.put("a", packed.touch(story.held["a", KEY], story.now_ms() + 3_000))
    story.take("b", packed.without_members(story.held["a", KEY]))
    assert len(decode(story.held["b", KEY]).dots) == 2
    return change


def test_a_touch_may_come_before_the_write_whose_life_it_is() -> None:
    """Seeds 7256 and 7305: it says nothing of what that write had superseded."""
    story = Story()
    change = touched_before_it_is_written(story)
    assert check(story.evidence()) == []
    story.take("b", change)
    assert len(decode(story.held["b", KEY]).dots) == 1
    assert check(story.evidence()) == []


def test_what_a_touched_collection_superseded_is_found_where_the_write_had_come() -> None:
    story = Story()
    touched_before_it_is_written(story)
    story.put("c", story.held["b", KEY], cause=StoreCause.MERGE)
    assert ["which superseded it" in violation.text for violation in check(story.evidence())] == [True]


def overtaken_by_the_last_of_three(story: Story) -> None:
    """Node b has the first of three writes, then the version of the last without its change, then the second."""
    story.perform("a", "set.add", [b"u1"], others=("b",))
    second = story.change("a", "set.add", [b"u2"])
    story.change("a", "set.add", [b"u3"])
    story.merge("a", "c")
    story.take("b", packed.without_members(story.held["a", KEY]))
    story.take("b", second)
    assert len(decode(story.held["b", KEY]).dots) == 2


def test_a_touch_that_leaves_a_life_as_it_is_may_come_before_the_write_that_it_follows() -> None:
    """Seed 128: it sends the version alone, with the life that it was written with."""
    story = Story()
    begun = story.step()
    overtaken_by_the_last_of_three(story)
    story.call(OperationKind.TOUCH, begun=begun, ttl_s=None)
    assert check(story.evidence()) == []
    story.put("c", story.held["b", KEY], cause=StoreCause.MERGE)
    violations = check(story.evidence())
    assert ["c holds" in violation.text for violation in violations] == [True], "the write itself had come to c"


def test_a_version_without_its_change_is_found_where_no_touch_can_have_brought_it() -> None:
    for touch in ({}, {"ttl_s": 5.0}, {"ttl_s": None}):
        story = Story()
        if touch:
            story.call(OperationKind.TOUCH, **touch)
        story.now_s += story.options.client_timeout_s + 1.0
        overtaken_by_the_last_of_three(story)
        assert ["which superseded it" in violation.text for violation in check(story.evidence())] == [True]
