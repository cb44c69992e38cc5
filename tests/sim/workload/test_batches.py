"""Batches of the workload: drawn apart, complete, and one record for each write."""

from dynacache.types import Level
from sim.options import Options
from sim.recording.history import OperationKind, OperationRecord, Outcome
from sim.runner.run import draw_scenario
from sim.scenario.drawn_options import draw as draw_options
from sim.scenario.draws import Draws
from sim.workload.batches import draw, keys_touched, records_of, writes_of

OPTIONS = Options(seed=3, batches_per_s=10.0, duration_s=20.0)


def test_batches_and_single_operations_on_their_keys() -> None:
    operations = draw(OPTIONS, Draws(3))
    assert len(operations) == 200
    assert {each.kind for each in operations} == {OperationKind.BATCH, OperationKind.GET, OperationKind.SET}
    assert sorted(operations, key=lambda each: each.at_s) == list(operations)
    written = [write for each in operations if each.kind is OperationKind.BATCH for write in writes_of(each)]
    values = [write.value for write in written if isinstance(write.value, bytes)]
    assert len(set(values)) == len(values)
    assert {write.kind for write in written} == {
        *(OperationKind.SET, OperationKind.SET_IF_ABSENT, OperationKind.SET_IF_PRESENT),
        *(OperationKind.DELETE, OperationKind.INCREMENT),
    }
    touched = {key for each in operations for key in keys_touched(each)}
    assert len(touched) == 8
    for each in operations:
        keys = keys_touched(each)
        assert len({key[: key.index(b"}")] for key in keys}) == 1
        assert len(set(keys)) == len(keys)


def test_batches_do_not_change_other_draws() -> None:
    with_batches, without = draw_scenario(5, batches_per_s=5.0), draw_scenario(5, batches_per_s=0.0)
    single = tuple(each for each in with_batches.operations if each.number < 700_000 or each.number >= 800_000)
    assert single == without.operations
    assert len(single) < len(with_batches.operations)
    assert with_batches.faults == without.faults
    drawn = [draw_options(seed, production=False) for seed in range(300)]
    share = sum(options.batches_per_s > 0 for options in drawn) / len(drawn)
    assert 0.25 < share < 0.42


def test_each_write_has_a_record() -> None:
    batch = next(each for each in draw(OPTIONS, Draws(3)) if each.kind is OperationKind.BATCH)
    writes = writes_of(batch)
    ended = OperationRecord(batch.number, 0, batch.kind, b"", Level.QUORUM, 1, 0.0, 2, 1.0)
    for outcome, result in ((Outcome.OK, [1] * len(writes)), (Outcome.FAILED, None), (Outcome.UNKNOWN, None)):
        record = OperationRecord(
            *(batch.number, 0, batch.kind, b"", Level.QUORUM, 1, 0.0, 2, 1.0), outcome=outcome, result=result
        )
        records = records_of(batch, record)
        assert [(each.kind, each.key) for each in records] == [(write.kind, write.key) for write in writes]
        assert {each.metadata["batch"] for each in records} == {batch.number}
        assert {each.outcome for each in records} == {outcome}
    single = next(each for each in draw(OPTIONS, Draws(3)) if each.kind is OperationKind.GET)
    assert records_of(single, ended) == (ended,)
