"""An eviction that a read, repair or a merge has ordered is no excuse without a choice of some eviction policy."""

import attrs
import pytest

from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.horizons import with_horizon
from sim.checkers import i01_acknowledged
from sim.checkers.case import Case
from sim.recording.history import StoreCause
from sim.recording.memory import Declined, Forgetting
from tests.sim.story import KEY, Story

OTHER = b"other"


def time_of(story, node, key=KEY):
    return packed.time_of(story.held[node, key])


def order_evictions(story, *nodes):
    for node in nodes:
        story.drop(node, StoreCause.EVICT)
        story.events[-1] = attrs.evolve(story.events[-1], is_ordered=True)


def forgetting(story, node, watermark, partition=0, newest_ghost=0):
    return Forgetting(story.step(), story.now_s, node, story.now_ms(), partition, watermark, newest_ghost)


def is_excused(story, **more):
    found = i01_acknowledged.check(story.evidence(partitions={KEY: 0, OTHER: 0}, **more))
    return all(each.key != KEY for each in found)


def test_an_ordered_eviction_is_no_excuse():
    story = Story()
    story.set("a", b"1:", "b")
    order_evictions(story, "a", "b")
    assert not is_excused(story)


@pytest.mark.parametrize("is_later", [True, False])
def test_only_the_choice_of_a_later_version_explains_an_order(is_later):
    story = Story()
    if not is_later:
        story.mint("c", b"0:")
    story.set("a", b"1:", "b")
    if is_later:
        story.mint("c", b"2:")
    story.drop("c", StoreCause.EVICT)
    order_evictions(story, "a", "b")
    assert is_excused(story) is is_later


@pytest.mark.parametrize(
    ("evicts", "forgets", "has_ghost", "partition", "expected"),
    [
        ("c", "c", False, 0, True),
        ("a", "c", True, 0, True),
        ("c", None, False, 0, False),  # it still has the ghost
        ("c", "c", False, 1, False),
        ("a", "c", False, 0, False),  # the watermark has jumped over all that this store ever had
        (None, "c", True, 0, False),  # repair gave it the ghost of a value that no policy has chosen
    ],
)
def test_a_forgotten_later_entry_of_the_partition_explains_an_order(evicts, forgets, has_ghost, partition, expected):
    story = Story()
    story.set("a", b"1:", "b")
    story.mint(evicts or "a", b"2:", OTHER)
    later = time_of(story, evicts or "a", OTHER)
    if evicts:
        story.drop(evicts, StoreCause.EVICT, OTHER)
    forgettings = (forgetting(story, forgets, later, partition, later * has_ghost),) if forgets else ()
    order_evictions(story, "a", "b")
    assert is_excused(story, forgettings=forgettings) is expected


@pytest.mark.parametrize("why_not", ["the entry is older", "it is forgotten afterwards"])
def test_the_forgotten_entry_is_later_than_the_write_and_forgotten_before_the_order(why_not):
    story = Story()
    is_older = why_not == "the entry is older"
    for key in (OTHER, KEY) if is_older else (KEY, OTHER):
        story.set("a", b"1:", key=key)
    watermark = time_of(story, "a", OTHER)
    story.drop("a", StoreCause.EVICT, OTHER)
    before = forgetting(story, "a", watermark)
    order_evictions(story, "a")
    after = forgetting(story, "a", watermark)
    assert not is_excused(story, forgettings=(before if is_older else after,))


def test_the_horizon_of_a_key_that_is_stored_anew_is_an_order():
    story = Story()
    story.set("a", b"1:")
    story.drop("a", StoreCause.EVICT)
    time = story.now_ms() << 16
    anew, _ = packed.write(
        None, story.issuers["b"], time, 0, packed.RAW, b"2:", story.now_ms(), with_horizon(None, time)
    )
    assert Case.of(story.evidence()).evictions.explained(KEY) == story.events[-1:]
    story.put("a", anew, cause=StoreCause.MERGE)
    story.events[-1] = attrs.evolve(story.events[-1], at_s=story.events[-2].at_s)
    assert Case.of(story.evidence()).evictions.explained(KEY) == []


@pytest.mark.parametrize("cause", [StoreCause.REMOVE, StoreCause.DISCARD])
def test_a_version_that_its_holder_drops_counts_as_evicted_if_its_receiver_had_no_room(cause):
    story = Story()
    story.set("a", b"1:")
    time = time_of(story, "a")
    story.drop("a", cause)
    whole_ms = time >> 16 << 16
    for key, declined, expected in (KEY, whole_ms, True), (KEY, whole_ms - 1, False), (OTHER, time, False):
        assert is_excused(story, declined=(Declined(story.step(), story.now_s, "b", key, declined),)) is expected
    assert not is_excused(story, witnessed={KEY: frozenset({time})}), "repair has only offered a ghost"


@pytest.mark.parametrize(
    "flaw",
    [None, "older write", "other key", "young hint", "not logged", "other reason", "other partition", "evicted first"],
)
def test_only_a_later_write_in_a_hint_that_became_too_old_explains_an_order(flaw):
    story = Story()
    key = OTHER if flaw == "other key" else KEY
    if flaw == "older write":
        story.mint("c", b"0:")
    story.set("a", b"1:", "b")
    if flaw != "older write":
        story.mint("c", b"2:", key)
    story.keep_hint("c", "b", "a", key)
    story.now_s += 3600 * (1 if flaw == "young hint" else 20)
    if flaw == "evicted first":
        order_evictions(story, "a", "b")
    story.end_hint("b", "a", key=key)
    if flaw != "not logged":
        reason = "stop" if flaw == "other reason" else "age"
        story.note("b", "hint.lost", target="a", partition=int(flaw == "other partition"), reason=reason)
    if flaw != "evicted first":
        order_evictions(story, "a", "b")
    assert is_excused(story) is (flaw is None)
