import attrs
import pytest

from dynacache.common.versioning import kernel
from dynacache.common.versioning.layout import decode, encode
from dynacache.core.versioning.records.context import make_context
from sim.checkers.i14_dots import check
from sim.recording.history import OperationKind, StoreCause
from tests.sim.story import FINGERPRINT, KEY, Story


def texts(story: Story) -> list[str]:
    return [violation.text for violation in check(story.evidence())]


def test_siblings_restarts_and_eviction_are_clean() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("a", b"2:")
    story.set("c", b"3:", "b")
    story.merge("a", "b")
    story.restart("a")
    story.merge("b", "a")
    story.drop("c", StoreCause.EVICT)
    story.set("a", b"4:", "b", "c")
    story.delete("b", "a", "c")
    assert texts(story) == []


def test_a_dot_minted_twice_is_found() -> None:
    story = Story()
    story.issuers["a"].last_birth = 2**62
    story.set("a", b"1:", "b")
    story.drop("a", StoreCause.LOST)
    story.issuers["a"].last_birth = 2**62
    story.set("a", b"2:")
    assert any("another version" in text for text in texts(story))


def test_a_dot_that_nobody_minted_is_found() -> None:
    story = Story()
    story.set("a", b"1:")
    story.put("c", story.held.pop(("a", KEY)), cause=StoreCause.MERGE)
    assert texts(story) == []
    story.events = [event for event in story.events if event.node_id == "c"]
    assert ["nobody minted" in text for text in texts(story)] == [True]


def test_a_merge_that_drops_a_concurrent_write_is_found() -> None:
    story = Story()
    story.set("a", b"1:")
    story.set("b", b"2:")
    both = {**decode(story.held["a", KEY]).context, **decode(story.held["b", KEY]).context}
    newest = kernel.State(both, frozenset(), decode(story.held["b", KEY]).dots)
    story.put("a", encode(newest, 0), cause=StoreCause.MERGE)
    assert any("had superseded nothing" in text for text in texts(story))


def test_a_merge_that_replaces_without_having_seen_is_found() -> None:
    story = Story()
    story.set("a", b"1:")
    story.set("b", b"2:")
    story.put("a", story.held["b", KEY], cause=StoreCause.MERGE)
    assert any("had not seen it" in text for text in texts(story))


def test_a_clock_that_forgets_is_found() -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.set("b", b"2:", "a", "c")
    state = decode(story.held["c", KEY])
    (dot,) = state.dots
    short = encode(attrs.evolve(state, context={dot[0]: dot[1]}), 0)
    story.put("c", short, cause=StoreCause.MERGE)
    assert any("forgot what it had seen" in text for text in texts(story))


def test_a_plain_set_that_covers_what_its_coordinator_did_not_hold_is_found() -> None:
    story = Story()
    story.set("a", b"1:")
    token = story.mint("a", b"2:")
    story.set("b", b"3:", context=token)
    assert any("did not hold" in text for text in texts(story))


def test_a_touch_that_writes_a_value_again_covers_what_it_has_read() -> None:
    story = Story()
    story.set("a", b"1:", ttl_ms=60_000)
    token = story.mint("a", b"2:")
    begun = story.step()
    story.mint("b", b"1:", context=token)
    assert any("did not hold" in text for text in texts(story))
    story.call(OperationKind.TOUCH, begun=begun, ttl_s=1.0)
    assert texts(story) == []


def test_a_plain_set_over_what_has_expired_there_follows_its_clock() -> None:
    story = Story()
    story.mint("a", b"0:")
    begun = story.step()
    token = story.mint("a", b"1:", ttl_ms=10)
    story.call(OperationKind.SET, begun=begun, value=b"1:")
    story.drop("a", StoreCause.EXPIRE)
    story.set("a", b"2:", context=token)
    assert texts(story) == []
    story.set("b", b"3:", context=token)
    assert any("b did not hold" in text for text in texts(story))


def test_a_plain_set_over_what_has_expired_there_follows_all_that_it_had_seen() -> None:
    """An epoch ends one of two versions as they come in; its dot stays in the clock of the other, which expires."""
    for has_seen in (True, False):
        story = Story()
        story.set("b", b"1:")
        ended = decode(story.held["b", KEY])
        story.set("a", b"2:", ttl_ms=10)
        if has_seen:
            alive = decode(story.held["a", KEY])
            left = attrs.evolve(alive, context={**alive.context, **ended.context})
            story.put("a", encode(left, 0), cause=StoreCause.INVALIDATE)
        story.drop("a", StoreCause.EXPIRE)
        story.set("a", b"3:", context=make_context(story.held["b", KEY], FINGERPRINT))
        assert ["a did not hold" in text for text in texts(story)] == ([] if has_seen else [True])


def test_a_plain_set_does_not_follow_what_expired_there_before_something_else_came() -> None:
    story = Story()
    token = story.mint("a", b"1:", ttl_ms=10)
    story.drop("a", StoreCause.EXPIRE)
    story.set("b", b"2:")
    story.merge("b", "a")
    story.set("a", b"3:", context=token)
    assert any("a did not hold" in text for text in texts(story))


@pytest.mark.parametrize(
    ("metadata", "later_s", "is_lawful"), [({"batch": 7}, 0.0, True), ({}, 0.0, False), ({"batch": 7}, 0.01, False)]
)
def test_only_a_batch_follows_what_it_has_evicted_itself(
    metadata: dict[str, int], later_s: float, is_lawful: bool
) -> None:
    """It mints first and then makes room for all that it stores, in one moment."""
    story = Story()
    story.set("b", b"1:", "a")
    token = make_context(story.held["a", KEY], FINGERPRINT)
    begun = story.step()
    story.drop("a", StoreCause.EVICT)
    story.mint("a", b"2:", context=token)
    evicted, minted = story.events[-2:]
    story.events[-1] = attrs.evolve(minted, at_s=evicted.at_s + later_s)
    written = story.call(OperationKind.SET, begun=begun, value=b"2:")
    story.history[-1] = attrs.evolve(written, metadata=metadata)
    assert ["a did not hold" in text for text in texts(story)] == ([] if is_lawful else [True])


@pytest.mark.parametrize(
    ("metadata", "later_s", "found"),
    [({"batch": 7}, 0.0, ""), ({}, 0.0, "a did not hold"), ({"batch": 7}, 0.01, "had superseded nothing")],
)
def test_what_a_batch_has_evicted_itself_was_superseded_by_it(
    metadata: dict[str, int], later_s: float, found: str
) -> None:
    """The other owner still has it, and drops it for the batch's version, which goes on from the same actor."""
    story = Story()
    story.set("a", b"1:", "b")
    begun = story.step()
    story.make_way("a", b"2:", later_s=later_s)
    story.merge("a", "b")
    written = story.call(OperationKind.SET, begun=begun, value=b"2:")
    story.history[-1] = attrs.evolve(written, metadata=metadata)
    assert [found in text for text in texts(story)] == ([True] if found else [])
