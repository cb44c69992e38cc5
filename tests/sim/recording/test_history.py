"""Operation records: what has no answer is of unknown fate, and who writes is known."""

from sim.recording.history import OperationKind, OperationRecord, Outcome


def test_an_unanswered_operation_has_an_unknown_outcome() -> None:
    record = OperationRecord(1, 0, OperationKind.SET, b"k", 2, 5, 1.0)
    assert (record.outcome, record.return_sequence) == (Outcome.UNKNOWN, None)


def test_all_but_reads_write() -> None:
    kinds = set(OperationKind) - {OperationKind.CALL}
    writing = {kind for kind in kinds if OperationRecord(1, 0, kind, b"k", 2, 5, 1.0).writes}
    assert writing == kinds - {OperationKind.GET, OperationKind.SCAN}


def test_a_call_writes_if_its_operation_does() -> None:
    for name, writes in (("set.add", True), ("set.members", False)):
        record = OperationRecord(1, 0, OperationKind.CALL, b"k", 2, 5, 1.0, arguments={"call": name})
        assert record.writes == writes
