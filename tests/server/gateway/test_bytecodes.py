"""Guards the cost of usual HTTP and Redis requests, as `tests/server/test_bytecodes.py` does for native ones."""

import contextlib
import socket
from functools import partial
from unittest.mock import patch

import attrs

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.placement.partitions import partition_of_key
from dynacache.config import HttpConfig
from dynacache.server.gateway.http.service import HttpService
from dynacache.server.server import serve
from tests.server import lockstep
from tests.server.bytecodes import by_build, check_budget, count_bytecodes
from tests.server.gateway.exchanges import request
from tests.server.gateway.services import serve_all_protocols, serve_with_redis

REQUESTS = {  # the bytecodes of all three nodes together, on Python 3.11
    "set": (by_build(2_086, 11_320), request("POST /api/v1/cache", {"key": "key", "value": "v" * 512, "ttl": 900})),
    "get": (by_build(92, 2_115), request("GET /api/v1/cache/key")),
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
            check_budget(f"HTTP {name}", min(counts), budget)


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
    "http": (by_build(435, 6_383), "v" * 512, lambda key: request(f"GET /api/v1/cache/{key}"), b"HTTP/1.1 200"),
    "redis": (by_build(259, 5_875), b"v" * 512, lambda key: encode_command(b"GET", key.encode()), b"$512"),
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
            assert node.counters.forwarded == before + len(counts)
            check_budget(f"forwarded get, {protocol}", min(counts), budget)


PIPELINE_KEYS = 48
TURN_SHARE = 50
PIPELINES = {  # the bytecodes of all three nodes for each command, and at least its share of a turn
    "SET value:{} text": by_build(TURN_SHARE, 3_493),
    "SET expiring:{} text EX 600": by_build(TURN_SHARE, 3_608),
    "GET expiring:{}": by_build(TURN_SHARE, 420),
    "INCR count:{}": by_build(913, 6_737),
    "HSET hash:{} field text": by_build(1_640, 14_946),
    "GET value:{}": by_build(TURN_SHARE, 416),  # while the keys above are pinned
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
            assert count > 0
            check_budget(command, max(count, TURN_SHARE), budget)
