"""A loader can date its fill at the start of its database transaction."""

import pytest

from dynacache.common.versioning.fill_times import backdated
from dynacache.common.wire.messages import DELETE, FLAG_METADATA, GET
from dynacache.common.wire.metadata import META_CLOCK_LEAD_MS, META_FILL_TOKEN, META_UPDATED_MS
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


@pytest.mark.parametrize("level", [1, 2])
def test_a_fast_peer_does_not_make_a_delete_look_older_than_the_transaction(level):
    cluster = FakeCluster(3)
    owner, *others = cluster.owners(b"k")
    cluster.ask(owner, set_message(b"k", b"old"), 0.05)
    began_s = cluster.now_s
    cluster.wall_offset_ms = dict.fromkeys(others, 300)
    cluster.ask(owner, [DELETE, b"k"], 0.05)
    *_, metadata = cluster.ask(owner, [GET, b"k", level, 0, FLAG_METADATA, None, None, None, [b"a", 1000, 0]], 0.05)
    age_ms = round(1000 * (cluster.now_s - began_s))
    _, without_lead_ms = backdated(metadata[META_FILL_TOKEN], age_ms)
    _, began_ms = backdated(metadata[META_FILL_TOKEN], age_ms + metadata[META_CLOCK_LEAD_MS])
    assert began_ms <= metadata[META_UPDATED_MS] < without_lead_ms


@pytest.mark.parametrize("level", [1, 2])
def test_only_another_nodes_delete_costs_the_clock_skew(level):
    cluster = FakeCluster(3)
    owner, other, _ = cluster.owners(b"k")
    leads_ms = []
    for coordinator in (owner, other):
        cluster.ask(coordinator, set_message(b"k", b"old", level=4), 0.05)
        cluster.ask(coordinator, [DELETE, b"k"], 0.05)
        read = [GET, b"k", level, 0, FLAG_METADATA, None, None, None, [b"a", 1000, 0]]
        leads_ms.append(cluster.ask(owner, read, 0.05)[-1].get(META_CLOCK_LEAD_MS, 0))
    assert leads_ms == [0, 500]
