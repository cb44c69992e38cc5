from dynacache.versioning.collected import Collection
from sim.checkers.case import Case
from sim.checkers.item_traces import Trace
from sim.recording.history import StoreCause
from tests.sim.story import KEY, Story


def has_u1(collection: Collection) -> bool:
    return collection.pages.find(b"\x01u1") is not None


def trace(story: Story) -> Trace:
    return Trace.of(Case.of(story.evidence()), KEY, has_u1)


def test_who_had_an_item_and_who_has_it() -> None:
    story = Story()
    assert trace(story).first is None
    story.perform("b", "set.add", [b"u2"])
    begun = story.sequence
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    story.restart("c")
    first = trace(story).first
    assert first is not None
    assert first.node_id == "a"
    assert first.sequence > begun
    assert trace(story).holders() == ["b", "a"]


def test_only_what_befell_the_item_excuses_its_end() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u2"])
    story.drop("a", StoreCause.EVICT)
    story.perform("a", "set.add", [b"u1"], others=("b",))
    story.drop("a", StoreCause.REMOVE)
    assert trace(story).excuse() == ""
    story.drop("b", StoreCause.EVICT)
    assert trace(story).excuse() == "evicted"


def test_a_hint_that_was_lost_aloud_and_too_many_memories_are_excuses() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    story.restart("a")
    assert trace(story).excuse() == ""
    story.restart("b")
    assert trace(story).excuse() == "lost with too many memories"
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    story.keep_hint("a", "b", "c")
    story.now_s += 60
    story.end_hint("b", "c")
    assert trace(story).excuse() == ""
    story.note("b", "hint.lost", target="c")
    assert trace(story).excuse() == "lost with a hint"


def test_an_eviction_is_found_without_the_whole_life() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u2"], others=("b",))
    story.drop("b", StoreCause.EVICT)
    story.perform("a", "set.add", [b"u1"], others=("b",))
    assert not Trace.ended(Case.of(story.evidence()), KEY, has_u1, ())
    story.drop("b", StoreCause.EVICT)
    assert Trace.ended(Case.of(story.evidence()), KEY, has_u1, ())
