"""The history checker on written-out histories: what it must reject, and how far each exemption reaches."""

from collections import Counter

import attrs
import pytest

from dynacache.types import Level
from sim.checkers.exemptions import counting
from sim.checkers.i21_history import check
from sim.faults.schedule import Fault
from sim.options import Options
from sim.recording.evidence import Evidence, MachineEvent
from sim.recording.history import OperationKind, OperationRecord, Outcome

SMALL = Options(storage_limit_bytes=160_000)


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
    assert not findings(OLD, *between, MISS, options=SMALL)
    assert "older value" in findings(OLD, *between, op("get", b"old"), options=SMALL)


@pytest.mark.parametrize("changes", [{"level": Level.ONE}, {"outcome": Outcome.UNKNOWN}, {"outcome": Outcome.FAILED}])
def test_only_an_acknowledged_strict_write_must_be_observed(changes):
    assert not findings(OLD, attrs.evolve(NEW, **changes), op("get", b"old"))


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
    assert counts == {"exemption I21: miss after invalidation": 2}


def test_one_restart_excuses_nothing():
    crashes = tuple(MachineEvent(25, 25.0, name, "crashed") for name in "ab")
    assert findings(OLD, NEW, op("get", b"old"), machines=crashes[:1])
    assert not findings(OLD, NEW, op("get", b"old"), machines=crashes)


def test_a_counter_may_fall_short_after_eviction_but_never_overcount():
    assert "lost increments" in findings(ADD, ADD)
    assert not findings(ADD, ADD, options=SMALL)
    for between, total in ([], 2), ([op("delete")], 1), ([op("touch", ttl_s=1)], 1):
        assert "overcounts" in findings(ADD, *between, op("get", total), options=SMALL)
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


def test_an_evicting_cluster_refuses_nothing_for_room_unless_a_fault_is_active():
    refused = op("delete", None, outcome=Outcome.FAILED, metadata={"error": ["OutOfMemory", "full"]})
    fault = Fault(9.0, "crash", {"node": "a", "down_s": 2.0})
    assert not findings(refused, options=Options(eviction="noeviction"))
    assert not findings(refused, faults=(fault,))
    assert "lack of room" in findings(OLD, NEW, refused, faults=(fault,))
