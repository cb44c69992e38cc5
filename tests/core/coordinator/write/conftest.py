"""Each test runs twice, because a plain set can travel in a flight or in a group."""

import pytest

from tests.core.node.direct.rig import without_direct_writes
from tests.fake_cluster import FakeCluster


@pytest.fixture(autouse=True, params=["flights", "groups"])
def path_of_plain_sets(request, monkeypatch):
    if request.param == "groups":
        turn = FakeCluster._turn
        monkeypatch.setattr(
            FakeCluster, "_turn", lambda cluster, *inputs: turn(without_direct_writes(cluster), *inputs)
        )
