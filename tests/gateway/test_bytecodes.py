"""Guards the cost of the usual HTTP requests, as `tests/server/test_bytecodes.py` does for the native ones."""

import socket
from unittest.mock import patch

import attrs

from dynacache.config import HttpConfig
from dynacache.gateway.http.service import HttpService
from dynacache.server.server import serve
from tests.gateway.exchanges import request
from tests.server import lockstep
from tests.server.test_bytecodes import SLACK, count_bytecodes

REQUESTS = {  # the bytecodes of all three nodes together, on Python 3.11
    "set": (8_669, request("POST /api/v1/cache", {"key": "key", "value": "v" * 512, "ttl": 900})),
    "get": (2_587, request("GET /api/v1/cache/key")),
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
