"""A client for which connecting and one request together take longer than an attempt may."""

from contextlib import closing

import pytest

from sim.cluster import SimulatedCluster


@pytest.mark.parametrize("round_trip_s", [0.4, 0.7])
def test_every_call_of_a_distant_client_succeeds(round_trip_s):
    with closing(SimulatedCluster.start(1)) as cluster:
        client = cluster.client()
        cluster.world.network.extra_s[client.name] = round_trip_s / 2
        cluster.world.network.calm = False
        for number in range(10):
            client.set(f"k{number}", number)
            assert client.get(f"k{number}") == number
