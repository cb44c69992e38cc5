"""Guards the cost of usual HTTP and Redis requests, as `tests/server/test_bytecodes.py` does for native ones."""

import contextlib
import socket
from functools import partial
from unittest.mock import patch

import attrs

from dynacache.bench.load.resp import encode_command
from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.config import HttpConfig
from dynacache.gateway.http.service import HttpService
from dynacache.server.server import serve
from tests.gateway.exchanges import request
from tests.gateway.services import serve_all_protocols, serve_with_redis
from tests.server import lockstep
from tests.server.bytecodes import SLACK, by_build, count_bytecodes

REQUESTS = {  # the bytecodes of all three nodes together, on Python 3.11
    "set": (by_build(2_080, 10_252), request("POST /api/v1/cache", {"key": "key", "value": "v" * 512, "ttl": 900})),
    "get": (by_build(90, 2_013), request("GET /api/v1/cache/key")),
}


async def serve_with_http(config, log, task_status):
    await serve(attrs.evolve(config, http=HttpConfig(port=0)), log, services=[HttpService], task_status=task_status)


def test_requests_stay_within_their_budgets():
    with (
        patch.object(lockstep, "serve", serve_with_http),
        lockstep.lockstep() as (cluster, _),
        socket.create_connection(cluster.servers[0].services[0].address, 30) as connection,
    ):
        lockstep.prepare(cluster)
        cluster.use_compiled_loops()
        for name, (budget, sent) in REQUESTS.items():
            counts = []
            for _ in range(8):
                cluster.settle()
                connection.sendall(sent)
                counts.append(count_bytecodes(cluster, cluster.settle)[1])
                assert connection.recv(10_000).startswith(b"HTTP/1.1 200")
            print(f"{name}: {min(counts)}")  # noqa: T201
            assert 0 < min(counts) <= budget * SLACK


def test_reads_go_to_the_first_owner():
    with (
        patch.object(lockstep, "serve", serve_with_http),
        lockstep.lockstep() as (cluster, _),
    ):
        before = sum(server.node.turn.counters.forwarded for server in cluster.servers)
        for server in cluster.servers:
            with socket.create_connection(server.services[0].address, 30) as connection:
                cluster.settle()
                connection.sendall(REQUESTS["get"][1])
                cluster.settle()
                assert connection.recv(10_000).startswith(b"HTTP/1.1 404")
        assert sum(server.node.turn.counters.forwarded for server in cluster.servers) == before + 2


FORWARDED = {  # the bytecodes of the node that is asked and of the owner together
    "http": (by_build(432, 6_019), "v" * 512, lambda key: request(f"GET /api/v1/cache/{key}"), b"HTTP/1.1 200"),
    "redis": (by_build(259, 5_516), b"v" * 512, lambda key: encode_command(b"GET", key.encode()), b"$512"),
}


def test_forwarded_reads_stay_within_their_budgets():
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep(4) as (cluster, cache):
        lockstep.prepare(cluster)
        cluster.use_compiled_loops()
        node = cluster.servers[0].node
        routes, shift = node.cluster.routes, node.cluster.partition_shift
        keys = (f"key:{number}" for number in range(100))
        key = next(key for key in keys if not routes.route(partition_of_key(key.encode(), shift)).is_owner)
        services = dict(zip(("http", "redis"), cluster.servers[0].services, strict=True))
        for protocol, (budget, value, request_for, expected) in FORWARDED.items():
            cache.set(key, value)
            counts = []
            before = node.counters.forwarded
            with socket.create_connection(services[protocol].address, 30) as connection:
                for _ in range(8):
                    cluster.settle()
                    connection.sendall(request_for(key))
                    counts.append(count_bytecodes(cluster, cluster.settle)[1])
                    assert connection.recv(10_000).startswith(expected)
            print(f"forwarded get, {protocol}: {min(counts)}")  # noqa: T201
            assert node.counters.forwarded == before + len(counts)
            assert 0 < min(counts) <= budget * SLACK


PIPELINE_KEYS = 48
PIPELINES = {  # the bytecodes of all three nodes for each command, and at least 50 for its share of a turn
    "SET value:{} text": by_build(50, 3_338),
    "SET expiring:{} text EX 600": by_build(50, 3_453),
    "GET expiring:{}": by_build(50, 407),
    "INCR count:{}": by_build(5_248, 7_324),
    "HSET hash:{} field text": by_build(5_684, 12_368),
    "GET value:{}": by_build(50, 407),  # while the keys above are pinned
}


def exchange(cluster, connection, data, lines):
    connection.sendall(data)
    replies = b""
    while replies.count(b"\n") < lines:
        cluster.settle()
        with contextlib.suppress(BlockingIOError):
            replies += connection.recv(100_000, socket.MSG_DONTWAIT)
        assert b"-" not in replies


def test_redis_pipelines_over_many_keys_stay_within_their_budgets():
    with (
        patch.object(lockstep, "serve", serve_with_redis),
        lockstep.lockstep() as (cluster, _),
        socket.create_connection(cluster.servers[0].services[0].address) as connection,
    ):
        lockstep.prepare(cluster)
        cluster.use_compiled_loops()
        for command, budget in PIPELINES.items():
            data = b"".join(encode_command(*command.format(key).encode().split()) for key in range(PIPELINE_KEYS))
            lines = PIPELINE_KEYS * (2 if command.startswith("GET") else 1)
            send = partial(exchange, cluster, connection, data, lines)
            send()
            send()
            count = min(count_bytecodes(cluster, send)[1] for _ in range(2)) // PIPELINE_KEYS
            print(f"{command}: {count}")  # noqa: T201
            assert 0 < count <= budget * SLACK
