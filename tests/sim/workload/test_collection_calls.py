"""Calls on collections in the workload: drawn apart, of every kind, and read whole at the end."""

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.types import Level
from sim.options import Options
from sim.recording.history import WRITING_CALLS, OperationKind
from sim.runner.run import draw_scenario
from sim.scenario.draws import Draws
from sim.workload.collection_calls import FIRST_NUMBER, READINGS, draw, keys_of_collections, reading, types_of

NAMES = {operation.name for operation in OPERATIONS.values()}
OPTIONS = Options(
    seed=3,
    collection_types=(*READINGS, "mixed"),
    collections=1,
    calls_per_s=100.0,
    duration_s=40.0,
    collection_delete_share=0.02,
    collection_ttl_share=0.02,
)


def test_every_type_is_written_and_read() -> None:
    operations = draw(OPTIONS, Draws(3))
    assert len(operations) == 4_000
    kinds = {OperationKind.CALL, OperationKind.DELETE, OperationKind.TOUCH, OperationKind.SET}
    assert {each.kind for each in operations} == kinds
    calls = {each.arguments["call"] for each in operations if each.kind is OperationKind.CALL}
    assert calls <= NAMES
    assert calls >= set(READINGS.values())
    for name in READINGS:
        assert any(call.startswith(f"{name}.") and call in WRITING_CALLS for call in calls)
    assert {each.key for each in operations} == {key for _, key in keys_of_collections(OPTIONS)}


def test_a_key_has_the_type_that_all_its_calls_have() -> None:
    types = types_of(draw(OPTIONS, Draws(3)))
    assert types == {key: name for name, key in keys_of_collections(OPTIONS) if name != "mixed"}
    for key, name in types.items():
        final = reading(name, key, 7, 1)
        assert (final.kind, final.key, final.arguments["call"]) == (OperationKind.CALL, key, READINGS[name])
        assert final.arguments["level"] == Level.ALL.value
        assert final.arguments["call"] not in WRITING_CALLS


def test_collections_do_not_change_other_draws() -> None:
    fixed = {"collection_types": ("set", "list"), "collections": 1}
    with_calls = draw_scenario(5, **fixed)
    without = draw_scenario(5, collection_types=(), collections=0)
    others = tuple(each for each in with_calls.operations if not FIRST_NUMBER <= each.number < 900_000)
    assert others == without.operations
    assert len(others) < len(with_calls.operations)
    assert with_calls.faults == without.faults
    assert draw(without.options, Draws(5)) == ()
