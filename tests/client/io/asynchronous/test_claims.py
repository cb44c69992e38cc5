"""A release goes over the connection of the cancelled request that it undoes."""

import time

import anyio
import pytest

from dynacache.client.retries import RetryPolicy
from dynacache.client.routing.health.endpoints import FAILURES_BEFORE_AVOIDING
from dynacache.common.wire.messages import LISTEN, LOCK, SUBSCRIBE, UNSUBSCRIBE
from dynacache.common.wire.requests import field_of
from dynacache.errors import InvalidRequest
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster
from tests.client.io.shells import ASYNCHRONOUS, run

pytestmark = [pytest.mark.usefixtures("without_probes"), pytest.mark.parametrize("backend", ASYNCHRONOUS)]
PATIENT = {"connections_per_node": 2, "timeout": 600, "retries": RetryPolicy(attempt_timeout_s=300)}


@pytest.fixture(autouse=True)
def long_timeouts(monkeypatch):
    for name in ("locks._GIVING_UP_S", "watching._ANSWER_S", "watching.FAREWELL_S"):
        monkeypatch.setattr(f"dynacache.client.{name}", 600.0)
    monkeypatch.setattr("dynacache.client.io.asynchronous.subscription.FAREWELL_S", 600.0)


def is_claim(request):
    return request[0] in (SUBSCRIBE, LISTEN) or (request[0] == LOCK and field_of(request, "ttl_ms") > 0)


def is_release(request):
    return request[0] == UNSUBSCRIBE or (request[0] == LOCK and not is_claim(request))


def ignore_claims(_, request):
    if is_release(request):
        return [InvalidRequest.code, "not served"]
    return SILENCE if is_claim(request) else ANSWER


async def cancel_in_flight(cluster, block, meanwhile=lambda: None):
    async def enter():
        async with block:
            pass

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(enter)
        while not any(map(is_claim, cluster.requests)):  # noqa: ASYNC110
            await anyio.sleep(0.001)
        meanwhile()
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize("method", ["lock", "subscribe", "listen"])
def test_a_release_uses_the_busy_connection_of_its_claim(backend, method):
    async def scenario(client):
        await cancel_in_flight(cluster, getattr(client, method)("name"))
        assert sum(map(is_release, cluster.requests)) == 1
        assert cluster.nodes[0].accepted == 1
        pools.append(client.pool)

    pools = []
    with FakeCluster(1, behaviour=ignore_claims) as cluster:
        run(backend, cluster.addresses, scenario, **PATIENT)
    assert not pools[0]._cancelled, "a claim is forgotten when its request ends"


def test_a_release_follows_its_claim_to_a_node_that_is_now_avoided(backend):
    async def scenario(client):
        def avoid_the_node():
            [node] = [node for node in cluster.nodes if any(map(is_claim, node.requests))]
            endpoint = client.router.endpoints["127.0.0.1", node.port]
            endpoint.failed(time.monotonic(), FAILURES_BEFORE_AVOIDING)

        await cancel_in_flight(cluster, client.lock("name"), avoid_the_node)
        assert sorted(sum(request[0] == LOCK for request in node.requests) for node in cluster.nodes) == [0, 0, 2]

    with FakeCluster(3, behaviour=ignore_claims) as cluster:
        run(backend, cluster.addresses, scenario, **PATIENT)
