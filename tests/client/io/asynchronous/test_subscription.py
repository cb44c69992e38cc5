"""Subscriptions of the asynchronous client, under Trio and asyncio."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import anyio
import pytest

import dynacache
from dynacache.common.wire.messages import SUBSCRIBE, UNSUBSCRIBE
from dynacache.errors import InvalidRequest, Overloaded, UnavailableError
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster, FakeNode
from tests.client.io.shells import ASYNCHRONOUS


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(3) as three:
        yield three


@pytest.fixture(params=ASYNCHRONOUS)
def using(request: pytest.FixtureRequest, cluster: FakeCluster) -> Callable[[Callable[[Any], Awaitable[None]]], None]:
    """Runs a scenario with a client."""

    def run(scenario: Callable[[Any], Awaitable[None]]) -> None:
        async def body() -> None:
            with anyio.fail_after(20):
                async with dynacache.connect(cluster.addresses[:2]) as client:
                    await scenario(client)

        anyio.run(body, backend=request.param)

    return run


async def taken(events: dynacache.AsyncSubscription, count: int) -> list[Any]:
    """So many items."""
    return [await anext(events) for _ in range(count)]


def test_every_node_is_listened_to(cluster: FakeCluster, using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        async with client.subscribe("k", changes=["set"]) as events:
            for number, node in enumerate(cluster.nodes):
                node.reported += [b"k%d" % number, b"also"]
            found = await taken(events, 6)
            assert {(each.node, each.key) for each in found} == {
                (node.node_id, key) for node in cluster.nodes for key in node.reported
            }
            assert await client.set("other", "works meanwhile")
        with pytest.raises(StopAsyncIteration):
            await anext(events)

    using(scenario)
    assert all(node.requests[0][2:4] == [b"k", 1] for node in cluster.nodes if node.requests[0][0] == SUBSCRIBE)


def counted(cluster: FakeCluster, kind: int, field: int) -> list[tuple[str, int]]:
    """Names of the nodes that were asked this, each with the number of the subscription."""
    return sorted((node.node_id, each[field]) for node in cluster.nodes for each in node.requests if each[0] == kind)


def test_every_node_knows_when_it_is_closed_however_that_comes_about(cluster: FakeCluster, using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        for _ in range(5):
            async with client.subscribe():
                pass
            assert len(counted(cluster, UNSUBSCRIBE, 2)) == len(counted(cluster, SUBSCRIBE, 4))
        with pytest.raises(KeyError, match="mine"):
            async with client.subscribe():
                raise KeyError("mine")
        for patience_s in (0.0, 0.001, 0.002, 0.004, 0.05):
            with anyio.move_on_after(patience_s):
                async with client.subscribe() as events:
                    await anext(events)

    using(scenario)
    assert set(counted(cluster, UNSUBSCRIBE, 2)) >= set(counted(cluster, SUBSCRIBE, 4))
    assert len(counted(cluster, SUBSCRIBE, 4)) >= 7 * 3


def test_a_node_that_leaves_is_told(cluster: FakeCluster, using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        async with client.subscribe():
            cluster.push_departure("n2")
            for _ in range(200):
                await anyio.sleep(0 if counted(cluster, UNSUBSCRIBE, 2) else 0.02)
            assert counted(cluster, UNSUBSCRIBE, 2) == counted(cluster, SUBSCRIBE, 4)[2:]

    using(scenario)


def test_a_silent_node_does_not_prevent_closing(cluster: FakeCluster, using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        async with client.subscribe() as events:
            cluster.behaviour = lambda node, message: SILENCE
        assert [event async for event in events] == []

    using(scenario)


def test_a_full_node_is_heard_at_once(cluster: FakeCluster, using: Any) -> None:
    def behave(node: FakeNode, message: list[object]) -> str | list[object]:
        is_refused = message[0] == SUBSCRIBE and node.node_id == "n1"
        return [Overloaded.code, "64 clients already subscribe"] if is_refused else ANSWER

    cluster.behaviour = behave

    async def scenario(client: dynacache.AsyncClient) -> None:
        with anyio.fail_after(1), pytest.raises(Overloaded, match="64 clients"):
            async with client.subscribe():
                pass

    using(scenario)
    assert {name for name, _ in counted(cluster, UNSUBSCRIBE, 2)} == {"n0", "n2"}


def test_a_node_that_is_down_is_waited_for_and_told_of(cluster: FakeCluster, using: Any) -> None:
    cluster.nodes[2].stop()

    async def scenario(client: dynacache.AsyncClient) -> None:
        async with client.subscribe() as events:
            cluster.nodes[2].start()
            cluster.nodes[2].reported.append(b"a")
            first, second = await taken(events, 2)
            assert first == dynacache.EventsLost("n2", None)
            assert second.key == b"a"

    using(scenario)


def test_what_can_never_work_is_raised(cluster: FakeCluster, using: Any) -> None:
    cluster.behaviour = lambda node, message: [InvalidRequest.code, "off"] if message[0] == SUBSCRIBE else ANSWER

    async def scenario(client: dynacache.AsyncClient) -> None:
        with pytest.raises(InvalidRequest, match="off"):
            async with client.subscribe():
                pass

    using(scenario)


@pytest.mark.slow
@pytest.mark.every_python
def test_no_node_at_all_is_an_error(cluster: FakeCluster, using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        for node in cluster.nodes:
            node.stop()
        with pytest.raises(UnavailableError):
            async with client.subscribe(timeout=3):
                pass

    using(scenario)


def test_an_exception_of_the_block_comes_out_as_it_is(using: Any) -> None:
    async def scenario(client: dynacache.AsyncClient) -> None:
        with pytest.raises(KeyError, match="mine"):
            async with client.subscribe():
                raise KeyError("mine")

    using(scenario)
