"""I3 of invalidations, on made-up evidence: green where it may be, red where it must."""

from typing import Any

import attrs
import pytest

from dynacache.common.wire.marker_names import FLUSH, TAG, marker_name
from dynacache.types import Level
from sim.checkers.i03_invalidations import check
from sim.faults.schedule import Fault
from sim.recording.evidence import CatalogueEvent, MachineEvent
from sim.recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from tests.sim.story import PARTITION, Story


def tagged(story: Story, value: bytes = b"1:") -> None:
    """A write with the tag t, on all nodes."""
    begun = story.step()
    story.mint("a", value)
    for other in ("b", "c"):
        story.merge("a", other)
    story.call(OperationKind.SET, begun=begun, value=value, tags=[b"t"])


def invalidate(story: Story, level: int = Level.QUORUM, **given: Any) -> OperationRecord:
    return story.call(OperationKind.INVALIDATE_TAG, b"", level=level, tag=b"t", **given)


def strict(story: Story, value: bytes | None = b"1:", **metadata: Any) -> None:
    record = story.read(value, Level.STRICT_QUORUM)
    record.metadata.update(metadata)


def test_earlier_reads_and_later_writes_are_no_violation() -> None:
    story = Story()
    tagged(story)
    strict(story)
    invalidate(story)
    strict(story, None)
    tagged(story, b"2:")
    strict(story, b"2:")
    assert check(story.evidence()) == []


@pytest.mark.parametrize(("discarded", "count"), [(None, 2), ((0, 0.0), 0)])
def test_an_epoch_that_was_discarded_for_its_date_covers_nothing(discarded, count) -> None:
    story = Story(names=("a",))
    stamp, incarnation = story.now_ms() + 50_000 << 16, story.issuers["a"].incarnation
    epoch = CatalogueEvent(0, 0.0, "a", incarnation, marker_name(FLUSH, b""), stamp, b"", discarded)
    story.mint("a", b"1:")
    story.call(OperationKind.SET_IF_ABSENT, value=b"1:")
    assert len(check(story.evidence(catalogue=(epoch,)))) == count


def test_an_invalidated_value_that_is_read_is_found() -> None:
    story = Story()
    tagged(story)
    invalidate(story)
    strict(story)
    assert [violation.invariant for violation in check(story.evidence())] == ["I3"]


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_only_quorum_reads_are_checked(level: Level) -> None:
    story = Story()
    tagged(story)
    invalidate(story)
    read = story.read(b"1:", level)
    assert check(story.evidence()) != [], "on a healthy cluster every level must see it"
    assert check(story.evidence(faults=PARTITION)) == []
    read.metadata["receipt"] = {"stood_in": ["d"]}
    assert check(story.evidence(faults=PARTITION)) == []
    read.metadata["receipt"] = {"stood_in": []}
    assert bool(check(story.evidence(faults=PARTITION))) is (level == Level.QUORUM)


@pytest.mark.parametrize(("at_s", "holds"), [(99.0, True), (1.0, False)])
def test_a_wrong_clock_excuses_only_its_own_time(at_s, holds):
    story = Story(now_s=100.0)
    tagged(story)
    invalidate(story)
    strict(story)
    wrong = Fault(at_s, "clock_wrong", {"node": "a", "offset_ms": 30_000, "duration_s": 5.0})
    assert (check(story.evidence(faults=(wrong,))) == []) is holds


def test_unacknowledged_invalidations_and_those_beyond_the_fault_model_are_excused() -> None:
    for given in ({"outcome": Outcome.UNKNOWN}, {"level": Level.ONE}):
        story = Story()
        tagged(story)
        invalidate(story, **given)
        strict(story)
        assert check(story.evidence()) == []
    story = Story()
    tagged(story)
    invalidate(story)
    strict(story)
    serving = tuple(MachineEvent(0, 0.0, name, "serving", 1) for name in "abc")
    crashes = tuple(MachineEvent(99, story.now_s, name, "crashed", 1) for name in "ab")
    held = tuple(CatalogueEvent(98, story.now_s, name, 1, marker_name(TAG, b"", b"t"), 1, b"") for name in "abc")
    assert check(story.evidence(machines=serving + crashes[:1], catalogue=held[:2])) != []
    assert check(story.evidence(machines=serving + crashes, catalogue=held)) != []
    assert check(story.evidence(machines=serving + crashes, catalogue=held[:2])) == []
    assert (
        check(story.evidence(faults=(Fault(0.0, "clock_wrong", {"node": "a", "offset_ms": 9000, "duration_s": 1.0}),)))
        == []
    )


def test_an_invalidated_value_that_is_held_at_the_end_is_found() -> None:
    story = Story()
    tagged(story)
    late = ((story.now_ms() << 16) + 1_000_000,)
    early = (1,)
    events = [(CatalogueEvent(1, 0.0, "a", 1, marker_name(TAG, b"", b"t"), stamp, b""),) for (stamp,) in (late, early)]
    assert len(check(story.evidence(catalogue=events[0]))) == 3
    assert check(story.evidence(catalogue=events[1])) == []
    for node in story.names:
        story.drop(node, StoreCause.INVALIDATE)
    assert check(story.evidence(catalogue=events[0])) == []


def heard(story: Story, *nodes: str) -> tuple[CatalogueEvent, ...]:
    """These nodes take an epoch that ends all that was written with the tag t."""
    stamp = (story.now_ms() << 16) + 1_000_000
    return tuple(CatalogueEvent(story.step(), 0.0, node, 1, marker_name(TAG, b"", b"t"), stamp, b"") for node in nodes)


def crash(story: Story, node: str) -> MachineEvent:
    return MachineEvent(story.step(), story.now_s, node, "crashed", 1)


def test_a_marker_lost_with_all_its_holders_is_excused() -> None:
    """A node that was cut off took an invalidation, and crashed before anybody else had heard of it."""
    story = Story()
    tagged(story)
    invalidate(story, outcome=Outcome.UNKNOWN)
    alone, both = heard(story, "a"), heard(story, "a", "b")
    crashed = (crash(story, "a"),)
    assert check(story.evidence(catalogue=alone, machines=crashed)) == []
    assert len(check(story.evidence(catalogue=alone))) == 3
    assert len(check(story.evidence(catalogue=both, machines=crashed))) == 3
    assert len(check(story.evidence(catalogue=both, machines=(*crashed, crash(story, "c"))))) == 3


def test_an_older_marker_applies_when_the_latest_is_lost() -> None:
    story = Story()
    tagged(story)
    known = heard(story, "b")
    story.now_s += 1.0
    lost = heard(story, "a")
    assert len(check(story.evidence(catalogue=(*known, *lost), machines=(crash(story, "a"),)))) == 3


def test_an_invalidation_that_one_node_acknowledged_for_a_quorum_is_found_though_the_node_crashed() -> None:
    story = Story()
    tagged(story)
    invalidate(story)
    epochs, crashed = heard(story, "a"), (crash(story, "a"),)
    final = story.read(b"1:", Level.ALL)
    found = check(story.evidence(catalogue=epochs, machines=crashed, final_reads=(final,)))
    assert ["had invalidated" in violation.text for violation in found] == [True]


def filled(story: Story, token_sequence: int, value: bytes = b"9:") -> None:
    begun = story.step()
    story.mint("b", value)
    record = story.call(OperationKind.FILL, begun=begun, value=value, tags=[b"t"])
    record.metadata["token_sequence"] = token_sequence


def test_a_fill_that_began_before_an_invalidation_is_invalidated() -> None:
    story = Story()
    token = story.step()
    invalidate(story)
    filled(story, token)
    strict(story, b"9:")
    assert check(story.evidence()) != []
    story = Story()
    invalidate(story)
    filled(story, story.step())
    strict(story, b"9:")
    assert check(story.evidence()) == []


def test_a_fill_that_had_not_seen_a_write_is_never_read_after_it() -> None:
    story = Story()
    token = story.step()
    story.set("a", b"1:", "c")
    filled(story, token)
    strict(story, b"9:")
    assert ["a fill that had not seen" in violation.text for violation in check(story.evidence())] == [True]
    story.drop("a", StoreCause.EVICT)
    assert check(story.evidence()) == []
    story = Story()
    story.set("a", b"1:", "b", "c")
    filled(story, story.step())
    strict(story, b"9:")
    assert check(story.evidence()) == [], "it had seen the write"


def test_a_fill_may_be_read_while_a_fault_keeps_the_write_at_a_fallback_node() -> None:
    for is_delivered in (False, True):
        story = Story()
        token = story.step()
        story.set("a", b"1:")
        story.events[-1] = attrs.evolve(story.events[-1], place="hint:b")
        if is_delivered:
            story.merge("a", "c")
        filled(story, token)
        strict(story, b"9:")
        assert len(check(story.evidence())) == 1
        assert len(check(story.evidence(faults=PARTITION))) == is_delivered


def seen(story: Story, value: bytes, version: bytes) -> None:
    """A read of a value that tells its version."""
    story.read(value).metadata["version"] = version


def test_a_write_over_the_version_of_what_was_invalidated_is_found() -> None:
    for ended, applied in ((True, True), (True, False), (False, True)):
        story = Story()
        tagged(story)
        seen(story, b"1:", b"v")
        if ended:
            invalidate(story)
        given: dict[str, Any] = {"level": Level.STRICT_QUORUM, "result": applied, "value": b"2:", "version": b"v"}
        story.call(OperationKind.SET_IF_VERSION, **given)
        assert [violation.invariant for violation in check(story.evidence())] == ["I3"] * (ended and applied)


def test_a_surviving_invalidated_version_is_found() -> None:
    for replaced in (False, True):
        story = Story()
        tagged(story)
        seen(story, b"1:", b"v")
        if replaced:
            story.remove("a")
        story.call(OperationKind.INVALIDATE_VERSION, result=replaced, version=b"v")
        found = check(story.evidence())
        assert ["by its version" in violation.text for violation in found] == [True] * (not replaced)


@pytest.mark.parametrize("survivor", ["a", "b"])
def test_of_two_versions_of_a_retried_write_only_the_named_one_must_go(survivor) -> None:
    story = Story()
    named = story.mint("a", b"1:")
    story.mint("b", b"1:")
    story.call(OperationKind.SET, value=b"1:")
    seen(story, b"1:", named)
    story.remove("b" if survivor == "a" else "a")
    story.call(OperationKind.INVALIDATE_VERSION, result=True, version=named)
    found = check(story.evidence())
    assert ["by its version" in violation.text for violation in found] == [True] * (survivor == "a")


@pytest.mark.parametrize("kind", [OperationKind.SET, OperationKind.SET_IF_ABSENT])
@pytest.mark.parametrize("node", ["a", "b"])
def test_an_acknowledged_write_that_was_invalidated_on_arrival_is_found(kind: OperationKind, node: str) -> None:
    story = Story()
    taken = CatalogueEvent(story.step(), 0.0, node, 100, marker_name(FLUSH, b""), (story.now_ms() + 500) << 16, b"")
    begun = story.step()
    story.mint("a", b"1:")
    story.put("a", None, cause=StoreCause.INVALIDATE)
    story.call(kind, begun=begun, value=b"1:")
    found = check(story.evidence(catalogue=(taken,)))
    assert [violation.invariant for violation in found] == ["I3"] * (kind is not OperationKind.SET and node == "a")
