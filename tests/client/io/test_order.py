"""A pipeline's operations on one key take effect in the order given, with any pool size and across retries."""

import itertools
import random
import time

import pytest

from dynacache import ConnectionLost, DynacacheError, Overloaded, RetryPolicy, Written
from dynacache.client.calls import BATCH_LIMIT_CALLS, chunks
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.wire.messages import GET, SET
from tests.client.io.fake_node import ANSWER, HANG_UP, SERVE_AND_HANG_UP, FakeCluster
from tests.client.io.shells import SHELLS, run

pytestmark = pytest.mark.usefixtures("without_probes")
BUSY = [Overloaded.code, "busy"]
QUICK = RetryPolicy(backoff_first_s=0.001, backoff_longest_s=0.001, attempt_timeout_s=10)


@pytest.fixture
def cluster():
    with FakeCluster(3) as three:
        yield three


def script(*words):
    """Treat the first requests as the words say, and serve the rest."""
    verdicts = itertools.chain(words, itertools.repeat(ANSWER))
    return lambda _, __: next(verdicts)


async def send(client, *steps):
    async with client.pipeline(raise_on_error=False) as pipeline:
        for name, *arguments in steps:
            getattr(pipeline, name)("k", *arguments)
    return pipeline.results


@pytest.mark.parametrize("shell", SHELLS)
def test_one_key_uses_one_connection(shell, cluster):
    async def scenario(client):
        steps = [step for number in range(50) for step in (("set", number), ("get",))]
        assert (await send(client, *steps))[1::2] == list(range(50))

    run(shell, cluster.addresses, scenario, connections_per_node=8, max_staleness=10)
    [node] = [node for node in cluster.nodes if node.requests]
    assert [request[1] for request in node.requests] == list(range(1, 101))


@pytest.mark.parametrize("shell", SHELLS)
def test_later_operations_are_sent_again_behind_a_retried_write(shell, cluster):
    async def scenario(client):
        cluster.behaviour = script(BUSY)
        assert await send(client, ("set", "old"), ("set", "new"), ("get",)) == [Written(True), Written(True), "new"]
        assert await client.get("k") == "new"

    run(shell, cluster.addresses, scenario, retries=QUICK)
    ids = [request[11] for request in cluster.requests if request[0] == SET]
    assert (len(ids), len(set(ids))) == (4, 3), "a node must not take the second write for one it has already applied"


@pytest.mark.parametrize("shell", SHELLS)
def test_a_later_read_is_sent_again_behind_a_retried_read(shell, cluster):
    """Otherwise the first could return a newer value than the second."""

    async def scenario(client):
        await client.set("k", 1)
        cluster.behaviour = script(BUSY)
        assert await send(client, ("get",), ("get",)) == [1, 1]

    run(shell, cluster.addresses, scenario, retries=QUICK)
    reads = [sum(request[0] == GET for request in node.requests) for node in cluster.nodes]
    assert sorted(reads) in ([0, 2, 2], [0, 0, 4])


@pytest.mark.parametrize("shell", SHELLS)
def test_an_overtaken_operation_is_not_retried(shell, cluster):
    async def scenario(client):
        cluster.behaviour = script(BUSY)
        refused, total = await send(client, ("set", 100), ("increment",))
        assert (type(refused), total, await client.get("k")) == (Overloaded, 1, 1)
        cluster.behaviour = script(BUSY)
        refused, written = await send(client, ("get",), ("set", 2))
        assert (type(refused), written) == (Overloaded, Written(True))
        cluster.behaviour = script(HANG_UP)
        assert list(map(type, await send(client, ("delete",), ("increment",)))) == [ConnectionLost] * 2

    run(shell, cluster.addresses, scenario, retries=QUICK)


@pytest.mark.parametrize("shell", SHELLS)
def test_a_write_whose_repetition_fails_is_reported_as_uncertain(shell, cluster):
    async def scenario(client):
        cluster.behaviour = script(BUSY, ANSWER, ANSWER, BUSY, BUSY)
        first, second = await send(client, ("set", "old"), ("set", "new"))
        assert first == Written(True)
        assert not second.definite

    run(shell, cluster.addresses, scenario, retries=RetryPolicy(attempts_limit=2))


@pytest.mark.parametrize("shell", SHELLS)
def test_random_failures_never_reorder(shell, cluster):
    """Results must fit the given order, where an uncertain write may or may not have been applied."""
    rng = random.Random(1)
    words = [ANSWER] * 12 + [BUSY, BUSY, HANG_UP, SERVE_AND_HANG_UP]

    def after(states, name, argument, result):
        if name == "get":
            return states if isinstance(result, DynacacheError) else states & {result}
        applied = {{"set": argument, "delete": None, "increment": (state or 0) + 1}[name] for state in states}
        if isinstance(result, DynacacheError):
            return states if result.definite else states | applied
        return applied & {result} if name == "increment" else applied

    async def scenario(client):
        states = {None}
        for number in range(1, 150):
            names = rng.choices(["set", "set", "delete", "get", "increment"], k=rng.randint(2, 5))
            steps = [(name, 1000 * number + 10 * at) if name == "set" else (name,) for at, name in enumerate(names)]
            cluster.behaviour = script(*rng.choices(words, k=12))
            results = await send(client, *steps)
            cluster.behaviour = script()
            for step, result in zip([*steps, ("get",)], [*results, await client.get("k")], strict=True):
                states = after(states, step[0], step[-1], result)
            assert states, (steps, results)

    run(shell, cluster.addresses, scenario, retries=QUICK, timeout=30, connections_per_node=3)


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("shell", SHELLS)
def test_a_bulk_call_that_outlasts_an_attempt_is_not_retried(shell):
    def slow_at_each_batch(_, request):
        if request[1] % BATCH_LIMIT_CALLS == 1:
            time.sleep(0.3)
        return ANSWER

    keys = [f"k{number}" for number in range(5 * BATCH_LIMIT_CALLS)]

    async def scenario(client):
        assert await client.get_many(keys) == {}

    with FakeCluster(1, behaviour=slow_at_each_batch) as cluster:
        run(shell, cluster.addresses, scenario, timeout=60)
        assert [request[2] for request in cluster.requests if request[0] == GET] == list(map(str.encode, keys))


def test_invalidations_wait_for_earlier_calls_and_later_calls_for_them():
    requests = Requests(Options(), b"client-1")
    calls = [requests.set("a", 1), requests.get("b"), requests.flush(), requests.invalidate_tag("t"), requests.get("a")]
    assert list(chunks(calls)) == [calls[:2], calls[2:4], calls[4:]]
