import attrs
import pytest

from dynacache.versioning import collecting, fates, kernel, packed
from dynacache.versioning.collected import is_collected, opened, sealed
from dynacache.versioning.invalidating import invalidate
from dynacache.versioning.layout import decode, encode
from dynacache.wire.epoch_names import FLUSH, epoch_name
from sim.checkers.i04_siblings import check
from sim.recording.evidence import CatalogueEvent
from sim.recording.history import HINT, OperationKind, OperationRecord, StoreCause
from tests.sim.checkers.test_i05_collections import give_life
from tests.sim.story import KEY, Story


@pytest.fixture
def protocol_1_expiry(monkeypatch):
    """An expired collection forgets all other actors, as it does those that protocol 1 nodes created."""
    monkeypatch.setattr(collecting, "may_write_members", lambda _: True)


def siblings() -> Story:
    """Two writes at the same time, each at its own node."""
    story = Story()
    story.set("a", b"0:", "b", "c")
    story.set("a", b"1:")
    story.set("b", b"2:")
    story.merge("a", "b")
    story.merge("b", "a")
    return story


def shown(story: Story, values: list[bytes]) -> OperationRecord:
    record = attrs.evolve(story.read(b"2:"), metadata={"siblings": values})
    story.history[-1] = record
    return record


def test_concurrent_writes_are_siblings() -> None:
    story = siblings()
    shown(story, [b"1:"])
    assert check(story.evidence()) == []
    story.set("a", b"3:", "b", "c")
    assert check(story.evidence()) == []


def test_a_write_with_the_version_of_another_key_state_keeps_what_it_did_not_see() -> None:
    story = Story()
    token = story.mint("a", b"0:")
    story.set("a", b"1:")
    begun = story.step()
    story.mint("a", b"2:", context=token)
    story.call(OperationKind.SET_IF_VERSION, begun=begun, value=b"2:", version=token)
    assert story.held["a", KEY][1] == packed.MANY
    assert check(story.evidence()) == []


def test_a_version_beside_the_one_that_superseded_it_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    older = decode(story.held["a", KEY])
    story.set("a", b"2:", "b", "c")
    newer = decode(story.held["a", KEY])
    both = kernel.State(newer.context, frozenset(), {**older.dots, **newer.dots})
    story.put("c", encode(both, 0), cause=StoreCause.MERGE)
    assert ["superseded the second" in violation.text for violation in check(story.evidence())] == [True]


def test_what_was_kept_without_its_context_may_stand_beside_what_it_superseded() -> None:
    """Seed 4161: a copy that was out of touch for too long keeps what is young, and nothing of what that knew."""
    story = Story()
    story.set("a", b"1:", "b")
    older = decode(story.held["b", KEY])
    story.mint("a", b"2:")
    newer = decode(story.held["a", KEY])
    (dot,) = newer.dots
    bare = kernel.State({dot[0]: dot[1]}, frozenset(), newer.dots)
    other = kernel.State({**older.context, **bare.context}, frozenset(), {**older.dots, **newer.dots})
    story.put("c", encode(bare, 0), cause=StoreCause.MERGE)
    story.put("c", encode(other, 0), cause=StoreCause.MERGE)
    assert len(check(story.evidence())) == 1
    events = [
        attrs.evolve(event, cause=StoreCause.DISCARD) if event.after == encode(bare, 0) else event
        for event in story.evidence().store_events
    ]
    assert check(attrs.evolve(story.evidence(), store_events=tuple(events))) == []


def test_what_a_reader_had_of_a_stale_copy_may_stand_beside_what_it_superseded() -> None:
    """Seed 307: a stale copy held something too old beside its last write, so a reader believed that write alone."""
    story = Story()
    story.set("a", b"0:", "c")
    story.now_s += 10.0
    young_ms = story.now_ms()
    read = story.mint("b", b"1:")
    superseded = packed.live_dot(story.held["b", KEY])
    story.merge("b", "c")
    story.mint("c", b"2:", context=read)
    answered = story.step()
    believed = packed.since(packed.strip_local(story.held["c", KEY]), young_ms << 16)
    assert believed is not None
    last = packed.live_dot(believed)
    story.put("b", packed.merge(story.held["b", KEY], believed), cause=StoreCause.MERGE)
    assert decode(story.held["b", KEY]).dots.keys() == {superseded, last}
    assert check(story.evidence(without_context={last: answered})) == []
    for others in ({}, {superseded: answered}, {last: story.step()}):
        violations = check(story.evidence(without_context=others))
        assert ["superseded the second" in violation.text for violation in violations] == [True]


def test_a_plain_set_that_leaves_siblings_is_found() -> None:
    story = siblings()
    before = decode(story.held["a", KEY])
    story.set("a", b"3:")
    after = decode(story.held["a", KEY])
    story.events[-1] = attrs.evolve(
        story.events[-1], after=encode(kernel.State(after.context, frozenset(), {**before.dots, **after.dots}), 1)
    )
    assert ["without a version" in violation.text for violation in check(story.evidence())][:1] == [True]


def test_more_siblings_than_the_limit_are_found() -> None:
    story = Story()
    token = story.mint("a", b"0:")
    state = decode(story.held["a", KEY])
    actor = next(iter(state.context))
    version = next(iter(state.dots.values()))
    many = {(actor, n): attrs.evolve(version, payload=b"%d:" % n, time=version.time + n) for n in range(2, 12)}
    story.put("a", encode(kernel.State({actor: 11}, frozenset(), many), 1))
    assert token
    assert any("the limit is 8" in violation.text for violation in check(story.evidence()))


def test_more_siblings_shown_than_were_written_are_found() -> None:
    story = siblings()
    shown(story, [b"1:", b"x", b"y", b"z"])
    assert ["shows 5 values" in violation.text for violation in check(story.evidence())] == [True]


def test_a_change_of_a_collection_may_come_before_the_one_that_it_follows() -> None:
    """Seed 20008: the third of three writes names the dot of the second, and says nothing of the first."""
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    changes = [story.change("a", "set.add", [value]) for value in (b"u2", b"u3")]
    for change in reversed(changes):
        story.take("b", change)
        assert check(story.evidence()) == []
    assert len(decode(story.held["b", KEY]).dots) == 1


def test_a_collection_that_keeps_what_it_knew_to_be_superseded_is_found() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    old = opened(story.held["b", KEY])
    story.take("b", story.change("a", "set.add", [b"u2"]))
    new = opened(story.held["b", KEY])
    both = attrs.evolve(new.state, dots={**old.state.dots, **new.state.dots})
    story.put("b", sealed(attrs.evolve(new, state=both), 0), cause=StoreCause.MERGE)
    assert ["which superseded it" in violation.text for violation in check(story.evidence())] == [True]


@pytest.mark.usefixtures("protocol_1_expiry")
def test_what_is_left_of_a_collection_that_expired_is_no_sibling() -> None:
    """Seed 700015: a change comes after the end of the collection, to a node that has let it expire."""
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    give_life(story, "a", story.now_ms() + 1_000)
    story.merge("a", "b")
    change = story.change("a", "set.add", [b"u2"])
    story.now_s += 2.0
    left, late = packed.clean(story.held["b", KEY], story.now_ms()), packed.clean(change, story.now_ms())
    assert left is not None
    assert late is not None
    story.put("b", left, cause=StoreCause.EXPIRE)
    story.take("b", late)
    assert len(decode(story.held["b", KEY]).dots) == 2
    assert check(story.evidence()) == []


@pytest.mark.usefixtures("protocol_1_expiry")
def test_what_is_left_of_a_collection_that_expired_may_stand_beside_its_next_life() -> None:
    """Seed 62: a node missed the last change before the end, and is brought what is left of it by the next life."""
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    give_life(story, "a", story.now_ms() + 1_000)
    story.merge("a", "b")
    story.merge("a", "c")
    story.change("c", "set.add", [b"u2"])
    story.now_s += 2.0
    for node in ("b", "c"):
        story.put(node, packed.clean(story.held[node, KEY], story.now_ms()), cause=StoreCause.EXPIRE)
    story.take("b", story.change("c", "set.add", [b"u3"]))
    assert is_collected(story.held["b", KEY])
    assert len(decode(story.held["b", KEY]).dots) == 3
    assert check(story.evidence()) == []


def brought_back_after_a_collection(story: Story) -> None:
    """What b holds is deleted at c, where a collection then begins and expires; b was away, and brings its own."""
    story.merge("b", "c")
    story.remove("c")
    story.perform("c", "set.add", [b"u1"])
    give_life(story, "c", story.now_ms() + 1_000)
    story.now_s += 2.0
    story.put("c", packed.clean(story.held["c", KEY], story.now_ms()), cause=StoreCause.EXPIRE)
    assert check(story.evidence()) == []
    story.merge("b", "c")
    assert len(decode(story.held["c", KEY]).dots) == 2


@pytest.mark.usefixtures("protocol_1_expiry")
def test_a_delete_may_return_that_the_end_of_a_collection_made_a_node_forget() -> None:
    """Seed 464: an old hint had a delete that a later one had superseded."""
    story = Story()
    story.set("b", b"1:")
    story.remove("b")
    brought_back_after_a_collection(story)
    assert check(story.evidence()) == []
    story.perform("c", "set.add", [b"u2"])
    assert check(story.evidence()) == []


@pytest.mark.usefixtures("protocol_1_expiry")
def test_a_value_that_returns_after_the_end_of_a_collection_is_found() -> None:
    story = Story()
    story.set("b", b"1:")
    brought_back_after_a_collection(story)
    assert ["superseded the second" in violation.text for violation in check(story.evidence())] == [True]


def written_beside_a_collection(life_ms: int = 1_000, *, c_expires: bool = True) -> Story:
    """A value of b expires. Then a writes another while b begins a collection. Two seconds later a brings both to
    c, which lets the collection expire first, whether its life has ended or not."""
    story = Story()
    story.set("a", b"0:", "b", "c")
    story.set("b", b"1:", "a", "c", ttl_ms=500)
    story.now_s += 1.0
    for node in "abc" if c_expires else "ab":
        story.put(node, packed.clean(story.held[node, KEY], story.now_ms()), cause=StoreCause.EXPIRE)
    end_ms = story.now_ms() + life_ms
    story.held["b", KEY] = packed.strip_local(story.held["b", KEY])  # the collection gets a new actor
    story.perform("b", "set.add", [b"u1"])
    give_life(story, "b", end_ms)
    story.set("a", b"2:")
    story.merge("b", "a")
    story.now_s += 2.0
    left = packed.clean(packed.strip_local(story.held["a", KEY]), end_ms)
    assert left is not None
    assert check(story.evidence()) == []
    story.take("c", left)
    assert len(decode(story.held["c", KEY]).dots) == 3
    return story


@pytest.mark.usefixtures("protocol_1_expiry")
def test_a_value_loses_its_context_with_a_collection_that_expires_beside_it() -> None:
    """Seed 994: a hint had a value and a collection that had been written at the same time. Its target let the
    collection expire on the way in, and kept what was left of the value before."""
    assert check(written_beside_a_collection().evidence()) == []


@pytest.mark.usefixtures("protocol_1_expiry")
def test_a_value_that_stays_beside_another_after_the_end_of_a_collection_is_found() -> None:
    violations = check(written_beside_a_collection(c_expires=False).evidence())
    assert ["superseded the second" in violation.text for violation in violations] == [True]


@pytest.mark.usefixtures("protocol_1_expiry")
def test_what_an_expiry_left_beside_its_successor_is_found_while_the_collection_lives() -> None:
    violations = check(written_beside_a_collection(life_ms=9_000).evidence())
    assert ["superseded the second" in violation.text for violation in violations] == [True]


def test_a_collection_without_its_context_may_stand_beside_what_it_superseded() -> None:
    """Seed 20021: a stale copy kept its youngest change, and was then brought the one before."""
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    before, last = [story.change("a", "set.add", [value]) for value in (b"u2", b"u3")]
    bare = opened(last)
    state = attrs.evolve(bare.state, cloud=frozenset(bare.state.dots))
    story.put("b", sealed(attrs.evolve(bare, state=state), 0), cause=StoreCause.DISCARD)
    story.take("b", before)
    assert len(decode(story.held["b", KEY]).dots) == 2
    assert check(story.evidence()) == []


def test_a_collection_that_is_invalidated_leaves_what_stood_beside_it() -> None:
    """Seed 7078: the second of three changes was lost on its way, and then the key was invalidated."""
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    story.take("b", [story.change("a", "set.add", [value]) for value in (b"u2", b"u3")][1])
    left = invalidate(story.held["b", KEY], lambda _: fates.GUARDED)
    assert left is not None
    assert not is_collected(left)
    assert len(decode(left).dots) == 2
    story.put("b", left, cause=StoreCause.INVALIDATE)
    flushed = CatalogueEvent(story.step(), 0.0, "b", 1, epoch_name(FLUSH, b""), story.now_ms() << 16, b"")
    assert check(story.evidence(catalogue=(flushed,))) == []
    violations = check(story.evidence())
    assert ["superseded the second" in violation.text for violation in violations] == [True], "nobody invalidated it"


@pytest.mark.usefixtures("protocol_1_expiry")
def test_a_collection_may_return_only_where_the_end_of_a_later_one_hides_it() -> None:
    """Seed 7112: one without an end was given one while b was away, expired, and was followed by another."""
    story = Story()
    story.perform("b", "set.add", [b"u1"], others=("a",))
    give_life(story, "a", story.now_ms() + 1_000)
    story.now_s += 2.0
    story.put("a", packed.clean(story.held["a", KEY], story.now_ms()), cause=StoreCause.EXPIRE)
    story.perform("a", "set.add", [b"u2"])
    story.merge("a", "b")
    whole = opened(story.held["b", KEY])
    assert len(whole.state.dots) == 3
    assert check(story.evidence()) == []
    shown = {dot: attrs.evolve(each, flags=each.flags & ~kernel.BLIND) for dot, each in whole.state.dots.items()}
    both = attrs.evolve(whole, state=attrs.evolve(whole.state, dots=shown))
    story.put("b", sealed(both, 0), cause=StoreCause.MERGE)
    assert ["which superseded it" in violation.text for violation in check(story.evidence())] == [True]


def flushed(story: Story) -> CatalogueEvent:
    """Everything that has been written so far is invalidated now."""
    return CatalogueEvent(story.step(), story.now_s, "a", 1, epoch_name(FLUSH, b""), story.now_ms() << 16, b"")


def written_anew(story: Story, place: str = HINT + "c") -> None:
    """Node a writes over what it holds as if that were nothing, and b, which holds the same, is brought the new one."""
    followed = story.held.pop(("a", KEY))
    story.mint("a", b"2:")
    story.events[-1] = attrs.evolve(story.events[-1], before=followed, place=place)
    story.merge("a", "b")
    assert len(decode(story.held["b", KEY]).dots) == 2


def test_what_was_invalidated_may_stand_beside_what_was_written_without_its_memory() -> None:
    """Seeds 2550 and 2659: a stand-in wrote over a hint of which a flush had left nothing; another still held it."""
    for is_deleted in (False, True):
        story = Story()
        story.set("a", b"1:", "b")
        if is_deleted:
            story.delete("a", "b")
        epoch = flushed(story)
        written_anew(story)
        assert check(story.evidence(catalogue=(epoch,))) == []
        violations = check(story.evidence())
        assert ["superseded the second" in violation.text for violation in violations] == [True], (
            "nobody invalidated it"
        )


def test_what_was_written_without_the_memory_of_what_was_still_valid_is_found() -> None:
    story = Story()
    early = flushed(story)
    story.set("a", b"1:", "b")
    written_anew(story)
    for epoch in (early, flushed(story)):
        violations = check(story.evidence(catalogue=(epoch,)))
        assert ["superseded the second" in violation.text for violation in violations] == [True]


def test_an_owner_that_writes_without_the_memory_of_what_it_holds_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    epoch = flushed(story)
    written_anew(story, place="")
    violations = check(story.evidence(catalogue=(epoch,)))
    assert ["superseded the second" in violation.text for violation in violations] == [True]


def test_what_was_invalidated_is_found_beside_a_version_that_covers_it() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    epoch = flushed(story)
    older = decode(story.held["b", KEY])
    story.set("a", b"2:")
    newer = decode(story.held["a", KEY])
    both = kernel.State(newer.context, frozenset(), {**older.dots, **newer.dots})
    story.put("b", encode(both, 0), cause=StoreCause.MERGE)
    violations = check(story.evidence(catalogue=(epoch,)))
    assert ["superseded the second" in violation.text for violation in violations] == [True]
