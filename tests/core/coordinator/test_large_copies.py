"""A large collection is copied in short steps, on its coordinator and on the replicas."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import RESULT, TRANSACT
from dynacache.core.redis.programs import LANGUAGE
from dynacache.core.versioning.collections.record import member_count, pages_in
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import call
from tests.core.datatypes.large import pages_per_turn
from tests.core.redis.members import members
from tests.fake_cluster import FakeCluster

SOURCE = qualify("", b"{t}source")
TARGET = qualify("", b"{t}target")
COUNT = 40_000


@pytest.mark.slow
def test_no_turn_decodes_all_pages_of_a_new_key(monkeypatch):
    cluster = FakeCluster(3, repair=False)
    for start in range(0, COUNT, 8_000):
        call(cluster, "n1", "set.add", members(8_000, start=start), key=SOURCE, level=Level.ALL)
    page_count = len(pages_in(cluster.record("n1", SOURCE)).pages)
    program = ["", 2, [[b"RENAME", b"{t}source", b"{t}target"]], []]
    with pages_per_turn(cluster, monkeypatch) as counts:
        assert cluster.ask("n1", [TRANSACT, [SOURCE], LANGUAGE, program, "", 0, 0, True], 1.0)[0] == RESULT
    assert max(counts) < page_count / 2
    first, *others = [cluster.record(name, TARGET) for name in cluster.nodes]
    assert member_count(first) == COUNT
    assert all(packed.same(first, other) for other in others)
