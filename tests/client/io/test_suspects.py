"""Silent and isolated nodes over sockets."""

import pytest

from dynacache import TimedOut
from dynacache.client.routing.health.endpoints import FAILURES_BEFORE_AVOIDING
from dynacache.common.wire.messages import GET, INCREMENT, TOPOLOGY
from dynacache.common.wire.requests import field_of
from dynacache.types import MEMBER_ISOLATED
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster
from tests.client.io.shells import run
from tests.processes.nodes import until

FOREVER = 3000


def router_of(client):
    return getattr(client, "_client", client).callers_pool.router


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
def test_a_silent_node_fails_one_increment(shell):
    async def scenario(client):
        assert await client.increment("n") == 1
        first = router_of(client).choose(b"n", 0, 0.0)
        cluster.behaviour = lambda node, _: SILENCE if node.node_id == first.node_id else ANSWER
        with pytest.raises(TimedOut):
            await client.increment("n", ttl=None, timeout=2)
        until(lambda: first.failures >= FAILURES_BEFORE_AVOIDING, 60, "pings find the node silent")
        _, unanswered = (request for request in cluster.requests if request[0] == INCREMENT)
        assert 0 < field_of(unanswered, "timeout_ms") <= 1_500, "it cannot start at the end of the caller's wait"
        assert await client.increment("n") == 2
        assert sum(request[0] == INCREMENT for request in cluster.requests) == 3

    with FakeCluster(3) as cluster:
        run(shell, cluster.addresses, scenario, timeout=FOREVER)


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
def test_a_read_is_repeated_if_its_node_turns_out_to_be_isolated(shell):
    async def scenario(client):
        await client.set("k", 1)
        first = router_of(client).choose(b"k", 0, 0.0)
        cluster.push = [TOPOLOGY, 0, cluster.table().to_wire(), {first.node_id: MEMBER_ISOLATED}]
        assert await client.get("k") == 1
        others = [node for node in cluster.nodes if node.node_id != first.node_id]
        assert any(request[0] == GET for node in others for request in node.requests)
        until(lambda: first.is_preferred, 60, "a ping finds that the isolation is over")

    with FakeCluster(3) as cluster:
        run(shell, cluster.addresses, scenario, timeout=FOREVER)
