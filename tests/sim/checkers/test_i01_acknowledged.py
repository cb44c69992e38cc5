from dynacache.core.versioning.records import packed
from dynacache.types import Level
from sim.checkers.i01_acknowledged import check
from sim.options import Options
from sim.recording.history import OperationKind, Outcome, StoreCause
from sim.recording.memory import Declined
from tests.sim.story import KEY, Story


def test_what_is_held_superseded_expired_evicted_or_deleted_is_not_lost() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("b", b"2:", "a", "c", ttl_ms=50)
    story.now_s += 1
    for name in story.names:
        story.drop(name, StoreCause.EXPIRE)
    story.set("a", b"3:", "b")
    story.drop("a", StoreCause.EVICT)
    story.drop("b", StoreCause.EVICT)
    story.set("c", b"4:", "a", "b")
    story.delete("b", "a", "c")
    assert check(story.evidence()) == []


def test_one_memory_may_be_lost() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    story.restart("a")
    assert check(story.evidence()) == []


def test_an_acknowledged_write_that_only_its_coordinator_held_is_lost_with_it() -> None:
    story = Story()
    story.set("a", b"1:")
    story.restart("a")
    assert [violation.invariant for violation in check(story.evidence())] == ["I1"]


def test_a_write_that_was_not_acknowledged_may_be_lost() -> None:
    story = Story()
    begun = story.step()
    story.mint("a", b"1:")
    story.call(OperationKind.SET, outcome=Outcome.UNKNOWN, begun=begun, value=b"1:")
    story.restart("a")
    assert check(story.evidence()) == []


def test_one_acknowledged_at_level_one_may_be_lost() -> None:
    story = Story()
    story.set("a", b"1:", level=Level.ONE)
    story.restart("a")
    assert check(story.evidence()) == []


def test_two_lost_memories_are_outside_the_fault_model() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    story.restart("a")
    story.restart("b")
    assert check(story.evidence()) == []


def test_with_one_replica_a_memory_loss_is_excused() -> None:
    story = Story(Options(replication_factor=1))
    story.set("a", b"1:")
    story.restart("a")
    assert check(story.evidence()) == []


def with_lost_hints() -> Story:
    """Two writes at a, kept by b for c, are gone with a's memory and with b's hints, of which b gave up one aloud."""
    story = Story()
    for key, value in ((KEY, b"1:"), (b"k9", b"2:")):
        story.set("a", value, key=key)
        story.keep_hint("a", "b", "c", key)
    story.end_hint("b", "c", key=b"k9")
    story.now_s += 60
    story.end_hint("b", "c")
    story.note("b", "hint.lost", target="c", reason="minority")
    story.restart("a")
    return story


def test_a_lost_hint_is_not_silent_when_it_was_noted_and_excuses_no_other() -> None:
    story = with_lost_hints()
    assert [violation.key for violation in check(story.evidence())] == [b"k9"]
    assert [violation.key for violation in check(story.evidence(notes=()))] == [KEY, b"k9"]


def test_what_a_stale_replica_drops_is_lost_unless_a_full_store_declined_it() -> None:
    """Of two owners one lost its memory; who joined remembers of the other's siblings that it had no room."""
    story = Story()
    story.set("a", b"1:")
    story.set("b", b"2:")
    story.merge("a", "b")
    time = packed.HEADER.unpack_from(story.held["b", KEY])[5]
    story.restart("a")
    story.drop("b", StoreCause.DISCARD)
    assert [violation.invariant for violation in check(story.evidence())] == ["I1", "I1"]
    assert check(story.evidence(declined=(Declined(story.step(), story.now_s, "c", KEY, time),))) == []


def test_a_write_whose_superseder_is_lost_is_lost_with_it() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    story.mint("a", b"2:")
    story.merge("a", "b")
    story.restart("a")
    story.drop("b", StoreCause.REMOVE)
    assert [violation.invariant for violation in check(story.evidence())] == ["I1"]


def test_a_value_that_nobody_stored_was_not_written() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.call(OperationKind.SET, value=b"2:")
    assert ["no node ever stored it" in violation.text for violation in check(story.evidence())] == [True]


def test_a_refused_condition_writes_nothing() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.call(OperationKind.SET_IF_ABSENT, result=False, value=b"2:")
    assert check(story.evidence()) == []


def test_a_value_may_expire_although_a_lost_replica_had_a_longer_ttl():
    story = Story()
    story.set("a", b"1:", "b", ttl_ms=50)
    story.put("a", packed.touch(story.held["a", KEY], story.now_ms() + 600_000))
    story.restart("a")
    story.drop("b", StoreCause.EXPIRE)
    assert check(story.evidence()) == []
