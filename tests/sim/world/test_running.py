"""A record says what was really done."""

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from sim.recording.history import OperationKind, Outcome
from sim.workload.operations import Operation
from sim.world.running import Running


@pytest.mark.parametrize(("token_sequence", "kind"), [(0, OperationKind.GET), (5, OperationKind.FILL)])
def test_a_fill_without_a_token_was_a_read(token_sequence: int, kind: OperationKind) -> None:
    fill = Operation(1, 0.0, 0, OperationKind.FILL, b"k", {"level": 2, "value": b"1:"})
    call = Requests(Options(), bytes(8)).fetch(b"k")
    running = Running(fill, fill.kind, call, 4, 0.0, None, token_sequence=token_sequence)
    record = running.record(None, None, Outcome.UNKNOWN, None, {})
    assert (record.kind, record.level, record.return_s) == (kind, 2, None)
    assert ("value" in record.arguments) == (kind is OperationKind.FILL)
