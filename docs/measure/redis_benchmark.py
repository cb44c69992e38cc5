"""Runs redis-benchmark, the load generator that comes with Redis."""

import csv

from dynacache.cli.bench.running import run_tool

_TIMEOUT_S = 300


def run_redis_benchmark(
    port: int, *load: str, connections: int, depth: int, keys: int, requests: int
) -> dict[str, float]:
    """Return the requests per second of each test. Raises StartFailed if a request fails.

    ``load`` is the words of one command, or ``-t`` and the names of the tool's own tests.
    """
    server = ("-h", "127.0.0.1", "-p", port)
    shape = ("-c", connections, "-P", depth, "-r", keys, "-n", requests)
    output = run_tool("redis-benchmark", *server, "--csv", *shape, *load, timeout_s=_TIMEOUT_S)
    return {row["test"]: float(row["rps"]) for row in csv.DictReader(output.splitlines())}
