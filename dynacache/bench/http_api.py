"""`dynacache bench --http`: closed-loop load from wrk on one node's HTTP API, over keep-alive connections."""

import itertools
import json
import math
import shutil
import statistics
from functools import partial

import attrs

from dynacache.bench.load.requests import TTL_S, size_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.report import Record, table
from dynacache.bench.rounds import OURS, compare
from dynacache.bench.running import run_tool
from dynacache.bench.systems import our_cluster
from dynacache.cli.output import Result
from dynacache.harness.local_cluster import LocalCluster

_TIMEOUT_S = 30
_SCRIPT = """
local requests, position = {}, 0

function init(arguments)  -- a file with a method, a path and a body on each line
  for line in io.lines(arguments[1]) do
    local method, path, body = line:match("^(%S+) (%S+) (.*)$")
    requests[#requests + 1] = wrk.format(method, path, nil, body)
  end
end

function request()
  position = position % #requests + 1
  return requests[position]
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  print(failed, summary.requests, summary.duration, latency:percentile(50), latency:percentile(99))
end
"""


@attrs.frozen
class Served:
    """The requests of one run of wrk."""

    count: int
    rate: float
    p50_ms: float
    p99_ms: float


def measure_http(options: BenchOptions) -> Result:
    """Start a cluster, and measure sets and gets. Raises ValueError without wrk, or if a request fails."""
    if not shutil.which("wrk"):
        raise ValueError("--http needs wrk (Debian: apt-get install wrk)")
    keys = [f"bench:{number}" for number in range(options.keys or 1000)]
    values = {key: "v" * size_of(key.encode(), options.value_size()) for key in keys}
    writing = {"ttl": TTL_S, "consistency_level": options.write_level}
    bodies = [json.dumps({"key": key, "value": value, **writing}) for key, value in values.items()]
    requests = {
        "set": [f"POST /api/v1/cache {body}\n" for body in bodies],
        "get": [f"GET /api/v1/cache/{key}?consistency_level={options.read_level} \n" for key in keys],
    }
    settings = [f"http.connection_limit={2 * options.connections + 2}"]
    seconds = options.seconds or 3
    with our_cluster(options, settings, http=True) as cluster:
        with cluster.connect() as client:
            client.set_many(values, ttl=TTL_S, level="all")
        rows = []
        for operation, count in itertools.product(requests, sorted({1, options.connections})):
            run = partial(_wrk, cluster, requests[operation], count, seconds)
            rounds = compare(f"{operation}, connections: {count}", {OURS: run}, options.rounds or 1)[OURS]
            figures = {name: statistics.median_low(one[name] for one in rounds) for name in rounds[0]}
            rows.append({"operation": operation, "connections": count, **figures})
    return Result({"http": rows}, tables=(table("HTTP API of one node", rows),))


def _wrk(cluster: LocalCluster, requests: list[str], connections: int, seconds: float) -> Record:
    served = run_wrk(cluster, cluster.url, requests, connections, seconds)
    return {"requests_per_s": round(served.rate), "p50_ms": round(served.p50_ms, 2), "p99_ms": round(served.p99_ms, 2)}


def run_wrk(cluster: LocalCluster, url: str, requests: list[str], connections: int, seconds: float) -> Served:
    """Send requests in a cycle. Each is a line with a method, a path and a body. Raises ValueError if one fails."""
    script = cluster.group.folder / "wrk.lua"
    lines = cluster.group.folder / "requests.txt"
    script.write_text(_SCRIPT)
    lines.write_text("".join(requests))
    load = ("--threads", 1, "--connections", connections, "--duration", math.ceil(seconds), "--timeout", _TIMEOUT_S)
    output = run_tool("wrk", *load, "--script", script, url, "--", lines, timeout_s=seconds + 2 * _TIMEOUT_S)
    failed, count, duration_us, p50_us, p99_us = map(float, output.splitlines()[-1].split())
    if failed or not count:
        raise ValueError(f"{failed:.0f} HTTP requests failed, and {count:.0f} were answered")
    return Served(int(count), count * 1e6 / duration_us, p50_us / 1000, p99_us / 1000)
