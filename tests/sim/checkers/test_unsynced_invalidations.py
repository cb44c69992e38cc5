"""Which power cuts may lose an acknowledged invalidation."""

from types import SimpleNamespace

import pytest

from dynacache.common.wire.marker_names import FLUSH, marker_name
from sim.checkers.invalidations import lost_unsynced
from sim.faults.schedule import Fault
from sim.recording.history import OperationKind


@pytest.mark.parametrize(
    ("fsync", "outage_s", "last_held_s", "attempts", "may_be_lost"),
    [
        pytest.param("everysec", 1.3, 1.1, 1, True, id="reply in transit"),
        pytest.param("everysec", 3.4, 1.1, 2, True, id="within the window"),
        pytest.param("everysec", 3.6, 1.1, 1, False, id="after the window"),
        pytest.param("everysec", 0.5, 1.1, 1, False, id="before the call"),
        pytest.param("everysec", 1.3, 2.0, 1, False, id="restored from a log"),
        pytest.param("everysec", 1.3, 1.1, 2, False, id="retried"),
        pytest.param("always", 1.3, 1.1, 1, False, id="synced before the reply"),
    ],
)
def test_only_an_unsynced_invalidation_may_be_lost(fsync, outage_s, last_held_s, attempts, may_be_lost):
    flush = SimpleNamespace(
        kind=OperationKind.FLUSH, arguments={}, call_sequence=1, return_s=1.5, metadata={"attempts": attempts}
    )
    evidence = SimpleNamespace(
        options=SimpleNamespace(fsync=fsync),
        start_s=0.0,
        faults=[Fault(outage_s, "power", {"down_s": 0.1})],
        catalogue=[SimpleNamespace(name=marker_name(FLUSH, b"", b""), stamp=1, sequence=2, at_s=last_held_s)],
    )
    assert lost_unsynced(evidence, flush) is may_be_lost
    evidence.catalogue.append(SimpleNamespace(name=marker_name(FLUSH, b"", b""), stamp=2, sequence=3, at_s=9.0))
    assert lost_unsynced(evidence, flush) is may_be_lost, "a later flush changes nothing"
