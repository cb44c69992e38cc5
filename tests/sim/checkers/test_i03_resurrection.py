import attrs

from dynacache.core.versioning.records import packed
from sim.checkers.i03_resurrection import check
from sim.faults.schedule import Fault
from sim.recording.evidence import MachineEvent
from sim.recording.history import OperationKind, StoreCause
from tests.sim.story import KEY, Story


def texts(story: Story, **more: object) -> list[str]:
    found = check(story.evidence(**more))
    assert {violation.invariant for violation in found} <= {"I3"}
    return [violation.text for violation in found]


def test_writes_deletes_expiry_and_touches_are_clean() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.read(b"1:")
    story.delete("b", "a", "c")
    story.read(None)
    story.set("c", b"2:", "a", "b", ttl_ms=1_000)
    touched = packed.touch(story.held["c", KEY], story.now_ms() + 5_000)
    story.put("c", touched)
    story.merge("c", "a")
    story.merge("c", "b")
    story.now_s += 3
    story.read(b"2:")
    assert texts(story) == []


def test_a_deleted_value_that_lives_at_the_end_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    old = story.held["c", KEY]
    story.delete("a", "b")
    for name in ("a", "b"):
        story.drop(name, StoreCause.REMOVE)
        story.put(name, old, cause=StoreCause.MERGE)
    assert any("held at the end" in text for text in texts(story))


def test_only_the_loss_of_a_quorum_excuses_a_retried_write() -> None:
    for restarted, is_found in (("", True), ("bc", False)):
        story = Story()
        story.set("a", b"1:", "b", "c")
        old = packed.strip_local(story.held["a", KEY])
        begun = story.step()
        story.mint("a", b"2:")  # this attempt timed out
        story.mint("b", b"2:")
        story.merge("b", "c")
        story.call(OperationKind.SET, begun=begun, value=b"2:")
        for name in restarted:
            story.restart(name)
        for name in ("a", "b", "c"):
            story.drop(name, StoreCause.REMOVE)
            story.put(name, old, cause=StoreCause.MERGE)
        assert any("held at the end" in text for text in texts(story)) == is_found


def test_an_evicted_or_lost_successor_excuses_the_old_version() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("a", b"2:", "b")
    story.drop("a", StoreCause.EVICT)
    story.restart("b")
    assert texts(story) == []


def test_a_successor_whose_own_successor_was_evicted_excuses_the_old_version() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("a", b"2:", "b")
    story.mint("a", b"3:")
    story.merge("a", "b")
    for name in ("a", "b"):
        story.drop(name, StoreCause.EVICT)
    assert texts(story) == []


def test_a_store_that_refused_the_superseder_may_hold_what_was_before_it() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("a", b"2:", "b")
    evidence = story.evidence()
    for key, found in ((KEY, 0), (b"another", 1)):
        held = attrs.evolve(evidence.snapshots["c"], refused=frozenset({key}))
        assert len(check(attrs.evolve(evidence, snapshots=evidence.snapshots | {"c": held}))) == found
    story.put("a", story.held["c", KEY], cause=StoreCause.REMOVE)
    evidence = story.evidence()
    refusing = attrs.evolve(evidence.snapshots["c"], refused=frozenset({KEY}))
    found_at_a = check(attrs.evolve(evidence, snapshots=evidence.snapshots | {"c": refusing}))
    assert any("held at the end" in violation.text for violation in found_at_a)


def test_a_tombstone_that_outlived_its_successors_is_no_value() -> None:
    """The write after the delete was superseded by one that was evicted, and one owner missed both."""
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.delete("a", "b", "c")
    for value in (b"2:", b"3:"):
        story.set("a", value, "b")
    for name in ("a", "b"):
        story.drop(name, StoreCause.EVICT)
    assert check(story.evidence()) == []


def test_a_node_that_takes_back_what_it_saw_superseded_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    old = story.held["c", KEY]
    story.set("a", b"2:", "b", "c")
    story.put("c", old, cause=StoreCause.MERGE)
    assert any("took back" in text for text in texts(story))


def test_a_read_after_expiry_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c", ttl_ms=1_000)
    story.now_s += 1.5
    story.read(b"1:")
    assert texts(story) == []
    story.now_s += 1.0
    story.read(b"1:")
    assert ["after its TTL" in text for text in texts(story)] == [True]
    jump = Fault(0.0, "clock_offset", {"node": "a", "offset_ms": 60_000, "duration_s": 1.0})
    assert texts(story, faults=(jump,)) == []


def test_a_value_outlives_its_ttl_only_at_an_owner_that_started_with_a_slow_clock_unanswered():
    story = Story()
    story.set("a", b"1:", "b", "c", ttl_ms=1_000)
    jumped = MachineEvent(story.step(), 0.5, "a", "clock", detail={"offset_ms": -30_000})
    started = MachineEvent(story.step(), 2.0, "a", "started")
    story.now_s = 9.0
    story.read(b"1:")
    assert texts(story, machines=(jumped, started)) == []
    for breach in (
        texts(story, machines=(jumped,)),
        texts(story, machines=(attrs.evolve(jumped, detail={"offset_ms": -1_000}), started)),
        texts(story, machines=(jumped, started), clock_answers={"a": (3.0, 3.1, 3.2)}),
    ):
        assert ["after its TTL" in text for text in breach] == [True]


def test_a_value_expires_early_only_by_a_clock_that_jumped_ahead_unanswered() -> None:
    """A peer's answers were stuck, so the jump was believed after a second."""
    story = Story()
    story.set("a", b"1:", "b", "c", ttl_ms=8_000)
    story.now_s = 4.0
    jumped = MachineEvent(story.step(), story.now_s, "a", "clock", detail={"offset_ms": 5_000})
    story.now_s = 5.5
    story.drop("a", StoreCause.EXPIRE)
    assert texts(story, machines=(jumped,), clock_answers={"a": (3.9,), "b": (4.5,)}) == []
    started = MachineEvent(jumped.sequence, 4.5, "a", "started")
    assert texts(story, machines=(jumped, started), clock_answers={"a": (4.2, 5.0)}) == []
    recent = (attrs.evolve(jumped, at_s=4.9),)
    for cut_off in ((), (4.5,), (5.8,)):
        assert texts(story, machines=recent, clock_answers={"a": cut_off}) == []
    others = ({"node_id": "b"}, {"detail": {"offset_ms": 1_000}}, {"sequence": 99})
    for breach in (
        texts(story),
        texts(story, machines=(jumped,), clock_answers={"a": (4.5,)}),
        texts(story, machines=recent, clock_answers={"a": (4.5, 5.8)}),
        texts(story, machines=(started,)),
        texts(story, machines=(jumped, started), clock_answers={"a": (4.8, 4.9, 5.0)}),
        *(texts(story, machines=(attrs.evolve(jumped, **other),)) for other in others),
    ):
        assert ["before its time" in text for text in breach] == [True]


def test_a_touch_that_makes_a_version_newer_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c", ttl_ms=1_000)
    held = story.held["a", KEY]
    head = packed.HEADER.unpack_from(held)
    newer = packed.HEADER.pack(*head[:5], head[5] + 1, *head[6:]) + held[packed.HEADER_BYTES :]
    story.put("a", newer)
    assert any("changed the time" in text for text in texts(story))


def test_a_touch_that_drops_a_version_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    older = story.held["a", KEY]
    story.set("a", b"2:")
    story.put("a", older)
    assert any("a touch at a" in text for text in texts(story))


def test_a_replica_that_extends_a_ttl_is_found() -> None:
    story = Story()
    story.set("a", b"1:", ttl_ms=1_000)
    story.put("b", packed.touch(packed.strip_local(story.held["a", KEY]), 0), cause=StoreCause.MERGE)
    assert any("a TTL that no write had set" in text for text in texts(story))


def test_an_earlier_touch_does_not_excuse_a_resurrected_value():
    story = Story()
    story.set("c", b"1:", ttl_ms=60_000)
    story.put("c", packed.touch(story.held["c", KEY], story.now_ms() + 90_000))
    story.merge("c", "a")
    story.delete("a", "b")
    assert any("held at the end" in text for text in texts(story))


def test_the_loss_of_an_attempt_that_no_replica_saw_does_not_excuse_a_retried_write() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    old = packed.strip_local(story.held["a", KEY])
    begun = story.step()
    story.mint("a", b"2:")  # this attempt timed out
    story.mint("b", b"2:")
    story.merge("b", "c")
    story.call(OperationKind.SET, begun=begun, value=b"2:")
    story.drop("a", StoreCause.EVICT)
    for name in ("b", "c"):
        story.drop(name, StoreCause.REMOVE)
    for name in ("a", "b", "c"):
        story.put(name, old, cause=StoreCause.MERGE)
    assert any("held at the end" in text for text in texts(story))
