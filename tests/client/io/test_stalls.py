"""Links report the calls that wait long."""

import pytest

from dynacache import TimedOut
from dynacache.client.routing.router import Router
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster
from tests.client.io.shells import SHELLS, run


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.usefixtures("without_probes")
def test_a_call_that_waits_is_reported(shell, monkeypatch):
    reported = []

    def stalled(_, endpoint, key, now_s):
        reported.append(endpoint)

    async def scenario(client):
        assert await client.increment("n") == 1
        reported.clear()
        with pytest.raises(TimedOut):
            await client.increment("silent", timeout=0.5)
        assert set(map(str, reported)) == set(cluster.addresses)
        assert await client.increment("n") == 2

    monkeypatch.setattr(Router, "stalled", stalled)
    with FakeCluster(1) as cluster:
        cluster.behaviour = lambda _, request: SILENCE if request[2] == b"silent" else ANSWER
        run(shell, cluster.addresses, scenario, timeout=60)
