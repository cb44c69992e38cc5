"""`dynacache bench --http`: closed-loop load on one node's HTTP API, over keep-alive connections."""

import contextlib
import itertools
import json
import re
import selectors
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.bench.options import BenchOptions
from dynacache.cli.output import Result, Table
from dynacache.harness.histogram import Histogram
from dynacache.harness.local_cluster import running_cluster

__all__ = ["measure_http"]

_KEYS: Final = 1000
_TIMEOUT_S: Final = 30.0
_HEAD: Final = re.compile(rb"HTTP/1.1 (\d+).*?content-length: (\d+).*?\r\n\r\n", re.DOTALL)


def measure_http(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Start a cluster, and measure sets and gets. Raises ValueError if a request fails."""
    value = "v" * (512 if options.value_bytes is None else options.value_bytes)
    keys = [f"bench:{number}" for number in range(options.keys or _KEYS)]
    bodies = [json.dumps({"key": key, "value": value, "consistency_level": options.write_level}) for key in keys]
    requests = {
        "set": [_request("POST /api/v1/cache", body) for body in bodies],
        "get": [_request(f"GET /api/v1/cache/{key}?consistency_level={options.read_level}") for key in keys],
    }
    rounds = []
    settings = [f"http.connection_limit={2 * options.connections + 2}"]
    with running_cluster(options.nodes, "1GiB", settings, http=True) as cluster:
        with cluster.connect() as client:
            client.set_many(dict.fromkeys(keys, value), level="all")
        for operation, connections in itertools.product(requests, sorted({1, options.connections})):
            log(f"{operation}, connections: {connections}")
            figures = _load(cluster.http_port, requests[operation], connections, options.seconds or 3.0)
            rounds.append({"operation": operation, "connections": connections, **figures})
    columns = ("operation", "connections", "requests/s", "p50 ms", "p99 ms")
    rows = tuple(tuple(map(str, each.values())) for each in rounds)
    return Result({"http": rounds}, tables=(Table("HTTP API of one node", columns, rows),))


def _request(line: str, body: str = "") -> bytes:
    return f"{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


def _load(port: int, requests: Sequence[bytes], connections: int, seconds: float) -> dict[str, Any]:
    upcoming, latencies = itertools.cycle(requests), Histogram()
    sent_s: dict[socket.socket, float] = {}

    def send(connection: socket.socket) -> None:
        sent_s[connection] = time.monotonic()
        connection.sendall(next(upcoming))

    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        opened = [stack.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(connections)]
        began_s = time.monotonic()
        for connection in opened:
            selector.register(connection, selectors.EVENT_READ, (connection, bytearray()))
            send(connection)
        while sent_s:
            if not (ready := selector.select(_TIMEOUT_S)):
                raise ValueError(f"no HTTP response within {_TIMEOUT_S:g} s")
            for key, _ in ready:
                connection, received = key.data
                if _receive(connection, received):
                    now_s = time.monotonic()
                    latencies.record(now_s - sent_s.pop(connection))
                    if now_s - began_s < seconds:
                        send(connection)
        elapsed_s = time.monotonic() - began_s
    return {
        "requests_per_s": round(latencies.count / elapsed_s),
        "p50_ms": round(latencies.percentile_ms(0.5), 2),
        "p99_ms": round(latencies.percentile_ms(0.99), 2),
    }


def _receive(connection: socket.socket, received: bytearray) -> bool:
    """Read what has arrived, and return whether it completes the response."""
    if not (data := connection.recv(65_536)):
        raise ValueError("the node closed an HTTP connection")
    received += data
    head = _HEAD.match(received)
    if head is None or len(received) < head.end() + int(head[2]):
        return False
    if head[1] != b"200":
        raise ValueError(f"an HTTP request failed: {received[head.end() :].decode().strip()}")
    received.clear()
    return True
