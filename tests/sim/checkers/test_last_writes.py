"""Where the last write wins, on made-up evidence: what may end for a concurrent write, and what not."""

import attrs
import msgpack
import pytest

from dynacache.common.versioning.expiry import remains
from dynacache.common.versioning.kernel import State
from dynacache.common.versioning.layout import MANY, decode, encode
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.last_write_wins import keep_newest
from sim.checkers import i01_acknowledged, i04_siblings, i14_dots
from sim.recording.evidence import CatalogueEvent, Discarded
from sim.recording.history import StoreCause
from tests.sim.story import KEY, Story


class Lossy(Story):
    """A story in whose default namespace the last write wins, or not."""

    counted: int = 1

    def meet(self, source: str, target: str, *, oldest: bool = False) -> None:
        """Let a store merge what another has, and keep one version."""
        merged = packed.merge(self.held[target, KEY], packed.strip_local(self.held[source, KEY]))
        if merged[1] == MANY:
            state = decode(merged)
            first = min(state.dots, key=lambda dot: state.dots[dot].time)
            older = encode(State(state.context, state.cloud, {first: state.dots[first]}), 0)
            merged = older if oldest else keep_newest(merged)[0]
        self.put(target, merged, cause=StoreCause.MERGE)

    def broken(self, mode: str = "last_write_wins") -> set[str]:
        """Return the invariants that are violated, where the nodes held this mode from the beginning."""
        value = msgpack.packb({"mode": mode})
        catalogue = tuple(
            CatalogueEvent(0, 0.0, name, self.issuers[name].incarnation, b"N", 1, value) for name in self.names
        )
        counted = (Discarded(self.sequence, "a", KEY, self.counted),) if self.counted else ()
        evidence = self.evidence(catalogue=catalogue, discarded=counted)
        judges = (i01_acknowledged, i04_siblings, i14_dots)
        return {violation.invariant for judge in judges for violation in judge.check(evidence)}


def concurrent() -> Lossy:
    story = Lossy()
    story.set("a", b"1:", "b")
    story.set("c", b"2:")
    return story


def spread(story: Lossy, *, oldest: bool = False) -> Lossy:
    story.meet("a", "c", oldest=oldest)
    for node in ("a", "b"):
        story.meet("c", node)
    return story


def test_only_last_write_wins_may_discard_an_acknowledged_write() -> None:
    assert spread(concurrent()).broken() == set()
    assert spread(concurrent()).broken("causal") == {"I1", "I14"}


def test_a_write_may_be_discarded_on_arrival() -> None:
    story = Lossy()
    story.set("c", b"1:")
    story.set("a", b"2:", "b")
    story.meet("c", "a")
    story.drop("c", StoreCause.REMOVE)
    assert story.broken() == set()
    assert "I1" in story.broken("causal")


def test_a_write_may_not_be_discarded_for_an_earlier_one() -> None:
    assert spread(concurrent(), oldest=True).broken() == {"I1", "I14"}


def test_a_loss_that_nobody_counted_is_seen() -> None:
    story = spread(concurrent())
    story.counted = 0
    assert story.broken() == {"I1"}


def test_a_legitimately_removed_later_write_accounts_for_the_one_it_beat() -> None:
    story = spread(concurrent())
    story.set("b", b"3:", "a", "c")
    story.delete("a", "b", "c")
    assert story.broken() == set()


@pytest.mark.parametrize(("mode", "broken"), [("last_write_wins", {"I4"}), ("causal", set())])
def test_a_store_keeps_one_value_where_it_has_heard_of_the_mode(mode: str, broken: set[str]) -> None:
    story = concurrent()
    story.merge("a", "c")
    assert story.broken(mode) == broken


def test_a_hint_keeps_what_its_coordinator_left_out() -> None:
    story = Lossy()
    token = story.mint("a", b"0:")
    story.mint("a", b"1:")
    story.mint("a", b"2:", context=token)
    both = story.held["a", KEY]
    kept = story.held["a", KEY] = keep_newest(both)[0]
    story.events[-1] = attrs.evolve(story.events[-1], after=kept)
    story.held["b", KEY] = both
    story.keep_hint("b", "a", "c")
    story.held["b", KEY] = kept
    assert story.broken() == set()
    assert "I4" in story.broken("causal")


def test_counters_merge_in_every_mode() -> None:
    story = Lossy()
    for node in ("a", "c"):
        record, _, _ = increment(None, story.issuers[node], 1, story.now_ms() << 16, 0, story.now_ms())
        story.put(node, record)
    story.merge("a", "c")
    assert story.broken() == set()
    cells = decode(story.held["c", KEY])
    one = dict([max(cells.dots.items())])
    story.put("c", encode(State(cells.context, cells.cloud, one), 0), cause=StoreCause.MERGE)
    assert story.broken() == {"I14"}


@pytest.mark.parametrize("is_invalid", [False, True])
def test_rivals_count_as_held_unless_their_record_was_invalid_on_arrival(is_invalid: bool) -> None:
    story = concurrent()
    story.merge("a", "c")
    if is_invalid:
        story.put("c", keep_newest(story.held["c", KEY])[0], cause=StoreCause.INVALIDATE)
        story.events[-1] = attrs.evolve(story.events[-1], at_s=story.events[-2].at_s)
    assert ("I4" not in story.broken()) == is_invalid


@pytest.mark.parametrize(
    ("mode", "ttl_time", "is_lawful"),
    [("last_write_wins", 1, True), ("last_write_wins", 0, False), ("causal", 1, False)],
)
def test_a_collection_may_lose_only_to_the_expiry_of_a_later_ttl_change(mode, ttl_time, is_lawful) -> None:
    story = Lossy()
    story.perform("a", "set.add", [b"first"])
    story.perform("b", "set.add", [b"second"])
    both = decode(packed.merge(story.held["a", KEY], story.held["b", KEY]))
    later = decode(story.held["b", KEY]).dots
    ended = {dot: attrs.evolve(remains(version), ttl_time=ttl_time) for dot, version in later.items()}
    story.put("a", encode(State(both.context, both.cloud, ended), 0), cause=StoreCause.MERGE)
    assert ("I14" not in story.broken(mode)) is is_lawful
