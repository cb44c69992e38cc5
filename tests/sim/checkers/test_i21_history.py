"""The history checker on written-out histories: what it must reject, and how far each exemption reaches."""

from collections import Counter

import attrs
import pytest

from dynacache.core.versioning.records.packed import time_of
from dynacache.types import Level, MissReason
from sim.checkers.exemptions import counting, used
from sim.checkers.i21_history import check
from sim.faults.schedule import Fault
from sim.options import Options
from sim.recording.evidence import Evidence, Stall, TableEvent
from sim.recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from sim.recording.memory import Forgetting
from tests.sim.story import PARTITION, Story


def evicted(at, key=b"k"):
    """Return the evidence of one eviction, as arguments of ``findings``."""
    story = Story()
    story.mint("a", b"x", key)
    story.drop("a", StoreCause.EVICT, key)
    events = tuple(attrs.evolve(each, sequence=at + n, at_s=at) for n, each in enumerate(story.events))
    return {"store_events": events}


def op(kind, result=True, *, key=b"k", level=Level.STRICT_QUORUM, outcome=Outcome.OK, metadata=None, **arguments):
    return OperationRecord(
        0, 0, OperationKind(kind), key, level, 0, 0, 0, 0, outcome, result, arguments, metadata or {}
    )


def findings(*operations, options=None, **more):
    """Check operations that ran one after the other, ten seconds apart."""
    history = tuple(
        attrs.evolve(each, number=at, call_sequence=at, call_s=at, return_sequence=at + 1, return_s=at + 0.01)
        for at, each in zip(range(10, 1000, 10), operations, strict=False)
    )
    return " ".join(each.text for each in check(Evidence(options or Options(), history, **more)))


def pipeline(*operations):
    return [attrs.evolve(each, level=Level.ONE, metadata={"pipeline": 1}) for each in operations]


OLD, NEW, MISS = op("set", value=b"old"), op("set", value=b"new"), op("get", None)
TAGGED, INVALIDATE = op("set", value=b"new", tags=[b"t"]), op("invalidate_tag", key=b"", tag=b"t")
ADD = op("increment", 1, delta=1)


@pytest.mark.parametrize(
    "between",
    [[NEW], [op("delete", False)], [op("touch", ttl_s=99), op("set", value=b"new", ttl_s=1)], [TAGGED, INVALIDATE]],
)
def test_eviction_expiry_and_invalidation_excuse_a_miss_but_no_older_value(between):
    assert not findings(OLD, *between, MISS, **evicted(25))
    assert "older value" in findings(OLD, *between, op("get", b"old"), **evicted(25))


@pytest.mark.parametrize("changes", [{"level": Level.ONE}, {"outcome": Outcome.UNKNOWN}, {"outcome": Outcome.FAILED}])
def test_only_an_acknowledged_strict_write_must_be_observed(changes):
    assert not findings(OLD, attrs.evolve(NEW, **changes), op("get", b"old"), faults=PARTITION)


@pytest.mark.parametrize(
    "before",
    [
        [NEW, INVALIDATE],
        [INVALIDATE, TAGGED],
        [TAGGED, op("invalidate_tag", key=b"", tag=b"t", namespace=b"other")],
        [op("delete"), NEW],
        [op("set", value=b"old", ttl_s=1), NEW],
        [op("set", value=b"new", ttl_s=99)],
    ],
)
def test_a_miss_needs_a_cause_that_concerns_the_current_value(before):
    assert "found nothing" in findings(*before, MISS)


def test_exemptions_are_counted_when_they_excuse_something():
    counts = Counter()
    with counting(counts):
        assert not findings(TAGGED, op("get", b"new"), INVALIDATE, MISS, MISS)
    assert used(counts) == {"exemption I21: invalidation": 2}


def test_an_eviction_must_be_of_that_key_and_between_the_write_and_the_read():
    assert not findings(NEW, MISS, **evicted(15))
    for other in evicted(5), evicted(25), evicted(15, b"other"), {"options": Options(storage_limit_bytes=160_000)}:
        assert "found nothing" in findings(NEW, MISS, **other)


@pytest.mark.parametrize("meets_the_value", [False, True])
def test_a_fill_after_an_eviction_may_lose_to_the_evicted_value(meets_the_value):
    story = Story()
    story.mint("a", b"old", b"k")
    story.merge("a", "b", b"k")
    story.drop("a", StoreCause.EVICT, b"k")
    story.mint("a", b"new", b"k")
    story.merge("a", "b" if meets_the_value else "c", b"k")
    events = tuple(attrs.evolve(each, sequence=5 + 2 * n, at_s=5 + 2 * n) for n, each in enumerate(story.events))
    found = findings(op("fill", value=b"new"), op("get", b"new"), MISS, store_events=events)
    assert ("found nothing" in found) != meets_the_value


def test_a_watermark_excuses_a_miss_in_its_partition_while_an_owner_lacks_the_key():
    given = evicted(15, b"other") | {"owners": {b"k": ("a", "b", "c")}}
    assert "found nothing" in findings(NEW, MISS, partitions={b"k": 1, b"other": 1}, **given), "it has left a ghost"
    eviction = given["store_events"][-1]
    given["forgettings"] = (Forgetting(17, 15, "a", eviction.hybrid_ms, 1, time_of(eviction.before)),)
    assert not findings(NEW, MISS, partitions={b"k": 1, b"other": 1}, **given)
    assert "found nothing" in findings(NEW, MISS, partitions={b"k": 2, b"other": 1}, **given)


@pytest.mark.parametrize(
    ("restarts", "is_rolling", "holds"), [("a", False, False), ("ab", False, True), ("ab", True, False)]
)
def test_only_overlapping_restarts_of_a_quorum_excuse_an_older_value(restarts, is_rolling, holds):
    story = Story()
    story.set("a", b"old", "b", "c", level=Level.STRICT_QUORUM)
    story.set("a", b"new", "b", level=Level.STRICT_QUORUM)
    for node in restarts:
        story.restart(node)
        story.now_s += 6
        if is_rolling:
            story.note(node, "memory.complete", memory_lost=0)
    story.read(b"old", Level.STRICT_QUORUM)
    assert (check(story.evidence()) == []) is holds


def test_the_default_levels_are_checked_while_the_cluster_is_healthy():
    history = [attrs.evolve(each, level=Level.QUORUM) for each in (OLD, NEW)] + [op("get", b"old", level=Level.ONE)]
    assert "older value" in findings(*history)
    for at_s, holds in (29.0, True), (-30.0, False), (50.0, False):
        faults = (Fault(at_s, "reset", {"first": "a", "second": "b"}),)
        assert (not findings(op("get", None), *history, faults=faults)) is holds


@pytest.mark.parametrize(("host", "at_s", "holds"), [("a", 29.9, True), ("a", 25.0, False), ("d", 29.9, False)])
def test_packet_loss_excuses_a_read_only_while_it_stalls_an_owner_of_the_key(host, at_s, holds):
    history = [attrs.evolve(each, level=Level.QUORUM) for each in (OLD, NEW)] + [op("get", b"old", level=Level.ONE)]
    placed = {"partitions": {b"k": 0}, "tables": (TableEvent(0, 0.0, "a", 1, (), (("a", "b", "c"),)),)}
    stalls = (Stall(at_s, at_s + 0.4, host, "e"),)
    assert (not findings(*history, options=Options(loss_rate=0.05), stalls=stalls, **placed)) is holds


@pytest.mark.parametrize(("stall_s", "holds"), [(0.4, False), (30.0, True)])
def test_a_quorum_read_is_excused_only_by_a_stall_that_makes_an_owner_unreachable(stall_s, holds):
    history = [attrs.evolve(each, level=Level.QUORUM) for each in (OLD, NEW, op("get", b"old"))]
    placed = {"partitions": {b"k": 0}, "tables": (TableEvent(0, 0.0, "a", 1, (), (("a", "b", "c"),)),)}
    assert (not findings(*history, stalls=(Stall(29.9, 29.9 + stall_s, "a", "e"),), **placed)) is holds


@pytest.mark.parametrize(
    ("avoided", "holds"), [(("a", 29.9, 60.0), True), (("e", 29.9, 60.0), False), (("a", 0.1, 0.2), False)]
)
def test_a_quorum_read_is_excused_while_an_owner_is_avoided_after_timeouts(avoided, holds):
    history = [attrs.evolve(each, level=Level.QUORUM) for each in (OLD, NEW, op("get", b"old"))]
    placed = {"partitions": {b"k": 0}, "tables": (TableEvent(0, 0.0, "a", 1, (), (("a", "b", "c"),)),)}
    assert (not findings(*history, avoided=(avoided,), **placed)) is holds


@pytest.mark.parametrize(("level", "holds"), [(Level.ONE, True), (Level.STRICT_QUORUM, False)])
def test_a_value_that_a_quorum_saw_expire_does_not_return(level, holds):
    story = Story()
    begun = story.step()
    story.mint("a", b"1:", ttl_ms=1_000)
    story.call(OperationKind.SET, begun=begun, level=Level.STRICT_QUORUM, value=b"1:", ttl_s=1.0)
    story.now_s += 5
    story.read(None, level).metadata["miss_reason"] = MissReason.EXPIRED
    story.now_s += 5
    story.read(b"1:", Level.STRICT_QUORUM)
    assert (check(story.evidence()) == []) is holds


def test_strict_reads_are_monotonic():
    unsure = attrs.evolve(NEW, outcome=Outcome.UNKNOWN)
    assert not findings(OLD, unsure, op("get", b"old"), op("get", b"new"), faults=PARTITION)
    assert "older value" in findings(OLD, unsure, op("get", b"new"), op("get", b"old"), faults=PARTITION)
    assert "found nothing" in findings(unsure, op("get", b"new"), MISS, faults=PARTITION)


def test_a_final_read_sees_every_increment_acknowledged_at_quorum():
    add = attrs.evolve(ADD, level=Level.QUORUM)
    assert not findings(add, op("get", 0), faults=PARTITION)
    assert "lost increments" in findings(
        add, op("get", 0), faults=PARTITION, final_reads=(attrs.evolve(MISS, number=20),)
    )


def test_a_counter_may_fall_short_after_eviction_but_never_overcount():
    assert "lost increments" in findings(ADD, ADD)
    assert not findings(ADD, ADD, **evicted(15))
    assert "lost increments" in findings(ADD, ADD, ADD, **evicted(15)), "the second came after the eviction"
    for between, total in ([], 2), ([op("delete")], 1), ([op("touch", ttl_s=1)], 1):
        assert "overcounts" in findings(ADD, *between, op("get", total), **evicted(15))
        assert not findings(ADD, *between, op("get", total - 1))


def test_a_persisted_counter_does_not_expire():
    expiring = op("increment", 1, delta=1, ttl_s=15)
    assert not findings(expiring, op("get", 1), MISS)
    assert not findings(expiring, op("touch"), op("get", 1))
    assert "lost increments" in findings(expiring, op("touch"), MISS)


def test_a_pipeline_runs_in_order_at_any_level():
    assert not findings(*pipeline(op("delete"), MISS, NEW, op("get", b"new")))
    assert "found nothing" in findings(*pipeline(op("delete"), NEW, MISS))
    assert "lost increments" in findings(*pipeline(ADD, MISS))
    assert "no earlier operation" in findings(*pipeline(op("get", b"new"), NEW))


def test_an_evicting_cluster_refuses_nothing_for_room_even_while_a_node_is_down():
    refused = op("delete", None, outcome=Outcome.FAILED, metadata={"error": ["OutOfMemory", "full"]})
    crash = Fault(9.0, "crash", {"node": "a", "down_s": 2.0})
    shrunk = Fault(9.0, "memory", {"node": "a", "limit_bytes": 1, "duration_s": 2.0})
    assert not findings(refused, options=Options(eviction="noeviction"))
    assert "lack of room" in findings(refused, faults=(crash,))
    assert not findings(refused, faults=(shrunk,), owners={b"k": ("a",)})
    assert "lack of room" in findings(refused, faults=(shrunk,), owners={b"k": ("b",)})
    assert "lack of room" in findings(OLD, NEW, refused, faults=(shrunk,), owners={b"k": ("a",)})


def test_a_final_read_need_not_find_what_a_read_saw_during_a_partition():
    weak, seen = attrs.evolve(NEW, level=Level.ONE), op("get", b"new", level=Level.QUORUM)
    assert not findings(weak, seen, MISS, faults=PARTITION, final_reads=(attrs.evolve(MISS, number=30),))


def test_no_request_of_the_workload_is_invalid():
    refused = op("delete", None, outcome=Outcome.FAILED, metadata={"error": ["InvalidRequest", "wrong fields"]})
    assert "refused as invalid" in findings(refused)


def test_a_miss_during_a_pipeline_may_have_come_before_its_set():
    piped = [
        attrs.evolve(each, number=at, call_sequence=at, return_sequence=99, return_s=9.0, metadata={"pipeline": 1})
        for at, each in enumerate((NEW, op("delete")), 1)
    ]
    reads = [
        attrs.evolve(each, number=at, call_sequence=at, return_sequence=at + 1)
        for at, each in ((10, MISS), (20, op("get", b"new")))
    ]
    assert check(Evidence(Options(), (*piped, *reads))) == []


@pytest.mark.parametrize(
    ("faults", "count"), [((Fault(0.0, "split", {"side": ["a"], "duration_s": 1.0}),), 0), ((), 1)]
)
def test_colocation_may_be_refused_only_while_a_member_is_away(faults, count):
    story = Story()
    change = story.call(OperationKind.CONFIGURE, b"", outcome=Outcome.FAILED, settings={"colocated": True})
    change.metadata["error"] = ["InvalidRequest", "colocated: this setting needs every member to be up; missing: a"]
    assert len(check(story.evidence(faults=faults))) == count
