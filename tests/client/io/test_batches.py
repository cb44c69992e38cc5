"""Batches of both clients: noted down, sent as one, raised as one."""

from typing import Any

import pytest

from dynacache.common.wire.messages import BATCH
from dynacache.errors import ConditionFailed, ConnectionLost, InvalidRequest
from tests.client.io.fake_node import SERVE_AND_HANG_UP, FakeCluster
from tests.client.io.shells import SHELLS, run


@pytest.mark.parametrize("shell", SHELLS)
def test_results_come_in_order_when_the_block_ends(shell: str) -> None:
    async def scenario(client: Any) -> None:
        async with client.atomic(level="all") as batch:
            assert batch.set("{t}a", 1) == 0
            assert batch.increment("{t}n", 5) == 1
            batch.add("{t}b", 2)
            assert len(batch) == 3
            assert batch.results == []
        assert [bool(batch.results[0]), batch.results[1], bool(batch.results[2])] == [True, 5, True]
        assert await client.get("{t}a") == 1
        async with client.atomic() as empty:
            pass
        assert empty.results == []

    with FakeCluster(3) as cluster:
        run(shell, cluster.addresses, scenario)
        assert [len(request[2]) for request in cluster.requests if request[0] == BATCH] == [3]


@pytest.mark.parametrize("shell", SHELLS)
def test_a_condition_that_does_not_hold_is_raised(shell: str) -> None:
    async def scenario(client: Any) -> None:
        await client.set("{t}a", 1)
        batch = client.atomic()
        batch.set("{t}b", 2)
        batch.add("{t}a", 2)
        with pytest.raises(ConditionFailed) as caught:
            await batch.run()
        assert caught.value.positions == (1,)
        assert await client.get("{t}b") is None

    with FakeCluster(1) as cluster:
        run(shell, cluster.addresses, scenario)


@pytest.mark.parametrize("shell", SHELLS)
def test_nothing_is_sent_for_a_block_that_fails(shell: str) -> None:
    async def scenario(client: Any) -> None:
        async def failing_block() -> None:
            async with client.atomic() as batch:
                batch.set("{t}a", 1)
                with pytest.raises(InvalidRequest, match="level: applies to the whole batch"):
                    batch.set("{t}a", 1, level="one")
                raise KeyError("mine")

        with pytest.raises(KeyError):
            await failing_block()

    with FakeCluster(1) as cluster:
        run(shell, cluster.addresses, scenario)
        assert not [request for request in cluster.requests if request[0] == BATCH]


@pytest.mark.parametrize("shell", SHELLS)
def test_a_batch_of_unknown_fate_is_not_repeated(shell: str) -> None:
    async def scenario(client: Any) -> None:
        batch = client.atomic()
        batch.increment("{t}n")
        with pytest.raises(ConnectionLost):
            await batch.run()

    with FakeCluster(2, behaviour=lambda _, __: SERVE_AND_HANG_UP) as cluster:
        run(shell, cluster.addresses, scenario)
        assert len([request for request in cluster.requests if request[0] == BATCH]) == 1
