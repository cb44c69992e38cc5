from typing import Any

import pytest

from dynacache.common.datatypes.hyperloglog_registers import pack_registers, register_of
from sim.checkers.type_models import added, shown, taken, type_of, written
from sim.recording.history import OperationKind, OperationRecord, Outcome
from tests.sim.story import Story


def call(name: str, *given: Any, result: Any = None, outcome: Outcome = Outcome.OK) -> OperationRecord:
    return Story().call(OperationKind.CALL, result=result, outcome=outcome, call=name, given=list(given))


@pytest.mark.parametrize(
    ("record", "items"),
    [
        (call("set.add", [b"a", b"b"], result=2), {b"a": None, b"b": None}),
        (call("hash.set", [b"a", 1, b"x"], result=1), {b"a": (1, b"x")}),
        (call("hash.set_if_absent", b"a", 1, b"x", result=True), {b"a": (1, b"x")}),
        (call("hash.set_if_absent", b"a", 1, b"x", result=False), {}),
        (call("sorted_set.add", [1.0, b"a"], result=1), {b"a": 1.0}),
        (call("list.push_left", [b"a"], result=1), {b"a": None}),
        (call("list.insert", b"p", b"a", True, result=2), {b"a": None}),
        (call("list.insert", b"p", b"a", True), {}),
        (call("list.insert", b"p", b"a", True, outcome=Outcome.UNKNOWN), {b"a": None}),
        (call("bitmap.set", 7, True, result=False), {7: None}),
        (call("bitmap.set", 7, True, result=True), {}),
        (call("hyperloglog.add", [b"a"], result=True), {register_of(b"a")[:2]: register_of(b"a")[2]}),
        (call("hyperloglog.add", [b"a"], result=False), {}),
        (call("set.add", [b"a"], outcome=Outcome.FAILED), {}),
        (Story().call(OperationKind.DELETE), {}),
    ],
)
def test_what_a_call_writes(record: OperationRecord, items: dict[Any, Any]) -> None:
    assert written(record) == items


@pytest.mark.parametrize(
    ("record", "items"),
    [
        (call("set.remove", [b"a"], result=1), {b"a"}),
        (call("set.remove", [b"a"], result=0), set()),
        (call("set.remove", [b"a"], outcome=Outcome.UNKNOWN), {b"a"}),
        (call("list.remove", b"a", 0, result=1), {b"a"}),
        (call("list.pop_left", 1, result=[b"a"]), {b"a"}),
        (call("list.pop_left", 1, outcome=Outcome.UNKNOWN), None),
        (call("list.trim", 0, 9, result=3), None),
        (call("sorted_set.pop_min", 1, result=[b"a", 1.0]), {b"a"}),
        (call("bitmap.set", 7, False, result=True), {7}),
        (call("bitmap.set", 7, True, result=False), set()),
        (call("set.pop", 1, outcome=Outcome.FAILED), set()),
    ],
)
def test_what_a_call_takes_away(record: OperationRecord, items: set[Any] | None) -> None:
    assert taken(record) == items


def test_what_a_call_adds_to_a_number() -> None:
    assert added(call("hash.increment", b"n0", -2, result=3)) == (b"n0", -2)
    assert added(call("sorted_set.increment", b"n0", 1e6, outcome=Outcome.UNKNOWN)) == (b"n0", 1_000_000)
    assert added(call("sorted_set.increment", b"n0", 1e6, outcome=Outcome.FAILED)) is None
    assert added(call("set.add", [b"a"])) is None


def test_what_a_reading_shows() -> None:
    assert shown(call("set.members", result=[b"a"])) == [(b"a", None)]
    assert shown(call("hash.get_all", result=[b"a", 1, b"x"])) == [(b"a", (1, b"x"))]
    assert shown(call("sorted_set.range", result=[b"a", 1.0])) == [(b"a", 1.0)]
    block = pack_registers(bytes([0, 5]) + bytes(254))
    assert shown(call("hyperloglog.blocks", result=[3, block])) == [((3, 1), 5)]
    assert shown(call("set.members", outcome=Outcome.FAILED)) is None
    assert shown(call("set.size", result=1)) is None
    assert type_of(call("set.size", result=1)) == "set"
    assert type_of(Story().call(OperationKind.DELETE)) == ""
