"""The HTTP API behind HAProxy, with values of 1 KB and four reads to a write, at the default levels."""

import json
import random
import socket
import statistics
from collections.abc import Sequence
from functools import partial
from typing import Final

import attrs

from docs.measure.protocols import HOST, HTTP_PORT, cluster_with_all_ports
from dynacache.bench.http_api import run_wrk
from dynacache.bench.load.requests import TTL_S, size_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.rounds import compare
from dynacache.harness.local_cluster import LocalCluster
from dynacache.harness.processes import free_ports, wait_until
from dynacache.harness.resources import cpu_seconds

_CONNECTIONS_PER_NODE: Final = {"1 connection per node": 1, "16 connections per node": 16}
_VALUE_BYTES: Final = 1024
_READS_PER_WRITE: Final = 4
_START_TIMEOUT_S: Final = 10
_CONFIGURATION: Final = """\
global
    maxconn 400
defaults
    mode tcp
    timeout connect 5s
    timeout client 1m
    timeout server 1m
listen dynacache
    bind {host}:{port}
    balance roundrobin
"""


@attrs.frozen
class Cost:
    """The figures of one load. ``cpu_us`` is the CPU time of all nodes per request."""

    rate: float
    p99_ms: float
    cpu_us: float


def measure_balanced_http(options: BenchOptions) -> dict[str, Cost]:
    """Return the medians by load. Raises StartFailed, or ValueError if a request fails or misses."""
    keys = [f"user:{number}" for number in range(options.keys_wanted)]
    with cluster_with_all_ports(options.nodes) as cluster:
        with cluster.connect() as client:
            client.set_many({key: _value(key) for key in keys}, ttl=TTL_S, level="all")
        for port in cluster.option_ports[HTTP_PORT]:  # a node works out each partition's route when it first needs it
            _warm_up(cluster, port, keys)
        run = partial(_run, cluster, _start_balancer(cluster), _requests(keys), options.seconds_wanted)
        loads = {load: partial(run, count * options.nodes) for load, count in _CONNECTIONS_PER_NODE.items()}
        found = compare(f"{options.nodes} nodes", loads, options.rounds_wanted)
    return {load: _median(rounds) for load, rounds in found.items()}


def _value(seed: str) -> str:
    return "v" * size_of(seed.encode(), _VALUE_BYTES)


def _reads(keys: Sequence[str]) -> list[str]:
    return [f"GET /api/v1/cache/{key} \n" for key in keys]


def _requests(keys: Sequence[str]) -> list[str]:
    """Return the lines for wrk. Each key is written with two sizes."""
    entries = [{"key": key, "value": _value(key + suffix), "ttl": TTL_S} for key in keys for suffix in "ab"]
    writes = [f"POST /api/v1/cache {json.dumps(entry)}\n" for entry in entries]
    requests = writes + 2 * _READS_PER_WRITE * _reads(keys)
    random.Random(1).shuffle(requests)
    return requests


def _warm_up(cluster: LocalCluster, port: int, keys: Sequence[str]) -> None:
    """Read every key through one node."""
    sent = 0
    while sent < len(keys):
        sent += run_wrk(cluster, f"http://{HOST}:{port}", _reads(keys[sent:]), connections=32, seconds=1).count


def _start_balancer(cluster: LocalCluster) -> str:
    """Start HAProxy in the cluster's process group, and return its URL."""
    (port,) = free_ports(1)
    servers = [f"    server node{each} {HOST}:{each}\n" for each in cluster.option_ports[HTTP_PORT]]
    path = cluster.group.folder / "haproxy.cfg"
    path.write_text(_CONFIGURATION.format(host=HOST, port=port) + "".join(servers))
    cluster.group.start("haproxy", ["haproxy", "-db", "-f", str(path)])
    wait_until(partial(_listens, port), "HAProxy did not start", _START_TIMEOUT_S)
    return f"http://{HOST}:{port}"


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def _run(cluster: LocalCluster, url: str, requests: list[str], seconds: float, connections: int) -> Cost:
    def used_s() -> float:
        return sum(cpu_seconds(child.pid) or 0.0 for child in cluster.children)

    before_s = used_s()
    served = run_wrk(cluster, url, requests, connections, seconds)
    return Cost(served.rate, served.p99_ms, (used_s() - before_s) / served.count * 1e6)


def _median(rounds: Sequence[Cost]) -> Cost:
    return Cost(*(statistics.median(getattr(each, name) for each in rounds) for name in attrs.fields_dict(Cost)))
