"""The CPU time of all nodes for one request of each protocol.

One caller sends one request at a time. Native and Redis Cluster clients send it to the key's owner. The other
protocols send it to a random node, as a load balancer does.
"""

import contextlib
import http.client
import json
import random
import select
import socket
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import attrs
import redis

from dynacache.bench.options import BenchOptions
from dynacache.bench.rounds import compare
from dynacache.bench.systems import invalidate_once
from dynacache.harness.local_cluster import LocalCluster
from dynacache.harness.processes import ProcessGroup
from dynacache.harness.resources import cpu_seconds

HOST: Final = "127.0.0.1"
HTTP_PORT: Final = "http.port"
_CLUSTER_PORT: Final = "resp.cluster_port"
_VALUE: Final = b"v" * 1024
_FIELDS: Final = {b"field%d" % number: b"x" * 20 for number in range(5)}
_TTL_S: Final = 3600
_BATCH_SIZE: Final = 20
_SETTLING_S: Final = 4.0
"""For three seconds, a Redis connection reads a key that it has written from the key's coordinator."""

_Call = Callable[[], object]
"""Makes one request, and returns whether it had the right result."""


@attrs.frozen
class _Keys:
    """The stored keys."""

    values: list[str]
    hashes: list[str]

    def value(self) -> str:
        return random.choice(self.values)

    def hash(self) -> str:
        return random.choice(self.hashes)

    def batch(self) -> list[str]:
        return random.sample(self.values, _BATCH_SIZE)


@attrs.frozen
class _Calls:
    """The requests of one protocol, by name."""

    reads: dict[str, _Call]
    writes: dict[str, _Call]


def measure_protocols(options: BenchOptions) -> dict[str, float]:
    """Return the median µs by request. Raises StartFailed, or ValueError for a wrong result."""
    count = options.keys_wanted
    keys = _Keys([f"user:{number}" for number in range(count)], [f"hash:{number}" for number in range(count // 10)])
    with cluster_with_all_ports(options.nodes) as cluster, contextlib.ExitStack() as stack:
        protocols = [open_calls(cluster, keys, stack) for open_calls in (_native, _standalone, _by_slot, _http)]
        time.sleep(_SETTLING_S)
        reads = {name: call for calls in protocols for name, call in calls.reads.items()}
        writes = {name: call for calls in protocols for name, call in calls.writes.items()}
        return _costs(cluster, reads, options) | _costs(cluster, writes, options)


@contextlib.contextmanager
def cluster_with_all_ports(count: int) -> Iterator[LocalCluster]:
    """Start nodes that each serve every protocol."""
    with ProcessGroup() as group:
        cluster = LocalCluster(group, count, resp=True, port_options=(HTTP_PORT, _CLUSTER_PORT))
        with contextlib.closing(cluster):
            cluster.start()
            cluster.wait_until_agreed()
            invalidate_once(cluster)
            yield cluster


def _native(cluster: LocalCluster, keys: _Keys, stack: contextlib.ExitStack) -> _Calls:
    client = stack.enter_context(cluster.connect())
    client.set_many(dict.fromkeys(keys.values, _VALUE), ttl=_TTL_S, level="all")
    reads: dict[str, _Call] = {
        "Native `get`": lambda: client.get(keys.value()) == _VALUE,
        f"Native `get_many` of {_BATCH_SIZE}": lambda: len(client.get_many(keys.batch())) == _BATCH_SIZE,
    }
    return _Calls(reads, {"Native `set`": lambda: client.set(keys.value(), _VALUE, ttl=_TTL_S)})


def _standalone(cluster: LocalCluster, keys: _Keys, stack: contextlib.ExitStack) -> _Calls:
    clients = [stack.enter_context(redis.Redis(HOST, port)) for port in cluster.resp_ports]
    for client in clients:  # a node works out each partition's route when it first needs it
        client.mget(keys.values)
    calls = _redis_calls("Redis", partial(random.choice, clients), keys)
    batch = [_VALUE] * _BATCH_SIZE
    calls.reads[f"Redis `MGET` of {_BATCH_SIZE}"] = lambda: random.choice(clients).mget(keys.batch()) == batch
    return calls


def _by_slot(cluster: LocalCluster, keys: _Keys, stack: contextlib.ExitStack) -> _Calls:
    with cluster.connect() as admin:
        admin.namespace("cluster").configure({"slots": True})
    client = stack.enter_context(redis.RedisCluster(HOST, cluster.option_ports[_CLUSTER_PORT][0]))
    for key in keys.values:
        client.set(key, _VALUE, ex=_TTL_S)
    return _redis_calls("Redis Cluster", lambda: client, keys)


def _redis_calls(title: str, client: Callable[[], Any], keys: _Keys) -> _Calls:
    for key in keys.hashes:
        client().hset(key, mapping=_FIELDS)
    reads: dict[str, _Call] = {
        f"{title} `GET`": lambda: client().get(keys.value()) == _VALUE,
        f"{title} `HGETALL`": lambda: client().hgetall(keys.hash()) == _FIELDS,
    }
    return _Calls(reads, {f"{title} `SET`": lambda: client().set(keys.value(), _VALUE, ex=_TTL_S)})


def _http(cluster: LocalCluster, keys: _Keys, stack: contextlib.ExitStack) -> _Calls:
    connections = [
        stack.enter_context(contextlib.closing(http.client.HTTPConnection(HOST, port)))
        for port in cluster.option_ports[HTTP_PORT]
    ]

    def succeeds(method: str, path: str, body: bytes | None = None) -> bool:
        connection = random.choice(connections)
        if connection.sock is not None and _was_closed(connection.sock):
            connection.close()  # the request opens it again
        connection.request(method, path, body)
        response = connection.getresponse()
        response.read()
        return response.status < http.HTTPStatus.MULTIPLE_CHOICES

    def post() -> bool:
        entry = {"key": keys.value(), "value": _VALUE.decode(), "ttl": _TTL_S}
        return succeeds("POST", "/api/v1/cache", json.dumps(entry).encode())

    return _Calls({"HTTP `GET`": lambda: succeeds("GET", f"/api/v1/cache/{keys.value()}")}, {"HTTP `POST`": post})


def _was_closed(idle: socket.socket) -> bool:
    """Return whether the node has closed the connection, as it does while the other protocols take their turns."""
    readable, _, _ = select.select([idle], [], [], 0)
    return bool(readable)


def _costs(cluster: LocalCluster, calls: dict[str, _Call], options: BenchOptions) -> dict[str, float]:
    pids = [child.pid for child in cluster.children]
    sides = {name: partial(_cost_us, name, call, options.seconds_wanted, pids) for name, call in calls.items()}
    rounds = compare(f"{cluster.count} nodes", sides, options.rounds_wanted)
    return {name: statistics.median(costs_us) for name, costs_us in rounds.items()}


def _cost_us(name: str, call: _Call, seconds: float, pids: Sequence[int]) -> float:
    def used_s() -> float:
        return sum(cpu_seconds(pid) or 0.0 for pid in pids)

    before_s = used_s()
    began_s = time.monotonic()
    count = 0
    while time.monotonic() - began_s < seconds:
        if not call():
            raise ValueError(f"{name} had a wrong result")
        count += 1
    return (used_s() - before_s) / count * 1e6
