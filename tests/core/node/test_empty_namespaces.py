"""Creating an empty namespace costs nothing for the values of the others."""

import pytest

from dynacache.common.wire.messages import COMMAND, REPORTED
from dynacache.core.storage.tables import Table
from tests.builds import in_pure_build
from tests.core.node.services.factors import written
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("settings", [{"replication_factor": 2}, {"eviction": "lru"}, {"memory_share": 0.1}])
@in_pure_build
def test_creating_an_empty_namespace_walks_no_values(settings, monkeypatch):
    cluster = FakeCluster(3)
    cluster.run(3.0)
    written(cluster, "n1", "web", 20)
    walked = []
    batches = Table.batches

    def record_walk(table, shard, *count):
        for entries in batches(table, shard, *count):
            walked.extend(entries)
            yield entries

    monkeypatch.setattr(Table, "batches", record_walk)
    reply = cluster.ask("n1", [COMMAND, "namespace_set", {"name": "empty", "options": settings}])
    assert reply[0] == REPORTED, reply
    cluster.run(3.0)
    assert not walked
