import pytest

from dynacache.common.versioning.layout import decode
from dynacache.core.versioning.records import packed
from sim.recording.history import StoreCause
from sim.recording.ledger import Ledger, Seen, covered, dots_of, is_spent
from tests.sim.checkers.ttl_story import Lived
from tests.sim.story import KEY, Story


def test_mints_arrivals_and_departures_are_entered() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("b", b"2:", "a")
    story.drop("c", StoreCause.EVICT)
    story.restart("a")
    ledger = Ledger.of(story.events)
    first, second = ledger.dots(KEY)
    assert ledger.mints[KEY, second].superseded == (first,)
    assert [change.event.node_id for change in ledger.arrivals[KEY, first]] == ["a", "b", "c"]
    assert [change.event.cause for change in ledger.departures[KEY, first]] == [
        StoreCause.PUT, StoreCause.MERGE, StoreCause.EVICT,
    ]  # fmt: skip
    assert (ledger.left_by(KEY, first, StoreCause.EVICT), ledger.left_by(KEY, second, StoreCause.LOST)) == (1, 1)
    assert ledger.breaches == []


def test_successors_include_indirect_ones() -> None:
    story = Story()
    for number in range(4):
        story.set("abc"[number % 3], b"%d:" % number, "a", "b", "c")
    ledger = Ledger.of(story.events)
    dots = ledger.dots(KEY)
    assert ledger.successors(KEY, dots[0]) == set(dots[1:])


def test_a_context_supersedes_what_its_coordinator_never_held() -> None:
    story = Story()
    token = story.mint("a", b"1:")
    story.mint("b", b"2:", context=token)
    ledger = Ledger.of(story.events)
    first, second = ledger.dots(KEY)
    assert (ledger.mints[KEY, second].superseded, ledger.mints[KEY, second].beyond) == ((), (first,))
    assert ledger.successors(KEY, first) == {second}


@pytest.mark.parametrize(
    ("cause", "later_s", "is_followed"),
    [
        (StoreCause.EVICT, 0.0, True),
        (StoreCause.EXPIRE, 0.0, True),
        (StoreCause.DISCARD, 0.0, False),
        (StoreCause.EVICT, 0.01, False),
    ],
)
def test_a_record_removed_for_a_version_in_the_same_turn_was_superseded_by_it(
    cause: StoreCause, later_s: float, is_followed: bool
) -> None:
    story = Story()
    story.mint("a", b"1:")
    story.make_way("a", b"2:", cause, later_s)
    ledger = Ledger.of(story.events)
    first, second = ledger.dots(KEY)
    assert ledger.successors(KEY, first) == ({second} if is_followed else set())


def test_siblings_are_recorded() -> None:
    story = Story()
    token = story.mint("a", b"0:")
    story.mint("a", b"1:")
    story.mint("a", b"2:", context=token)
    ledger = Ledger.of(story.events)
    assert ledger.mints[KEY, ledger.dots(KEY)[2]].beside == (ledger.dots(KEY)[1],)


def test_one_node_loses_its_memory_once() -> None:
    story = Story()
    story.set("a", b"1:", "b")
    story.restart("a")
    story.merge("b", "a")
    story.restart("a")
    ledger = Ledger.of(story.events)
    assert ledger.left_by(KEY, ledger.dots(KEY)[0], StoreCause.LOST) == 1


def test_only_a_coordinator_that_holds_the_value_renews_a_sliding_ttl() -> None:
    story = Lived()
    story.slide("a", 3_000)
    story.merge("a", "b")
    story.now_s += 1.0
    story.renew("a", 3_000)
    story.merge("a", "b")
    assert Ledger.of(story.events).breaches == []
    # Its coordinator held only what had superseded the value, and renewed it elsewhere all the same.
    renewed = packed.touch(story.held["b", KEY], story.now_ms() + 3_000)
    story.put("b", renewed, cause=StoreCause.MERGE)
    assert ["a TTL that no write had set" in breach.text for breach in Ledger.of(story.events).breaches] == [True]


def test_ledger_queries() -> None:
    assert covered(Seen({(1, 1): 2}), ((1, 1), 2))
    assert not covered(Seen({(1, 1): 2}), ((1, 1), 3))
    assert covered(Seen({(1, 1): 2}, frozenset({((1, 1), 4)})), ((1, 1), 4))
    story = Story()
    story.remove("a")
    assert not any(is_spent(version) for version in decode(story.held["a", KEY]).dots.values())


def test_the_dots_of_a_record_are_those_that_live_in_it() -> None:
    story = Story()
    story.mint("a", b"1:")
    story.mint("a", b"2:")
    assert dots_of(story.held["a", KEY]) == tuple(Ledger.of(story.events).dots(KEY)[1:])
    assert dots_of(None) == ()


def test_a_touch_may_adopt_a_losing_sibling_but_not_a_winning_one():
    for node, other, breaches in ("b", "a", 0), ("a", "b", 1):
        story = Story()
        story.mint("a", b"older")
        story.mint("b", b"newer")
        story.put(node, packed.merge(story.held[node, KEY], packed.strip_local(story.held[other, KEY])))
        assert len(Ledger.of(story.events).breaches) == breaches
