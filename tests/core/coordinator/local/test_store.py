"""Merging records from other nodes into the local store."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.messages import CALL, RESULT, WRITE
from dynacache.core.versioning.records import packed
from dynacache.errors import NeedsWhole
from dynacache.types import Level
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("end", ["expired", "invalidated"])
def test_a_delta_does_not_apply_to_an_expired_but_stored_collection(end: str) -> None:
    """The replica would hold only the members of the delta."""
    cluster, key = FakeCluster(3, repair=False), b"key"
    add = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")
    assert cluster.ask("n1", [CALL, key, add, [[b"a"]], Level.ALL, 500, 1_000])[0] == RESULT
    before = cluster.record("n2", key)
    assert before is not None
    assert cluster.ask("n1", [CALL, key, add, [[b"b"]], Level.ALL, 500, 60_000])[0] == RESULT
    change = next(content.payload[1] for _, _, _, content in reversed(cluster.seen) if content[0] == WRITE)
    assert packed.is_partial(change)
    local, engine, partition = cluster.nodes["n2"].local, cluster.nodes["n2"].engine, cluster.partition(key)
    engine.store.remove(partition, key)
    engine.put(partition, key, before)
    if end == "expired":
        local.turn.now_ms += 2_000
    else:
        engine.invalidation.markers.raise_to(FLUSH, b"", b"", packed.HEADER.unpack_from(before)[5])
        engine.invalidation.schedule_sweep()
    with pytest.raises(NeedsWhole):
        local.merge(partition, key, change)
