"""Seeded random operations give the same results on three real nodes as on a real Redis.

Set DYNACACHE_TEST_SEEDS to run more seeds than one for each client and mode.
"""

import contextlib
import inspect
import os

import anyio
import pytest
import redis

import dynacache
from dynacache.cli.harness.processes import ProcessGroup
from dynacache.errors import DynacacheError
from tests.acceptance.cluster import running_cluster
from tests.acceptance.redis_oracle import SHORT_TTL, Oracle
from tests.processes.nodes import HOST, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("redis")]

SEEDS = int(os.environ.get("DYNACACHE_TEST_SEEDS", "1"))
BATCHES = 60


@pytest.fixture(scope="module")
def redis_client(redis_server_path):
    [port] = free_ports(1)
    with ProcessGroup() as group:
        server = group.start("redis", [redis_server_path, "--bind", HOST, "--port", str(port), "--save", ""])
        until(lambda: "Ready to accept connections" in server.said(), 30, "Redis starts")
        with redis.Redis(HOST, port, decode_responses=True, protocol=2) as client:
            yield client


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("nodes")) as cluster:
        yield cluster


async def resolved(result):
    return await result if inspect.isawaitable(result) else result


async def singly(cache, operations):
    results = []
    for operation in operations:
        try:
            results.append(await resolved(operation.call(cache)))
        except DynacacheError as error:
            results.append(error)
    return results


async def pipelined(cache, operations):
    pipeline = cache.pipeline(raise_on_error=False)
    for operation in operations:
        operation.call(pipeline)
    return await resolved(pipeline.run())


async def compare(cache, send, oracle):
    async def check(operations):
        for operation, result in zip(operations, await send(cache, operations), strict=True):
            if not operation.agrees(result):
                history = oracle.history[: oracle.history.index(operation) + 1]
                lines = [str(each) for each in history if each.key == operation.key][-15:]
                pytest.fail("\n".join([f"Redis, on {operation.key}:", *lines, f"dynacache: {result!r}"]), pytrace=False)

    for batch in range(BATCHES):
        keys = oracle.random.sample(list(oracle.keys), 3)
        await check([oracle.draw(key) for key in oracle.random.choices(keys, k=oracle.random.randint(2, 60))])
        await check([operation for key in keys for operation in oracle.inspect(key)])
        if batch % 5 == 0:
            await check([oracle.expire_soon(key) for key in keys])
            await anyio.sleep(2 * SHORT_TTL)


@pytest.mark.parametrize("send", [singly, pipelined])
@pytest.mark.parametrize("client", ["sync", "asyncio", "trio"])
@pytest.mark.parametrize("seed", range(SEEDS))
def test_random_operations_agree_with_redis(redis_client, cluster, seed, client, send):
    async def run():
        async with contextlib.AsyncExitStack() as stack:
            if client == "sync":
                cache = stack.enter_context(dynacache.Client(cluster.addresses, timeout=30))
            else:
                cache = await stack.enter_async_context(dynacache.connect(cluster.addresses, timeout=30))
            await compare(cache, send, Oracle(redis_client, f"{seed}-{client}-{send.__name__}"))

    anyio.run(run, backend="trio" if client == "trio" else "asyncio")
