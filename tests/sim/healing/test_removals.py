"""One side removes a member and lets the collection expire, while the other renews its fixed TTL."""

import contextlib

import pytest
from dynacache.simulator.cluster import SimulatedCluster

SMALL, LARGE = ["n1", "n2"], ["n3", "n4", "n5"]


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["s3fifo", "noeviction"])
def test_the_member_stays_removed_unless_that_could_lose_jobs(eviction):
    with contextlib.closing(
        SimulatedCluster.start(seed=2, nodes=5, eviction=eviction, hint_lifetime_ms=3_000)
    ) as cluster:
        small, large = cluster.client(), cluster.client()
        keys = [f"user:{number}" for number in range(20)]
        touched, added = [key for key in keys if len(set(large.owners(key)["owners"]) & set(SMALL)) == 1][:2]
        for key in touched, added:
            large.set_of(key).add("read", "delete", ttl=40, level="all")
            small.exists(key)
        cluster.partition([*SMALL, small], [*LARGE, large])
        cluster.advance(15)
        for key in touched, added:
            large.exists(key)
            small.exists(key)
            assert large.set_of(key).remove("delete")
            large.set_of(key).add("write")
            large.touch(key, 24)
        small.touch(touched, 600)
        small.set_of(added).add("new", ttl=600)
        cluster.advance(30)
        cluster.settle()
        cluster.advance(15)
        found = [set(large.set_of(key).members(level="all")) for key in (touched, added)]
    if eviction == "noeviction":
        assert "read" in found[0]
        assert {"read", "new"} <= found[1]
    else:
        assert found == [set(), {"new"}]
